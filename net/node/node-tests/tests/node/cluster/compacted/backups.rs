//! Backups of a compacted partition: incremental, far apart, interrupted, and during compaction.

use super::{KEYS, TOPIC, Table, VALUE_BYTES};
use crate::cluster::backup::{Cluster, SPARE};
use crate::cluster::each;
use crate::cluster::nodes::ms;
use bytes::Bytes;
use flumen_engine::backup::{BackupSource, async_trait};
use flumen_engine::{CompactedChunk, Records};
use flumen_io::IoBackend;
use flumen_io::mem::{DiskTrigger, MemBackend};
use flumen_model::{Code, Offset, RaftGroupId, Result};
use flumen_simulated_node::back_up;
use flumen_wire::{AlterTopicRequest, CopyRequest, MetadataRequest, TrimRequest};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::pin::Pin;
use std::rc::Rc;

/// What happens at the source before a chunk, which is given by its number.
type Interference = fn(Rc<Table>, usize) -> Pin<Box<dyn Future<Output = ()>>>;

const UNDISTURBED: Interference = |_, _| Box::pin(async {});

/// What a backup run has done.
#[derive(Default)]
struct Run {
    /// The bytes of compacted records that it has fetched, and the compaction orders that came with them.
    fetched: usize,
    orders: BTreeSet<Offset>,
    /// The size of the segment files afterwards.
    stored: usize,
}

struct Source {
    table: Rc<Table>,
    interference: Interference,
    chunks: usize,
    run: Rc<RefCell<Run>>,
}

impl Source {
    async fn interfere(&mut self) -> Cluster {
        (self.interference)(self.table.clone(), self.chunks).await;
        self.chunks += 1;
        self.cluster()
    }

    fn cluster(&self) -> Cluster {
        Cluster(self.table.nodes.clone())
    }
}

#[async_trait(?Send)]
impl BackupSource for Source {
    async fn snapshot(&mut self, raft_group: RaftGroupId) -> Result<Bytes> {
        self.cluster().snapshot(raft_group).await
    }

    async fn records(&mut self, raft_group: RaftGroupId, range: (Offset, Offset)) -> Result<Records> {
        self.interfere().await.records(raft_group, range).await
    }

    async fn compacted_records(
        &mut self,
        raft_group: RaftGroupId,
        range: (Offset, Offset),
    ) -> Result<CompactedChunk> {
        let mut cluster = if range.0 < range.1 { self.interfere().await } else { self.cluster() };
        let chunk = cluster.compacted_records(raft_group, range).await?;
        let mut run = self.run.borrow_mut();
        run.fetched += chunk.records.runs.iter().map(Bytes::len).sum::<usize>();
        run.orders.extend((range.0 < range.1).then_some(chunk.up_to));
        Ok(chunk)
    }

    fn expect_records(&mut self, _: u64) {}
}

impl Table {
    async fn raft_group(&self) -> RaftGroupId {
        let metadata = self.nodes.call_with_retry(&MetadataRequest { topics: Vec::new() }).await.unwrap();
        metadata.topics[0].partitions[0].group
    }

    /// Runs a backup until the power is cut, at a given write or after the end.
    async fn back_up_until(self: &Rc<Self>, changes: u64, interference: Interference) -> Run {
        let machine = self.nodes.machine(SPARE).clone();
        let config = self.nodes.config(SPARE);
        let run = Rc::default();
        let mut source = Source { table: self.clone(), interference, chunks: 0, run: Rc::clone(&run) };
        let process = machine.start(|_| {
            vec![move |backend: MemBackend| async move {
                assert_eq!(back_up(&backend, &config, &mut source).await.unwrap().missing, []);
            }]
        });
        process.at_change(DiskTrigger { path: String::new(), changes, polls: changes % 5 }, move || {
            machine.cut_power()
        });
        process.ended().await;
        // Measured first, because a power loss may undo deletions.
        let files = self.nodes.machine(SPARE).world().files();
        let segments = files.iter().filter(|(path, _)| path.to_string_lossy().contains("/t/"));
        let stored = segments.map(|(_, bytes)| *bytes as usize).sum();
        self.nodes.machine(SPARE).cut_power();
        Run { stored, ..run.take() }
    }

    /// Runs a whole backup, and checks its keys.
    async fn back_up(self: &Rc<Self>, interference: Interference) -> Run {
        let end = self.end();
        let run = self.back_up_until(u64::MAX, interference).await;
        assert!(self.assert_consistent(SPARE).await.end >= end);
        run
    }
}

#[test]
fn a_backup_is_copied_again_only_if_it_has_missed_tombstones() {
    each(1, |nodes| async move {
        let table = Table::create(&nodes, &[]).await;
        nodes.backend.sleep(ms(2_000)).await;
        let whole = table.back_up(UNDISTURBED).await.fetched;
        table.put(0..4).await;
        nodes.backend.sleep(ms(2_000)).await;
        assert!((1..whole / 10).contains(&table.back_up(UNDISTURBED).await.fetched));
        assert_eq!(table.back_up(UNDISTURBED).await.fetched, 0);
        table.delete_and_compact(0).await;
        let again = table.back_up(UNDISTURBED).await;
        assert!(again.fetched > whole / 2 && again.stored < whole);
    });
}

#[test]
fn a_backup_is_copied_again_from_a_log_start_offset_inside_its_first_segment() {
    each(1, |nodes| async move {
        let table = Table::create(&nodes, &[]).await;
        table.back_up(UNDISTURBED).await;
        let group = table.raft_group().await;
        nodes.call_with_retry(&TrimRequest { group, before_offset: Offset(10) }).await.unwrap();
        table.history.borrow_mut().retain(|offset, _| *offset >= 10);
        table.delete_and_compact(0).await;
        table.back_up(UNDISTURBED).await;
    });
}

#[test]
fn a_backup_shrinks_once_it_has_twice_the_bytes_of_its_source() {
    each(1, |nodes| async move {
        let table = Table::create(&nodes, &[]).await;
        let mut sizes = Vec::new();
        for _ in 0..4 {
            nodes.backend.sleep(ms(2_000)).await;
            sizes.push(table.back_up(UNDISTURBED).await.stored);
            table.put(0..KEYS / 4 * 3).await;
        }
        assert!(sizes[0] < sizes[1] && sizes[1] < sizes[2] && sizes[3] < sizes[1], "{sizes:?}");
    });
}

#[test]
fn an_interrupted_backup_has_the_keys_of_the_previous_run_or_of_the_new_one() {
    each(1, |nodes| async move {
        let table = Table::create(&nodes, &[]).await;
        table.back_up(UNDISTURBED).await;
        let previous = table.end();
        table.delete_and_compact(0).await;
        let (mut changes, mut interruptions) = (0, 0);
        while table.assert_consistent(SPARE).await.end == previous {
            changes = changes + 1 + nodes.backend.entropy() % 16;
            interruptions += 1;
            table.back_up_until(changes, UNDISTURBED).await;
        }
        assert!(interruptions > 1 && table.stored(SPARE).await.end == table.end());
        let stored = table.back_up(UNDISTURBED).await.stored;
        assert!(stored < usize::from(KEYS) * VALUE_BYTES, "staged files remain");
    });
}

#[test]
fn compaction_during_a_backup_moves_its_end_and_costs_no_key() {
    each(1, |nodes| async move {
        let table = Table::create(&nodes, &[]).await;
        nodes.backend.sleep(ms(2_000)).await;
        // The pause outlasts the deferral of compaction orders.
        table
            .back_up(|table, chunk| {
                Box::pin(async move {
                    if chunk == 1 {
                        table.put(KEYS - 8..KEYS).await;
                        table.nodes.backend.sleep(ms(6_000)).await;
                    }
                })
            })
            .await;
        nodes.machine(SPARE).replace_disk();
        table
            .back_up(|table, chunk| {
                Box::pin(async move {
                    if chunk == 1 {
                        table.delete_and_compact(0).await;
                    }
                })
            })
            .await;
    });
}

#[test]
fn a_slow_backup_defers_compaction_orders_until_it_ends() {
    each(1, |nodes| async move {
        let table = Table::create(&nodes, &[]).await;
        nodes.backend.sleep(ms(2_000)).await;
        let busy: Interference = |table, _| {
            Box::pin(async move {
                for _ in 0..4 {
                    table.churn().await;
                }
            })
        };
        assert_eq!(table.back_up(busy).await.orders.len(), 1);
        table.delete_and_compact(0).await;
    });
}

#[test]
fn a_topic_that_becomes_compacted_during_a_backup_is_copied_under_the_rule() {
    each(1, |nodes| async move {
        let table = Table::create(&nodes, &[("cleanup.policy", "delete")]).await;
        let compact: Interference = |table, chunk| {
            Box::pin(async move {
                if chunk == 1 {
                    let settings = vec![("cleanup.policy".into(), "compact".into())];
                    let request = AlterTopicRequest { name: TOPIC.into(), settings };
                    table.nodes.call_with_retry(&request).await.unwrap();
                    table.delete_and_compact(0).await;
                }
            })
        };
        table.back_up(compact).await;
        let group = table.raft_group().await;
        let earlier_release = CopyRequest { group, from: Some(Offset(0)), to: Offset(1), position: 0 };
        assert_eq!(nodes.call_with_retry(&earlier_release).await.unwrap_err().code, Code::Unsupported);
    });
}
