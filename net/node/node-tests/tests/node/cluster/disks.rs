//! Tests of a node that loses its disk and restarts with an empty one under its old number.

use crate::cluster::client::{describe, fetch};
use crate::cluster::nodes::{Nodes, PEERS, ms};
use crate::cluster::{codes, each};
use crate::common::position_of;
use crate::common::values_of;
use flumen_io::IoBackend;
use flumen_kafka::Api;
use flumen_kafka::messages::{FetchResponse, MetadataResponse};
use flumen_node::{Advertised, ClusterConfig};
use std::time::Duration;

/// After this long a new disk has all data, votes, and leads its preferred partitions.
const REBUILT_AFTER: Duration = Duration::from_secs(30);

impl Nodes {
    /// Simulates a disk failure and an operator who restarts the node on a new disk.
    pub fn lose_disk(&self, node: usize) {
        self.kill(node);
        self.machine(node).replace_disk();
        self.start(node);
    }

    /// Starts a node with `--accept-loss`.
    pub fn start_accepting_loss(&self, node: usize) {
        self.start_with(node, |config| config.cluster.as_mut().unwrap().accepts_loss = true);
    }

    /// Starts the fourth machine with the configuration of node 3, and an empty directory.
    fn start_empty_clone(&self, accepts_loss: bool) {
        let third = self.config(2).cluster.unwrap();
        self.start_with(3, |config| {
            let listen = self.machine(3).address(PEERS);
            config.cluster = Some(ClusterConfig { listen, accepts_loss, ..third });
        });
    }

    /// Creates the topic `one` with a record on one node alone.
    pub async fn create_sole_replica(&self, id: u32) {
        self.create("one", 1, 1).await;
        self.run_operation(self.reassignment_of("one", &[id]).await).await;
        self.produce("one", 0, "v").await;
    }

    /// A partition's leader epoch.
    async fn epoch_of(&self, topic: &str, partition: usize) -> i32 {
        let epoch = |response: MetadataResponse| {
            let parts = &response.topics[0].partitions;
            let part = parts.iter().find(|part| part.partition_index == partition as i32)?;
            (part.error_code == codes::NONE).then_some(part.leader_epoch)
        };
        self.call((Api::Metadata, 9), &describe(topic), epoch).await
    }

    /// Reads a whole partition from its leader. Returns the leader and the values.
    async fn read(&self, topic: &str, partition: usize) -> (usize, Vec<String>) {
        let until = self.backend.now().plus(REBUILT_AFTER);
        let mut next = 0;
        let mut values = Vec::new();
        loop {
            assert!(self.backend.now() < until, "no node serves {topic}/{partition}");
            for node in (0..3).filter(|node| self.runs(*node)) {
                let request = fetch(topic, partition as i32, next);
                let response: Option<FetchResponse> = self.call_node(node, Api::Fetch, 11, &request).await;
                let Some(mut response) = response.filter(|response| !response.responses.is_empty()) else {
                    continue;
                };
                let part = response.responses.remove(0).partitions.remove(0);
                if part.error_code != codes::NONE {
                    continue;
                }
                let records = values_of(&part.records.unwrap_or_default());
                next = records.last().map_or(next, |(offset, _)| *offset as i64 + 1);
                values.extend(records.into_iter().map(|(_, value)| value));
                if next == part.high_watermark {
                    return (node, values);
                }
            }
            self.backend.sleep(ms(20)).await;
        }
    }
}

#[test]
fn every_disk_may_be_lost_one_after_the_other_and_everything_is_still_there() {
    each(2, |nodes| async move {
        nodes.create("orders", 3, -1).await;
        nodes.create("gone", 3, -1).await;
        let draw = nodes.backend.entropy() as usize;
        for round in 0..3 {
            for partition in 0..3 {
                nodes.produce("orders", partition, &format!("before-{round}")).await;
            }
            nodes.commit("orders", 10 * round, ("", -1)).await;
            if round == 0 {
                // The lost disk can no longer report its purge.
                nodes.delete("gone").await;
            }
            nodes.lose_disk((draw + round as usize) % 3);
            for partition in 0..3 {
                nodes.produce("orders", partition, &format!("during-{round}")).await;
            }
            nodes.create(&format!("during-{round}"), 2, -1).await;
            nodes.wait_ready().await;
            nodes.backend.sleep(REBUILT_AFTER).await;
            nodes.wait_equal().await;
        }
        assert_eq!(nodes.positions().await, 1, "the committed offset outlives all original disks");
        let mut leaders = Vec::new();
        let written = (0..3).flat_map(|round| [format!("before-{round}"), format!("during-{round}")]);
        let written: Vec<_> = written.collect();
        for partition in 0..3 {
            let (leader, mut values) = nodes.read("orders", partition).await;
            // A record that was retried after a lost response is stored twice.
            values.dedup();
            assert_eq!(values, written, "partition {partition} on node {}", leader + 1);
            leaders.push(leader);
        }
        leaders.sort_unstable();
        assert_eq!(leaders, [0, 1, 2], "each new disk serves what it was given by the others");
        // This only works if the new replicas vote.
        nodes.kill(draw % 3);
        nodes.produce("orders", 0, "two are enough").await;
        nodes.commit("orders", 100, ("", -1)).await;
        nodes.create("last", 2, -1).await;
    });
}

#[test]
fn a_single_replica_partition_is_recreated_with_a_higher_epoch_when_its_disk_is_lost() {
    each(2, |nodes| async move {
        nodes.create("single", 3, 1).await;
        for partition in 0..3 {
            nodes.produce("single", partition, "before").await;
        }
        let lost = (nodes.backend.entropy() % 3) as usize;
        let mut before = Vec::new();
        for partition in 0..3 {
            before.push(nodes.epoch_of("single", partition).await);
        }
        nodes.kill(lost);
        nodes.machine(lost).replace_disk();
        nodes.start_accepting_loss(lost);
        nodes.wait_ready().await;
        for (partition, before) in before.into_iter().enumerate() {
            nodes.produce("single", partition as i32, "after").await;
            let (leader, mut values) = nodes.read("single", partition).await;
            values.dedup();
            let kept = if leader == lost { &["after"][..] } else { &["before", "after"] };
            assert_eq!(values, kept, "partition {partition}");
            let now = nodes.epoch_of("single", partition).await;
            assert!(now >= before, "clients refuse epoch {now} after {before}");
        }
    });
}

#[test]
fn an_empty_directory_discards_a_sole_replica_only_with_accept_loss() {
    // Node 3 is an initial member, and node 4 has joined.
    for node in [2, 3] {
        each(1, move |nodes| async move {
            nodes.within.set(ms(10_000));
            nodes.let_join(3).await;
            nodes.create_sole_replica(node as u32 + 1).await;
            nodes.kill(node);
            let intact = nodes.machine(node).world().copy();
            nodes.machine(node).replace_disk();
            nodes.start(node);
            let refusal = nodes.final_error(node).await;
            assert!(refusal.contains("one/0") && refusal.contains("--accept-loss"), "{refusal}");
            assert!(nodes.is_warned_of("an empty directory was refused").await);
            nodes.backend.sleep(ms(15_000)).await;
            let refused = nodes.machine(node).world().copy();
            nodes.start_on_copy(node, &intact);
            nodes.wait_ready().await;
            assert_eq!(nodes.count("one").await, 1);

            nodes.kill(node);
            nodes.machine(node).world().copy_disk_from(&refused);
            nodes.start_accepting_loss(node);
            nodes.wait_ready().await;
            nodes.produce("one", 0, "new").await;
            assert_eq!(nodes.replica_nodes("one").await, [node as u32 + 1]);
            nodes.backend.sleep(ms(2_000)).await;
            assert!(nodes.is_warned_of("have lost their only replica").await);
            nodes.kill(node);
            nodes.start(node);
            nodes.wait_ready().await;
            nodes.produce("one", 0, "after a restart").await;
        });
    }
}

#[test]
fn no_flag_replaces_a_node_that_responds() {
    for accepts_loss in [false, true] {
        each(1, move |nodes| async move {
            nodes.start_empty_clone(accepts_loss);
            assert!(nodes.final_error(3).await.contains("node 3 responds at 10.0.0.3"));
            assert!(nodes.is_warned_of("node 3 responds at").await);

            nodes.start_with(3, |config| {
                let cluster = config.cluster.as_mut().unwrap();
                cluster.accepts_loss = accepts_loss;
                cluster.peer_advertised = Some(Advertised { host: "10.0.0.3".to_owned(), port: None });
            });
            assert!(nodes.final_error(3).await.contains("node 3 responds at 10.0.0.3"));
            nodes.wait_ready().await;
        });
    }
}

#[test]
fn an_empty_directory_at_another_address_takes_over_only_with_accept_loss() {
    each(1, |nodes| async move {
        nodes.create_filled("t", 3, 2).await;
        nodes.kill(2);
        nodes.start_empty_clone(false);
        nodes.backend.sleep(ms(25_000)).await;
        assert!(!nodes.is_ready(3));
        nodes.start(2);
        assert!(nodes.final_error(3).await.contains("node 3 responds"));
        nodes.wait_ready().await;

        nodes.kill(2);
        let third = nodes.config(2).cluster.unwrap();
        nodes.start_with(3, |config| {
            let listen = nodes.machine(3).address(PEERS);
            let peer_advertised = Some(Advertised { host: listen.ip().to_string(), port: None });
            config.cluster = Some(ClusterConfig { listen, peer_advertised, accepts_loss: true, ..third });
        });
        nodes.wait_ready().await;
        nodes.backend.sleep(REBUILT_AFTER).await;
        assert_eq!(nodes.ends(3).await, nodes.ends(0).await);
    });
}

#[test]
fn a_new_disk_waits_for_a_quorum_and_does_not_bootstrap() {
    each(2, |nodes| async move {
        nodes.create("orders", 2, -1).await;
        nodes.produce("orders", 0, "kept").await;
        let lost = nodes.backend.entropy() as usize % 3;
        let offline = nodes.backend.entropy() as usize % 2 + 1;
        let offline = (lost + offline) % 3;
        nodes.kill(offline);
        nodes.lose_disk(lost);
        nodes.backend.sleep(Duration::from_secs(20)).await;
        assert!(!nodes.is_ready(lost), "one disk of three is no majority");
        nodes.start(offline);
        nodes.wait_ready().await;
        nodes.backend.sleep(REBUILT_AFTER).await;
        nodes.wait_equal().await;
        assert_eq!(nodes.read("orders", 0).await.1, ["kept"]);
    });
}

impl Nodes {
    /// Flips a bit wherever a node's journals contain a text.
    fn corrupt_journals(&self, node: usize, text: &str) {
        let disk = self.machine(node).world();
        let journals =
            disk.files().into_iter().filter(|(path, _)| path.to_string_lossy().contains("/journal/"));
        let places = journals.filter_map(|(path, size)| {
            let bytes = disk.read_range(&path, 0..size).unwrap();
            Some((position_of(text.as_bytes(), &bytes)?, path))
        });
        assert!(places.map(|(at, path)| disk.corrupt(&path, at as u64, 1).unwrap()).count() > 0);
    }
}

#[test]
fn a_replica_with_a_corrupt_journal_is_rebuilt_and_votes_again() {
    each(3, |nodes| async move {
        nodes.create("orders", 1, -1).await;
        let mut written = Vec::new();
        for node in 0..3 {
            for value in ["before", "rotten", "behind"].map(|word| format!("{word}-{node}")) {
                nodes.backend.sleep(ms(500)).await;
                nodes.produce("orders", 0, &value).await;
                written.push(value);
            }
            nodes.wait_equal().await;
            nodes.kill(node);
            nodes.corrupt_journals(node, &format!("rotten-{node}"));
            nodes.start(node);
            // Kill it once more: before, during or after the rebuild.
            nodes.backend.sleep(ms(4_900 + nodes.backend.entropy() % 1_500)).await;
            nodes.kill(node);
            nodes.start(node);
            nodes.backend.sleep(REBUILT_AFTER).await;
            nodes.wait_equal().await;
        }
        let (_, mut values) = nodes.read("orders", 0).await;
        values.dedup();
        assert_eq!(values, written, "none of the first three replicas is left");
    });
}

#[test]
fn corrupt_replicas_are_kept_while_the_others_are_no_majority() {
    each(1, |nodes| async move {
        nodes.create("orders", 1, -1).await;
        for value in ["before", "rotten", "behind"] {
            nodes.backend.sleep(ms(500)).await;
            nodes.produce("orders", 0, value).await;
        }
        nodes.wait_equal().await;
        let leader = nodes.read("orders", 0).await.0;
        let followers = [(leader + 1) % 3, (leader + 2) % 3];
        for node in followers {
            nodes.kill(node);
            nodes.corrupt_journals(node, "rotten");
            nodes.start(node);
        }
        nodes.backend.sleep(REBUILT_AFTER).await;
        for node in followers {
            assert_eq!(nodes.ends(node).await.into_values().map(|end| end.0).sum::<u64>(), 1);
        }
    });
}
