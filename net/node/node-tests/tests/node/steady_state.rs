//! Tests of deletion and recycling while producers write. Most are modelled on faults that other stores have
//! had.

use crate::common::NativeClient;
use crate::security::authorization_kafka::probe::call;
use crate::security::authorization_kafka::requests::delete_topic;
use crate::security::fixture::{Secured, Setup, run};
use flumen_io::IoBackend;
use flumen_io::mem::{Faults, MemWorld, Rate};
use flumen_model::batch::{BatchBuilder, Compression};
use flumen_model::node::limits::Limits;
use flumen_model::{Offset, RaftGroupId, UnixMillis};
use flumen_wire::TrimRequest;
use std::rc::Rc;
use std::time::Duration;

const KIB: usize = 1024;

/// A node with the topic `t` of one partition, whose batches all go through the journal.
struct Fixture {
    nodes: Rc<Secured>,
    native: Rc<NativeClient>,
    partition: RaftGroupId,
}

fn on_node(recycles: bool, policy: &'static str, script: impl AsyncFnOnce(Fixture) + 'static) {
    let limits = Limits {
        journal_bypass_bytes_min: 192 * KIB,
        recycled_segments_bytes_max: if recycles { 2 << 20 } else { 0 },
        deletion_bytes_per_second: 256 << 10,
        ..Limits::simulation()
    };
    run(1, Setup { is_secured: false, limits, ..Setup::default() }, move |nodes| async move {
        let native = nodes.native_anonymous(1, 0).await;
        let settings =
            [("retention.ms", "-1"), ("cleanup.policy", policy), ("min.compaction.lag.ms", "3600000")];
        let partition = native.create_with("t", 1, &settings).await[0];
        script(Fixture { nodes, native, partition }).await;
    });
}

impl Fixture {
    fn disk(&self) -> &MemWorld {
        self.nodes.machine(1).world()
    }

    /// The size of the files whose path contains `part`.
    fn kib_in(&self, part: &str) -> u64 {
        self.disk()
            .files()
            .iter()
            .filter(|(path, _)| path.to_string_lossy().contains(part))
            .map(|(_, bytes)| bytes >> 10)
            .sum()
    }

    /// Writes ten records a second, and returns the last offset.
    async fn write(&self, seconds: u64, bytes: usize) -> Offset {
        let backend = &self.nodes.backend;
        let mut last = Offset(0);
        for _ in 0..10 * seconds {
            let mut batch = BatchBuilder::new(2 * bytes + KIB, Compression::None).unwrap();
            batch.append(UnixMillis(backend.wall_ms()), Some(b"key"), Some(&vec![b'x'; bytes]), &[]).unwrap();
            let began = backend.now();
            last = self.native.produce_batch(self.partition, batch.finish()).await.unwrap();
            assert!(
                backend.now().since(began) < Duration::from_millis(50),
                "an ack waited for background work"
            );
            backend.sleep(Duration::from_millis(100)).await;
        }
        last
    }

    async fn trim(&self, before_offset: Offset) {
        self.native.call(&TrimRequest { group: self.partition, before_offset }).await.unwrap();
    }

    /// Expires 8 MB, and checks that a light load slows their deletion down.
    async fn begin_slow_deletion(&self) {
        self.write(8, 100 * KIB).await;
        self.trim(self.write(3, 1).await).await;
        let before = self.kib_in(".log");
        self.write(4, 1).await;
        assert!((800..1300).contains(&(before - self.kib_in(".log"))), "{before} to {}", self.kib_in(".log"));
    }

    async fn restart(self) -> Fixture {
        self.nodes.machine(1).cut_power();
        self.nodes.backend.sleep(Duration::from_secs(1)).await;
        self.nodes.start(1);
        self.nodes.wait_ready().await;
        Fixture { native: self.nodes.native_anonymous(1, 0).await, ..self }
    }
}

#[test]
fn a_slow_deletion_finishes_at_once_when_space_becomes_low() {
    on_node(false, "delete", async |node| {
        node.begin_slow_deletion().await;
        node.disk().set_free_space(Some(2_200_000));
        node.write(2, 1).await;
        assert!(node.kib_in(".log") <= 512);
    });
}

#[test]
fn a_slow_deletion_survives_a_power_loss_and_the_deletion_of_its_topic() {
    for is_restarted in [true, false] {
        on_node(false, "delete", async move |mut node| {
            node.begin_slow_deletion().await;
            match is_restarted {
                true => node = node.restart().await,
                false => drop(call(&node.nodes.kafka_anonymous(1).await, 6, &delete_topic("t")).await),
            }
            node.nodes.backend.sleep(Duration::from_secs(4)).await;
            assert!(node.kib_in(".log") <= if is_restarted { 512 } else { 0 });
        });
    }
}

#[test]
fn deletion_keeps_up_with_producers_that_exceed_its_rate_limit() {
    on_node(false, "delete", async |node| {
        for _ in 0..15 {
            node.trim(node.write(1, 100 * KIB).await).await;
            assert!(node.kib_in(".log") <= 3_000);
        }
    });
}

#[test]
fn small_batches_reuse_expired_files_and_their_old_records_never_return() {
    on_node(true, "delete", async |node| {
        let start = node.write(8, 20 * KIB).await;
        node.trim(start).await;
        node.write(1, 1).await;
        let kept = node.kib_in("spare");
        let last = node.write(3, 20 * KIB).await;
        assert!((1..kept).contains(&node.kib_in("spare")), "{kept}");
        let node = node.restart().await;
        let offsets = node
            .native
            .read_all(node.partition, start.0)
            .await
            .unwrap()
            .into_iter()
            .map(|(offset, _)| offset);
        assert!(offsets.eq(start.0..=last.0));
    });
}

#[test]
fn the_files_of_a_compacted_topic_are_never_recycled() {
    on_node(true, "compact,delete", async |node| {
        node.trim(node.write(8, 20 * KIB).await).await;
        node.write(1, 1).await;
        assert_eq!(node.kib_in("spare"), 0);
    });
}

#[test]
fn slow_creation_allocation_and_fsync_of_segments_delay_no_ack() {
    on_node(true, "delete", async |node| {
        let mut faults = Faults::default();
        faults.disk.slow = Rate::per_million(1_000_000).on(&["/t/"]);
        faults.disk.slow_max = Duration::from_secs(1);
        node.disk().set_faults(faults);
        node.write(10, 20 * KIB).await;
        assert!(node.kib_in(".log") > 1_024, "segments have rolled");
    });
}

#[test]
fn a_slow_deletion_finishes_at_once_when_its_limit_is_lifted() {
    on_node(false, "delete", async |node| {
        node.begin_slow_deletion().await;
        crate::live_settings::set(&node.native, None, &[("limits.deletion_bytes_per_second", "0")])
            .await
            .unwrap();
        node.write(2, 1).await;
        assert!(node.kib_in(".log") <= 512);
    });
}
