//! Nodes that start on an old copy of their directory.

use super::nodes::{NATIVE, Nodes, PEERS, ms};
use super::{each, each_unstarted};
use crate::common::NativeClient;
use flumen_io::IoBackend;
use flumen_io::mem::MemWorld;
use flumen_kafka::Api;
use flumen_kafka::messages::MetadataResponse;
use flumen_model::cluster::AdminOperation;
use flumen_model::{NodeId, Result};
use flumen_node::DataPaths;
use std::sync::{Arc, OnceLock};

impl Nodes {
    /// `flumen check` on a stopped node.
    pub(super) async fn check_directories(&self, node: usize, data: DataPaths) -> Result<()> {
        let limits = self.config(node).limits;
        let result = Arc::new(OnceLock::new());
        let shared = result.clone();
        let main = move |backend| async move {
            let _ = shared.set(flumen_node::check::check_directory(&backend, &data, &limits).await.map(drop));
        };
        self.machine(node).start(|_| vec![main]).ended().await;
        result.get().unwrap().clone()
    }

    pub fn start_on_copy(&self, node: usize, copy: &MemWorld) {
        self.machine(node).world().copy_disk_from(copy);
        self.start(node);
    }

    pub async fn shard_status(&self, node: usize, shard: u16) -> String {
        let address = self.machine(node).address(NATIVE);
        let client = NativeClient::connect_newest_to(&self.backend, address, shard).await;
        client.call(&flumen_wire::StatusRequest {}).await.unwrap().json
    }

    /// The nodes whose status warns of lost writes, some seconds after a start.
    async fn warned_of_lost_writes(&self) -> Vec<usize> {
        self.backend.sleep(ms(3_000)).await;
        self.wait_ready().await;
        let mut warned = Vec::new();
        for node in 0..3 {
            warned.extend(self.shard_status(node, 0).await.contains(r#""lost_writes":true"#).then_some(node));
        }
        warned
    }

    /// Grows a cluster of three from node 1, stops that node, and puts its disk back to the time when it was alone.
    async fn return_first_node_to_its_time_alone(&self) {
        self.grow_to(1).await;
        self.create_filled("t", -1, 1).await;
        self.stop(0).await;
        let copy = self.machine(0).world().copy();
        self.grow_to(3).await;
        self.produce("t", 0, "v").await;
        self.backend.sleep(ms(2_000)).await;
        self.stop(0).await;
        self.machine(0).world().copy_disk_from(&copy);
    }

    /// The node of a new sole replica, and a copy of its disk that lacks one record.
    async fn outdate_sole_replica(&self) -> (usize, MemWorld) {
        self.create("t", 1, 1).await;
        self.backend.sleep(ms(2_000)).await;
        let node = self.partition_leaders("t").await[0].0;
        let copy = self.machine(node).world().copy();
        self.produce("t", 0, "v").await;
        self.backend.sleep(ms(250)).await;
        (node, copy)
    }
}

#[test]
fn an_old_copy_exits_until_the_current_directory_returns_or_the_operator_accepts_it() {
    for is_accepted in [false, true] {
        each(2, move |nodes| async move {
            let (node, copy) = nodes.outdate_sole_replica().await;
            nodes.lose_power(node);
            let disk = nodes.machine(node).world();
            let current = disk.copy();
            nodes.backend.sleep(ms(5_000)).await;
            disk.copy_disk_from(&copy);
            for _ in 0..2 {
                nodes.start(node);
                assert!(!nodes.serves_before_failure(node).await);
                assert!(nodes.final_error(node).await.contains("is an old copy"));
            }
            let checked = nodes.check_directories(node, nodes.config(node).data).await;
            assert!(checked.unwrap_err().message.contains("is an old copy"));
            match is_accepted {
                true => disk.remount(nodes.config(node).data.join("old-copy"), "/accepted").unwrap(),
                false => disk.copy_disk_from(&current),
            }
            nodes.start(node);
            nodes.backend.sleep(ms(8_000)).await;
            nodes.wait_ready().await;
            let ends = Vec::from_iter(nodes.ends(node).await.into_values().map(|end| end.0));
            assert_eq!(ends, [u64::from(!is_accepted)]);
        });
    }
}

#[test]
fn the_other_nodes_recognize_an_old_copy_after_their_own_restart() {
    for is_clean in [true, false] {
        each(1, move |nodes| async move {
            let (old, copy) = nodes.outdate_sole_replica().await;
            nodes.backend.sleep(ms(if is_clean { 0 } else { 121_000 })).await;
            for node in 0..3 {
                if is_clean { nodes.stop(node).await } else { nodes.lose_power(node) }
            }
            nodes.machine(old).world().copy_disk_from(&copy);
            // Each start moves the copy's journals on, before any node can object.
            for _ in 0..4 {
                nodes.start(old);
                nodes.backend.sleep(ms(1_000)).await;
                nodes.kill(old);
            }
            (0..3).for_each(|node| nodes.start(node));
            assert!(nodes.final_error(old).await.contains("is an old copy"));
        });
    }
}

#[test]
fn a_copy_from_just_before_a_crash_of_all_nodes_warns_until_the_operator_accepts_it() {
    for is_copy in [true, false] {
        each(2, move |nodes| async move {
            let (old, copy) = nodes.outdate_sole_replica().await;
            nodes.backend.sleep(ms(3_000)).await;
            (0..3).for_each(|node| nodes.lose_power(node));
            let disk = nodes.machine(old).world();
            if is_copy {
                disk.copy_disk_from(&copy);
            }
            for _ in 0..2 {
                (0..3).for_each(|node| nodes.start(node));
                assert_eq!(nodes.warned_of_lost_writes().await, Vec::from_iter(is_copy.then_some(old)));
                nodes.backend.sleep(ms(3_000)).await;
                (0..3).for_each(|node| nodes.lose_power(node));
            }
            if is_copy {
                (0..3).for_each(|node| nodes.start(node));
                assert_eq!(nodes.warned_of_lost_writes().await, [old]);
                disk.remount(nodes.config(old).data.join("lost-writes"), "/accepted").unwrap();
                assert!(nodes.warned_of_lost_writes().await.is_empty());
            }
        });
    }
}

#[test]
fn a_copy_from_the_last_moment_before_a_crash_of_all_nodes_gets_its_replicated_records_back() {
    for old in 0..3 {
        each(1, move |nodes| async move {
            nodes.create("t", 1, 3).await;
            nodes.produce("t", 0, "v").await;
            let copy = nodes.machine(old).world().copy();
            nodes.produce("t", 0, "v").await;
            nodes.backend.sleep(ms(50)).await;
            (0..3).for_each(|node| nodes.lose_power(node));
            nodes.machine(old).world().copy_disk_from(&copy);
            (0..3).for_each(|node| nodes.start(node));
            nodes.backend.sleep(ms(8_000)).await;
            for node in 0..3 {
                assert_eq!(Vec::from_iter(nodes.ends(node).await.into_values().map(|end| end.0)), [2]);
            }
        });
    }
}

#[test]
fn snapshots_of_all_nodes_from_the_same_minute_start() {
    each(1, |nodes| async move {
        nodes.create("t", 1, 3).await;
        let mut copies = Vec::new();
        for node in 0..3 {
            nodes.produce("t", 0, "v").await;
            nodes.backend.sleep(ms(25_000)).await;
            copies.push(nodes.machine(node).world().copy());
        }
        (0..3).for_each(|node| nodes.lose_power(node));
        (0..3).for_each(|node| nodes.start_on_copy(node, &copies[node]));
        nodes.backend.sleep(ms(3_000)).await;
        nodes.wait_ready().await;
    });
}

#[test]
fn a_replica_whose_records_an_undetected_copy_has_lost_stays_out_and_counts_as_no_spare() {
    each(1, |nodes| async move {
        nodes.within.set(ms(30_000));
        nodes.create("t", 1, 3).await;
        nodes.kill(2);
        nodes.backend.sleep(ms(12_000)).await;
        let copy = nodes.machine(1).world().copy();
        for _ in 0..5 {
            nodes.produce("t", 0, "lost").await;
        }
        nodes.backend.sleep(ms(1_000)).await;
        [0, 1].into_iter().for_each(|node| nodes.lose_power(node));
        nodes.start_on_copy(1, &copy);
        nodes.start(2);
        nodes.produce("t", 0, "v").await;
        nodes.start(0);
        nodes.backend.sleep(ms(12_000)).await;
        let shard = nodes.partition_of("t").await.shard.0;
        let status = nodes.shard_status(nodes.partition_leaders("t").await[0].0, shard).await;
        assert!(status.contains(r#""essential_nodes":{"2":1,"3":1}"#), "{status}");

        // After this, the leader can only send a snapshot.
        nodes.kill(0);
        for _ in 0..400 {
            nodes.produce("t", 0, &"v".repeat(50_000)).await;
        }
        nodes.start(0);
        nodes.backend.sleep(ms(8_000)).await;
        assert_eq!(Vec::from_iter(nodes.ends(0).await.into_values().map(|end| end.0)), [5]);
        assert!(nodes.report(0).await.shards[usize::from(shard)].status.as_ref().unwrap().diverged > 0);
    });
}

#[test]
fn a_copy_that_knows_no_other_member_stops_when_one_calls() {
    each_unstarted(2, |nodes| async move {
        nodes.return_first_node_to_its_time_alone().await;
        // Without its marker, the copy is no longer compared with the remembered positions.
        for cause in ["is an old copy", "has another history"] {
            let began = nodes.backend.now();
            nodes.start_joining(0, PEERS, &[]);
            let error = nodes.final_error(0).await;
            assert!(error.contains(cause) && nodes.backend.now().since(began) < ms(10_000), "{error}");
            let _ = nodes.machine(0).world().remount(nodes.config(0).data.join("old-copy"), "/accepted");
        }
        nodes.wait_ready().await;
        assert_eq!(nodes.count("t").await, 2);
    });
}

#[test]
fn a_copy_that_knows_no_other_member_asks_the_nodes_in_join_before_it_serves() {
    each_unstarted(2, |nodes| async move {
        nodes.return_first_node_to_its_time_alone().await;
        nodes.start_joining(0, PEERS, &[0, 1, 2]);
        assert!(!nodes.serves_before_failure(0).await);
        assert!(nodes.final_error(0).await.contains("is an old copy"));
    });
}

#[test]
fn a_start_does_not_wait_long_for_offline_nodes_in_join() {
    each_unstarted(1, |nodes| async move {
        nodes.grow_to(1).await;
        nodes.stop(0).await;
        nodes.cut_off(0);
        nodes.start_joining(0, PEERS, &[1, 2]);
        assert!(nodes.cluster.until(ms(5_000), || nodes.is_ready(0)).await);
    });
}

#[test]
fn a_lagging_node_that_knows_no_current_member_rejoins_when_one_calls() {
    each(1, |nodes| async move {
        nodes.create_filled("t", -1, 3).await;
        nodes.kill(2);
        for (new, old) in [(3, 0), (4, 1)] {
            nodes.let_join(new).await;
            nodes.backend.sleep(ms(10_000)).await;
            if new == 3 {
                nodes.let_join(5).await;
            }
            nodes.admin_operation(AdminOperation::Remove(NodeId(old as u32 + 1), true)).await.unwrap();
            assert!(nodes.final_error(old).await.contains("was removed"));
        }
        nodes.start(2);
        nodes.backend.sleep(ms(10_000)).await;
        assert!(nodes.is_ready(2));
        nodes.create("later", 1, -1).await;
        nodes.backend.sleep(ms(1_000)).await;
        let request = super::client::describe("later");
        let known: MetadataResponse = nodes.call_node(2, Api::Metadata, 9, &request).await.unwrap();
        assert_eq!(known.topics[0].partitions.len(), 1);
    });
}
