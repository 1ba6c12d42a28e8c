//! Tests of the stall recorder: each injected delay must be logged as its own stage.

use crate::common::log::{self, Line};
use crate::security::authorization_kafka::probe::probe;
use crate::security::authorization_kafka::requests::produce;
use crate::security::fixture::{Secured, Setup, run};
use flumen_io::IoBackend;
use flumen_io::local::join2;
use flumen_model::node::limits::Limits;
use std::time::Duration;

/// Shorter than an election timeout.
const DELAY: Duration = Duration::from_millis(250);

/// Runs a script with the leader of the topic `t`, and with an empty log.
fn on_leader(nodes: u32, stall_threshold_ms: u64, script: impl AsyncFnOnce(&Secured, u32) + 'static) {
    let limits = Limits { stall_threshold_ms, ..Limits::simulation() };
    run(1, Setup { nodes, is_secured: false, limits, ..Setup::default() }, move |nodes| async move {
        nodes.native_anonymous(1, 0).await.create_with("t", 1, &[("retention.ms", "-1")]).await;
        nodes.backend.sleep(Duration::from_secs(5)).await;
        let leader =
            nodes.kafka_anonymous(1).await.topic("t").await.topics[0].partitions[0].leader_id.0 as u32;
        log::capture();
        append(&nodes, leader).await;
        script(&nodes, leader).await;
    });
}

async fn append(nodes: &Secured, leader: u32) {
    assert_eq!(probe(9, produce("t")).outcome(&nodes.kafka_anonymous(leader).await).await, [0; 0]);
}

async fn stalls(nodes: &Secured) -> Vec<Line> {
    nodes.backend.sleep(Duration::from_secs(12)).await;
    log::take()
        .into_iter()
        .filter(|line| line.get("message").starts_with("acknowledgements stalled"))
        .collect()
}

async fn assert_one_stall(nodes: &Secured, topic: &str, stage: &str) {
    let lines = stalls(nodes).await;
    assert_eq!(
        Vec::from_iter(lines.iter().map(|line| (line.get("topic"), line.get("stage")))),
        [(topic, stage)],
        "{lines:?}"
    );
    assert!((200..300).contains(&lines[0].get(&format!("{stage}_ms")).parse::<u32>().unwrap()), "{lines:?}");
}

#[test]
fn a_slow_disk_is_told_from_slow_followers() {
    on_leader(3, 100, async |nodes, leader| {
        for (includes_leader, stage) in [(true, "disk"), (false, "followers")] {
            (1..=3)
                .filter(|id| *id != leader || includes_leader)
                .for_each(|id| nodes.machine(id).world().hang_disk(DELAY));
            append(nodes, leader).await;
            assert_one_stall(nodes, "t", stage).await;
        }
    });
}

#[test]
fn a_pause_is_recorded_although_the_request_waited_in_its_socket() {
    on_leader(1, 100, async |nodes, leader| {
        let pause = async {
            nodes.process(leader).pause();
            nodes.backend.sleep(DELAY).await;
            nodes.process(leader).resume();
        };
        join2(pause, append(nodes, leader)).await;
        assert_one_stall(nodes, "", "core").await;
    });
}

#[test]
fn many_stalls_share_few_lines_and_all_are_counted() {
    on_leader(1, 100, async |nodes, leader| {
        let native = nodes.native_anonymous(leader, 0).await;
        let partition = native.groups("t").await[0];
        for _ in 0..30 {
            nodes.machine(leader).world().hang_disk(DELAY);
            native.produce(partition, &["slow"]).await.unwrap();
        }
        let counts =
            Vec::from_iter(stalls(nodes).await.iter().map(|line| line.get("count").parse::<u32>().unwrap()));
        assert_eq!((counts.len(), counts.iter().sum()), (2, 30));
    });
}

#[test]
fn neither_idle_time_nor_a_delay_below_the_threshold_is_a_stall() {
    for threshold in [0, 400] {
        on_leader(1, threshold, async |nodes, leader| {
            let native = nodes.native_anonymous(leader, 0).await;
            let partition = native.groups("t").await[0];
            nodes.backend.sleep(Duration::from_secs(10)).await;
            nodes.machine(leader).world().hang_disk(DELAY);
            native.produce(partition, &["slow"]).await.unwrap();
            assert!(stalls(nodes).await.is_empty());
        });
    }
}

#[test]
fn the_recorder_can_be_turned_on_without_a_restart() {
    on_leader(1, 0, async |nodes, leader| {
        crate::live_settings::set(
            &*nodes.native_anonymous(leader, 0).await,
            None,
            &[("limits.stall_threshold_ms", "100")],
        )
        .await
        .unwrap();
        nodes.machine(leader).world().hang_disk(DELAY);
        append(nodes, leader).await;
        assert_one_stall(nodes, "t", "disk").await;
    });
}
