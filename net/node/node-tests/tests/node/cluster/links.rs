//! Single links and connections between nodes that fail, while every partition keeps a majority.

use super::client::fetch;
use super::each;
use super::nodes::{Nodes, ms};
use crate::transactions::requests::Producer;
use flumen_io::IoBackend;
use flumen_io::mem::{Direction, Link, MemConnection};
use flumen_kafka::Api;
use flumen_kafka::messages::*;

/// The position of the target shard in the greeting of a peer connection.
const GREETING_SHARD: usize = 14;

impl Nodes {
    fn connections(&self, from: usize, to: usize) -> Vec<MemConnection> {
        self.cluster.connections(self.machine(from), self.machine(to))
    }

    async fn available(&self) -> usize {
        self.available_on(0).await + self.available_on(1).await + self.available_on(2).await
    }

    /// Writes a record to partition 0 of each topic in an open transaction.
    async fn begin_transaction(&self, topics: &[&str]) -> Producer {
        let mut producer = Producer::named("payer");
        let ids = |one: InitProducerIdResponse| {
            (one.error_code == 0).then_some((one.producer_id.0, one.producer_epoch))
        };
        (producer.id, producer.epoch) = self.call((Api::InitProducerId, 4), &producer.init(), ids).await;
        for topic in topics {
            let is_added = |one: AddPartitionsToTxnResponse| {
                (one.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code == 0)
                    .then_some(())
            };
            self.call((Api::AddPartitionsToTxn, 3), &producer.add(topic), is_added).await;
            let is_stored = |one: ProduceResponse| {
                (one.responses[0].partition_responses[0].error_code == 0).then_some(())
            };
            self.call((Api::Produce, 9), &producer.produce(topic, "k", "v"), is_stored).await;
        }
        producer
    }
}

#[test]
fn a_reset_of_the_followers_connections_changes_no_leader_of_an_idle_partition() {
    for has_cut_link in [false, true] {
        each(2, move |nodes| async move {
            nodes.create_idle_topic().await;
            if has_cut_link {
                nodes.cluster.set_links(nodes.machine(0), nodes.machine(2), Link::CUT);
                nodes.backend.sleep(ms(8_000)).await;
            }
            let before = nodes.partition_leaders("orders").await;
            [1, 2].into_iter().flat_map(|from| nodes.connections(from, 0)).for_each(|one| one.reset());
            for _ in 0..50 {
                nodes.backend.sleep(ms(100)).await;
                assert!(nodes.available().await <= before.len(), "a partition has two leaders");
            }
            assert_eq!(nodes.partition_leaders("orders").await, before);
            assert_eq!(nodes.available().await, before.len());
        });
    }
}

#[test]
fn blocked_connections_to_one_shard_leave_each_partition_one_leader() {
    each(2, |nodes| async move {
        nodes.create_idle_topic().await;
        let partitions = nodes.available().await;
        [1, 2].into_iter().flat_map(|from| nodes.connections(from, 0)).for_each(|one| one.reset());
        for turn in 0..4_000 {
            let all = [1, 2].into_iter().flat_map(|from| nodes.connections(from, 0));
            for connection in all.filter(|one| one.head().get(GREETING_SHARD) == Some(&1)) {
                [Direction::ToServer, Direction::ToClient].into_iter().for_each(|way| connection.stall(way));
            }
            nodes.backend.sleep(ms(2)).await;
            if turn % 500 == 499 {
                assert!(nodes.available().await <= partitions, "a partition has two leaders");
            }
        }
        assert_eq!(nodes.available().await, partitions);
    });
}

#[test]
fn a_full_follower_lets_partitions_quiesce_and_catches_up_when_it_has_space() {
    each(2, |nodes| async move {
        nodes.create_idle_topic().await;
        nodes.machine(2).world().set_free_space(Some(1 << 20));
        nodes.backend.sleep(ms(8_000)).await;
        nodes.produce_to_all().await;
        nodes.backend.sleep(ms(8_000)).await;
        nodes.assert_second_shards_are_silent().await;
        nodes.machine(2).world().set_free_space(None);
        nodes.backend.sleep(ms(5_000)).await;
        nodes.wait_equal().await;
    });
}

#[test]
fn markers_commits_and_metadata_pass_a_link_that_is_down() {
    for (one, other) in [(0, 1), (1, 2), (2, 0)] {
        each(1, move |nodes| async move {
            let topics = ["a", "b", "c"];
            for (topic, leader) in topics.into_iter().zip(1..) {
                nodes.create(topic, 1, 3).await;
                let order = [leader, leader % 3 + 1, (leader + 1) % 3 + 1];
                nodes.run_operation(nodes.reassignment_of(topic, &order).await).await;
            }
            let producer = nodes.begin_transaction(&topics).await;
            nodes.cluster.set_links(nodes.machine(one), nodes.machine(other), Link::CUT);
            let began = nodes.backend.now();
            nodes.within.set(ms(10_000));
            let has_ended = |response: EndTxnResponse| (response.error_code == 0).then_some(());
            nodes.call((Api::EndTxn, 3), &producer.end(true), has_ended).await;
            for topic in topics {
                let is_stable = |response: FetchResponse| {
                    (response.responses[0].partitions[0].last_stable_offset == 2).then_some(())
                };
                nodes.call((Api::Fetch, 11), &fetch(topic, 0, 0).with_isolation_level(1), is_stable).await;
            }
            assert!(nodes.backend.now().since(began) < ms(10_000));

            nodes.backend.sleep(ms(8_000)).await;
            nodes.commit("a", 1, ("", -1)).await;
            nodes.create("later", 3, 3).await;
            nodes.backend.sleep(ms(2_000)).await;
            for node in 0..3 {
                assert_eq!(nodes.partitions_of(node, "later").await, Some(3));
                assert!(nodes.shard_status(node, 0).await.contains(r#""stopped":0"#));
            }
            assert_eq!(nodes.available().await, 6);
        });
    }
}
