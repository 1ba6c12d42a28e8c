//! Tests of a leader whose drive is slow, pauses or hangs, and of maintenance mode.

use super::client::committed;
use super::each;
use super::nodes::{NATIVE, Nodes, ms};
use crate::common::NativeClient;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_kafka::Api;
use flumen_kafka::messages::OffsetFetchResponse;
use flumen_model::Offset;
use flumen_wire::{AcknowledgeRequest, AcknowledgeType, Acknowledgement, AcquireRequest, AlterTopicRequest};
use std::time::Duration;

impl Nodes {
    /// Creates a topic with a leader on each node, and a consumer group.
    pub async fn create_spread(&self) {
        self.create("t", 3, -1).await;
        self.backend.sleep(ms(2_000)).await;
        self.commit("t", 0, ("", -1)).await;
    }

    /// Produces to the three partitions in turn, and returns the longest ack.
    pub async fn produce_for(&self, time: Duration) -> Duration {
        let until = self.backend.now().plus(time);
        let mut longest = Duration::ZERO;
        for partition in (0..3).cycle().take_while(|_| self.backend.now() < until) {
            let began = self.backend.now();
            self.produce("t", partition, "v").await;
            longest = longest.max(self.backend.now().since(began));
            self.backend.sleep(ms(10)).await;
        }
        longest
    }

    async fn is_drive_slow(&self, node: usize) -> bool {
        self.report(node).await.shards.iter().all(|shard| shard.status.as_ref().unwrap().is_drive_slow)
    }
}

#[test]
fn an_ack_does_not_wait_for_the_leaders_disk_and_the_next_read_has_its_record() {
    each(2, |nodes| async move {
        let (leader, client, partition) = nodes.leader_with("quorum-durable").await;
        for end in 1..=2 {
            nodes.machine(leader).world().hang_disk(ms(150));
            let ack = timeout(&nodes.backend, ms(20), client.produce_at(partition, end, &["v"])).await;
            assert_eq!(ack.ok(), Some(Ok(Offset(end))));
            match end {
                1 => assert_eq!(nodes.count("t").await, 2),
                _ => assert_eq!(client.read_all(partition, 0).await.unwrap().len(), 3),
            }
        }
    });
}

#[test]
fn an_offset_commit_does_not_wait_for_the_coordinators_disk_and_survives_its_crash() {
    each(2, |nodes| async move {
        nodes.create_spread().await;
        let offset = async || {
            let first = |response: OffsetFetchResponse| {
                (response.error_code == 0).then(|| response.topics[0].partitions[0].committed_offset)
            };
            nodes.call((Api::OffsetFetch, 7), &committed("billing", "t"), first).await
        };
        let coordinator = nodes.leaders().await.1.unwrap();
        let began = nodes.backend.now();
        nodes.machine(coordinator).world().hang_disk(ms(150));
        nodes.commit("t", 7, ("", -1)).await;
        assert_eq!(offset().await, 7);
        assert!(nodes.backend.now().since(began) < ms(100), "{:?}", nodes.backend.now().since(began));
        nodes.kill(coordinator);
        nodes.start(coordinator);
        assert_eq!(offset().await, 7);
    });
}

#[test]
fn a_worker_does_not_wait_for_the_leaders_disk() {
    each(2, |nodes| async move {
        let (leader, _, group) = nodes.leader_with("quorum-durable").await;
        let settings = vec![("queue".to_owned(), "true".to_owned())];
        nodes.call_with_retry(&AlterTopicRequest { name: "t".to_owned(), settings }).await.unwrap();
        nodes.backend.sleep(ms(500)).await;
        let client =
            NativeClient::connect_newest_to(&nodes.backend, nodes.machine(leader).address(NATIVE), 0).await;
        let work = async |offset| {
            let take = AcquireRequest {
                groups: vec![group],
                worker: 1,
                records_max: 1,
                bytes_max: 1024,
                wait_ms: 0,
            };
            assert_eq!(client.call(&take).await.unwrap().lent[0].first, Offset(offset));
            let settlements = vec![Acknowledgement {
                first: Offset(offset),
                end: Offset(offset + 1),
                verdict: AcknowledgeType::Accept,
            }];
            client.call(&AcknowledgeRequest { group, worker: 1, settlements }).await.unwrap();
            client.produce(group, &["next"]).await.unwrap();
        };
        work(0).await;
        nodes.machine(leader).world().hang_disk(ms(150));
        for offset in 1..4 {
            assert!(timeout(&nodes.backend, ms(40), work(offset)).await.is_ok(), "job {offset}");
        }
    });
}

#[test]
fn the_leaders_unwritten_copy_counts_neither_for_a_majority_nor_for_min_insync_replicas() {
    each(1, |nodes| async move {
        let (leader, client, partition) = nodes.leader_with("quorum-durable").await;
        for (min_insync, hanging) in [("1", 2), ("3", 1)] {
            let settings = vec![("min.insync.replicas".to_owned(), min_insync.to_owned())];
            nodes.call_with_retry(&AlterTopicRequest { name: "t".to_owned(), settings }).await.unwrap();
            nodes.backend.sleep(ms(500)).await;
            (0..hanging).for_each(|step| nodes.machine((leader + step) % 3).world().hang_disk(ms(150)));
            let began = nodes.backend.now();
            client.produce(partition, &["v"]).await.unwrap();
            assert!(nodes.backend.now().since(began) >= ms(150), "{min_insync}");
        }
    });
}

#[test]
fn all_leaders_leave_a_slow_drive_and_return_only_after_it_has_recovered() {
    for lag in [5, 40] {
        each(1, move |nodes| async move {
            nodes.create_spread().await;
            let slow = nodes.leaders().await.0.unwrap();
            nodes.machine(slow).world().set_disk_lag(ms(lag));
            nodes.produce_for(ms(15_000)).await;
            assert!(nodes.is_drive_slow(slow).await && !nodes.leading("t").await.contains(&slow));
            let moved = nodes.partition_leaders("t").await;
            nodes.backend.sleep(ms(90_000)).await;
            assert_eq!(nodes.partition_leaders("t").await, moved, "an idle drive has not recovered");
            nodes.machine(slow).world().set_disk_lag(ms(0));
            nodes.backend.sleep(ms(45_000)).await;
            assert_eq!((nodes.is_drive_slow(slow).await, nodes.leading("t").await), (false, vec![0, 1, 2]));
        });
    }
}

#[test]
fn equally_slow_drives_move_nothing() {
    each(1, |nodes| async move {
        nodes.create_spread().await;
        let before = nodes.partition_leaders("t").await;
        (0..3).for_each(|node| nodes.machine(node).world().set_disk_lag(ms(40)));
        nodes.produce_for(ms(40_000)).await;
        assert_eq!(nodes.partition_leaders("t").await, before);
    });
}

#[test]
fn a_hanging_disk_hardly_delays_acks_and_loses_its_leaders() {
    each(3, |nodes| async move {
        nodes.create_spread().await;
        nodes.machine(1).world().hang_disk(ms(60_000));
        let longest = nodes.produce_for(ms(5_000)).await;
        assert!(longest < ms(200), "{longest:?}");
        assert_eq!(nodes.leading("t").await, [0, 2]);
    });
}

#[test]
fn a_node_in_maintenance_keeps_its_replicas_and_leads_nothing_also_after_a_restart() {
    each(2, |nodes| async move {
        nodes.create_spread().await;
        nodes.configure(Some(0), "maintenance", "true").await.unwrap();
        nodes.produce_for(ms(1_000)).await;
        assert_eq!(nodes.leading("t").await, [1, 2]);
        let moved = nodes.partition_leaders("t").await;
        nodes.kill(0);
        nodes.start(0);
        nodes.backend.sleep(ms(30_000)).await;
        assert_eq!(nodes.partition_leaders("t").await, moved);
        nodes.wait_equal().await;
        nodes.configure(Some(0), "maintenance", "false").await.unwrap();
        nodes.backend.sleep(ms(15_000)).await;
        assert_eq!(nodes.leading("t").await, [0, 1, 2]);
    });
}

#[test]
fn nodes_in_maintenance_lead_when_no_other_can() {
    each(1, |nodes| async move {
        nodes.create_spread().await;
        for node in [0, 1] {
            nodes.configure(Some(node), "maintenance", "true").await.unwrap();
        }
        nodes.produce_for(ms(2_000)).await;
        nodes.kill(2);
        nodes.produce_for(ms(5_000)).await;
        assert!(!nodes.leading("t").await.contains(&2));
    });
}

#[test]
fn a_node_in_maintenance_gets_no_new_sole_replica() {
    each(1, |nodes| async move {
        nodes.configure(Some(0), "maintenance", "true").await.unwrap();
        nodes.create("sole", 6, 1).await;
        nodes.run_operation(flumen_model::cluster::AdminOperation::Balance).await;
        assert_eq!(nodes.leading("sole").await.iter().filter(|node| **node == 0).count(), 0);
    });
}

#[test]
fn a_slow_drive_that_only_follows_is_named_until_it_recovers() {
    each(1, |nodes| async move {
        nodes.configure(Some(2), "maintenance", "true").await.unwrap();
        nodes.create_spread().await;
        for (lag, is_slow) in [(5, false), (100, true), (0, false)] {
            nodes.machine(2).world().set_disk_lag(ms(lag));
            nodes.produce_for(ms(12_000)).await;
            nodes.backend.sleep(ms(15_000)).await;
            assert_eq!(nodes.is_drive_slow(2).await, is_slow, "{lag} ms");
        }
    });
}
