//! Tests of producers without acks while the followers store nothing. Such a producer never retries, so the
//! leader must slow it down instead of rejecting its batches.

use crate::brokers::fixture::{SECOND, Three, on_three, others, topic};
use crate::brokers::offsets::append;
use crate::common::kafka::{KafkaClient, produce};
use crate::common::raw::request;
use crate::common::{NativeClient, batch};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::RaftGroupId;
use flumen_wire::{Acks, MetadataRequest, ProduceRequest};
use std::rc::Rc;

const NOT_ENOUGH_REPLICAS: i16 = 19;
/// Together several times the limits for uncommitted batches, for a core's requests and for parked batches.
const BATCHES: usize = 320;
const VALUE_BYTES: usize = 32 * 1024;

fn value(producer: usize, number: usize) -> String {
    let name = format!("{producer} {number} ");
    format!("{name}{}", "x".repeat(VALUE_BYTES))
}

/// Creates "orders", and returns its leader.
async fn create_orders(three: &Three) -> i32 {
    three.make(topic("orders", 1, 3, &[("retention.ms", "-1")])).await;
    let leader = three.leader("orders").await;
    assert_eq!(append(&three.client(leader).await, "orders", batch(&["first"])).await, 0);
    leader
}

fn hang_followers(three: &Three, leader: i32) {
    others(leader).into_iter().for_each(|id| three.world(id).hang_disk(6 * SECOND));
}

fn set_free_space(three: &Three, leader: i32, bytes: Option<u64>) {
    others(leader).into_iter().for_each(|id| three.world(id).set_free_space(bytes));
}

async fn is_refused(three: &Three, leader: i32) -> bool {
    append(&three.client(leader).await, "orders", batch(&["v"])).await == NOT_ENOUGH_REPLICAS
}

async fn fill_followers(three: &Three, leader: i32) {
    set_free_space(three, leader, Some(1 << 20));
    three.wait("the leader knows", async || is_refused(three, leader).await.then_some(())).await;
}

async fn send_all(client: KafkaClient, producer: usize, batches: usize) {
    for number in 0..batches {
        client.send(produce("orders", 0, 0, 1, &value(producer, number))).await;
    }
}

/// A native connection to the shard that a node reports for "orders".
async fn native_client(three: &Three, id: i32) -> (Rc<NativeClient>, RaftGroupId) {
    let topics = vec!["orders".into()];
    let topics = three.native_client(id, 0).await.call(&MetadataRequest { topics }).await.unwrap().topics;
    let partition = &topics[0].partitions[0];
    (three.native_client(id, partition.shard.0).await, partition.group)
}

/// Waits for the batches of all producers, and checks the order of each.
async fn assert_stored(three: &Three, producers: usize, batches: usize) {
    three.backend.sleep(12 * SECOND).await;
    let (client, raft_group) = native_client(three, three.leader("orders").await).await;
    let stored = client.read_all(raft_group, 1).await.unwrap();
    for producer in 0..producers {
        let numbers: Vec<usize> = stored
            .iter()
            .filter_map(|(_, value)| value.strip_prefix(&format!("{producer} "))?.split(' ').next())
            .map(|number| number.parse().unwrap())
            .collect();
        assert_eq!(numbers, Vec::from_iter(0..batches), "producer {producer}");
    }
}

#[test]
fn kafka_producers_lose_nothing_while_the_followers_disks_hang() {
    on_three(21, |three| async move {
        let leader = create_orders(&three).await;
        hang_followers(&three, leader);
        // Consecutive connections are on different cores.
        for producer in 0..2 {
            drop(three.backend.spawn(send_all(three.client(leader).await, producer, BATCHES / 2)));
        }
        assert_stored(&three, 2, BATCHES / 2).await;
    });
}

#[test]
fn kafka_producers_lose_nothing_while_the_followers_disks_are_full() {
    on_three(22, |three| async move {
        let leader = create_orders(&three).await;
        fill_followers(&three, leader).await;
        drop(three.backend.spawn(send_all(three.client(leader).await, 0, 50)));
        three.backend.sleep(3 * SECOND).await;
        assert!(is_refused(&three, leader).await);
        set_free_space(&three, leader, None);
        assert_stored(&three, 1, 50).await;
    });
}

#[test]
fn paused_producers_delay_no_other_partition() {
    on_three(23, |three| async move {
        let leader = create_orders(&three).await;
        three.make(topic("local", 12, 1, &[])).await;
        let is_led = async || three.metadata(leader, &["local"]).await.filter(|view| view.is_led());
        let leaders = three.wait("has leaders", is_led).await.leaders();
        hang_followers(&three, leader);
        for producer in 0..2 {
            drop(three.backend.spawn(send_all(three.client(leader).await, producer, BATCHES / 2)));
        }
        three.backend.sleep(SECOND / 2).await;
        for (partition, _) in (0..).zip(leaders).filter(|(_, id)| *id == leader) {
            let client = three.client(leader).await;
            client.send(produce("local", partition, -1, 1, &value(0, 0))).await;
            assert!(timeout(&three.backend, SECOND / 4, client.response()).await.unwrap().is_some());
        }
        assert_stored(&three, 2, BATCHES / 2).await;
    });
}

#[test]
fn a_batch_with_acks_does_not_overtake_those_without() {
    for seed in 24..28 {
        on_three(seed, move |three| async move {
            let leader = create_orders(&three).await;
            for _ in 0..seed % 2 {
                three.client(leader).await;
            }
            let client = three.client(leader).await;
            hang_followers(&three, leader);
            // The small batch still fits below the limit for uncommitted bytes.
            let mut requests: Vec<_> = (0..34).map(|at| produce("orders", 0, 0, 1, &value(0, at))).collect();
            requests.push(produce("orders", 0, -1, 2, "0 34"));
            client.send(requests.concat()).await;
            let response = client.response().await.unwrap();
            // The error code follows the correlation id, the topic and the partition's number.
            let is_stored = response[18..20] == [0, 0];
            assert_stored(&three, 1, 34 + usize::from(is_stored)).await;
        });
    }
}

#[test]
fn an_isolated_leader_disconnects_its_producers() {
    on_three(30, |three| async move {
        let leader = create_orders(&three).await;
        let client = three.client(leader).await;
        three.isolate(leader);
        client.send((0..34).flat_map(|number| produce("orders", 0, 0, 1, &value(0, number))).collect()).await;
        assert_eq!(timeout(&three.backend, 4 * SECOND, client.response()).await, Ok(None));
    });
}

async fn send_all_natively(client: Rc<NativeClient>, group: RaftGroupId) {
    for number in 0..BATCHES {
        let batch = batch(&[&value(0, number)]);
        client.send(request(0, &ProduceRequest { group, acks: Acks::None, batch })).await;
    }
}

#[test]
fn a_native_producer_loses_nothing_while_the_followers_disks_hang() {
    on_three(28, |three| async move {
        let leader = create_orders(&three).await;
        let (client, raft_group) = native_client(&three, leader).await;
        hang_followers(&three, leader);
        drop(three.backend.spawn(send_all_natively(client, raft_group)));
        assert_stored(&three, 1, BATCHES).await;
    });
}

#[test]
fn a_forwarded_producer_loses_nothing_while_the_followers_disks_are_full() {
    on_three(29, |three| async move {
        let leader = create_orders(&three).await;
        fill_followers(&three, leader).await;
        let (client, raft_group) = native_client(&three, others(leader)[0]).await;
        drop(three.backend.spawn(send_all_natively(client, raft_group)));
        three.backend.sleep(3 * SECOND).await;
        set_free_space(&three, leader, None);
        assert_stored(&three, 1, BATCHES).await;
    });
}
