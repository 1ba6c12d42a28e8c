//! Tests of what a Produce response promises when replicas are slow or missing.

use crate::brokers::fixture::{SECOND, Three, on_three, on_three_with, others, topic};
use crate::brokers::offsets::{LATEST, append, list_offsets};
use crate::common::batch;
use crate::common::kafka::produce_of;
use flumen_io::IoBackend;
use flumen_kafka::messages::ProduceRequest;
use flumen_kafka::{Api, Header, client};
use flumen_model::node::limits::Limits;
use std::rc::Rc;
use std::time::Duration;

const REQUEST_TIMED_OUT: i16 = 7;
const NOT_ENOUGH_REPLICAS: i16 = 19;
/// More than the 16,384 uncommitted entries that a Raft group takes.
const MANY_BATCHES: usize = 17_000;

fn pause_followers(three: &Rc<Three>, leader: i32, duration: Duration) {
    let paused = three.clone();
    drop(three.backend.spawn(async move { paused.pause(&others(leader), duration).await }));
}

fn many_batches(acks: i16) -> ProduceRequest {
    let mut request = produce_of("orders", 0, acks, batch(&["v"]));
    let parts = &mut request.topic_data[0].partition_data;
    *parts = vec![parts[0].clone(); MANY_BATCHES];
    request
}

/// Limits under which the number of uncommitted entries is reached before their bytes.
fn large_limits() -> Limits {
    let Limits { uncommitted_bytes_per_group_max, in_flight_bytes_per_shard_max, .. } = Limits::production();
    let journal_bytes = 32 << 20;
    Limits {
        uncommitted_bytes_per_group_max,
        in_flight_bytes_per_shard_max,
        journal_bytes,
        ..Limits::simulation()
    }
}

#[test]
fn a_batch_in_the_log_of_a_deposed_leader_is_reported_as_an_unknown_outcome() {
    on_three(11, |three| async move {
        three.make(topic("orders", 1, 3, &[])).await;
        let leader = three.leader("orders").await;
        let client = three.client(leader).await;
        assert_eq!(append(&client, "orders", batch(&["first"])).await, 0);
        pause_followers(&three, leader, 4 * SECOND);
        assert_eq!(append(&client, "orders", batch(&["second"])).await, REQUEST_TIMED_OUT);
    });
}

#[test]
fn a_committed_batch_that_misses_min_insync_replicas_is_reported_as_an_unknown_outcome() {
    on_three(12, |three| async move {
        three.make(topic("orders", 1, 3, &[("min.insync.replicas", "3")])).await;
        let leader = three.leader("orders").await;
        let client = three.client(leader).await;
        three.backend.sleep(SECOND).await;
        three.cut(leader, others(leader)[0]);
        assert_eq!(append(&client, "orders", batch(&["stored"])).await, REQUEST_TIMED_OUT);
        assert_eq!(append(&client, "orders", batch(&["refused"])).await, NOT_ENOUGH_REPLICAS);
        assert_eq!(list_offsets(&client, "orders", &[LATEST]).await[0].1, 1);
    });
}

#[test]
fn min_insync_replicas_is_capped_at_the_assigned_replicas() {
    on_three(13, |three| async move {
        for (name, replicas, min) in [("single", 1, "2"), ("triple", 3, "5")] {
            three.make(topic(name, 1, replicas, &[("min.insync.replicas", min)])).await;
            three.backend.sleep(SECOND).await;
            let client = three.client(three.leader(name).await).await;
            assert_eq!(append(&client, name, batch(&["v"])).await, 0, "{name}");
        }
        let leader = three.leader("triple").await;
        three.kill(others(leader)[0]);
        three.backend.sleep(6 * SECOND).await;
        let refused = append(&three.client(leader).await, "triple", batch(&["v"])).await;
        assert_eq!(refused, NOT_ENOUGH_REPLICAS, "an offline replica is still assigned");
    });
}

#[test]
fn backpressure_delays_appends_without_acks_and_drops_none() {
    on_three_with(14, large_limits(), |three| async move {
        three.make(topic("orders", 1, 3, &[])).await;
        let leader = three.leader("orders").await;
        let client = three.client(leader).await;
        pause_followers(&three, leader, SECOND / 2);
        let header = Header { api: Api::Produce, version: 12, correlation: 1 };
        client.send(client::request(header, "test", &many_batches(0))).await;
        let observer = three.client(leader).await;
        let end = async || list_offsets(&observer, "orders", &[LATEST]).await[0].1;
        three.wait("all are stored", async || (end().await == MANY_BATCHES as i64).then_some(())).await;
    });
}
