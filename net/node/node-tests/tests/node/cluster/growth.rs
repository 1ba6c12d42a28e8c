//! Tests of nodes that join, leave and return, and of joins that are rejected.

use crate::cluster::client::{describe, produce};
use crate::cluster::each;
use crate::cluster::nodes::{Nodes, PEERS, ms};
use flumen_io::IoBackend;
use flumen_io::local::join2;
use flumen_io::mem::Link;
use flumen_kafka::Api;
use flumen_kafka::messages::{MetadataResponse, ProduceResponse};
use flumen_model::cluster::AdminOperation;
use flumen_model::{NodeId, ShardId};
use flumen_node::{ClusterConfig, NodeConfig, Secret};
use flumen_wire::{AlterTopicRequest, ReplicasRequest};

fn cluster(config: &mut NodeConfig) -> &mut ClusterConfig {
    config.cluster.as_mut().unwrap()
}

impl Nodes {
    async fn remove(&self, node: usize) {
        self.admin_operation(AdminOperation::Remove(NodeId(node as u32 + 1), true)).await.unwrap();
        assert!(self.final_error(node).await.contains("was removed"));
    }
}

#[test]
fn a_wrong_secret_another_cluster_and_used_directories_or_numbers_are_rejected_with_a_message() {
    each(1, |nodes| async move {
        let is_refused = async |change: fn(&mut NodeConfig), why: &str| {
            nodes.start_with(3, change);
            let message = nodes.final_error(3).await;
            assert!(message.contains(why), "{message}");
        };
        is_refused(|config| cluster(config).secret = Secret::from_file(&[b'y'; 32]).ok(), "another secret")
            .await;
        is_refused(|config| cluster(config).node = Some(NodeId(2)), "numbers are never reused").await;
        nodes.start_with(3, |config| config.cluster = None);
        nodes.wait_ready().await;
        nodes.kill(3);
        is_refused(|_| {}, "let the other nodes --join it").await;
        nodes.start_with(3, |config| cluster(config).join.clear());
        nodes.wait_ready().await;
        nodes.kill(3);
        is_refused(|_| {}, "belongs to a cluster of its own").await;
        assert!(
            nodes
                .admin_operation(AdminOperation::Remove(NodeId(1), false))
                .await
                .unwrap_err()
                .message
                .contains("--shrink")
        );
        assert!(
            nodes
                .admin_operation(AdminOperation::Drain(NodeId(4)))
                .await
                .unwrap_err()
                .message
                .contains("node 4 is not in the cluster")
        );
    });
}

#[test]
fn a_joining_machine_replaces_a_dead_one_automatically_and_a_fresh_disk_is_a_new_node() {
    each(2, |nodes| async move {
        nodes.create_filled("orders", -1, 40).await;
        nodes.kill(0);
        nodes.backend.sleep(ms(10_000)).await;
        nodes.let_join(3).await;
        assert_eq!(nodes.replica_nodes("orders").await, [2, 3, 4]);
        nodes.kill(3);
        nodes.machine(3).replace_disk();
        nodes.let_join(3).await;
        assert_eq!(nodes.replica_nodes("orders").await, [2, 3, 5]);
        nodes.kill(1);
        assert_eq!(nodes.count("orders").await, 40);
        nodes.commit("orders", 1, ("", -1)).await;
    });
}

#[test]
fn a_node_that_returns_at_a_new_address_finds_a_controller_that_joined_while_it_was_offline() {
    each(1, |nodes| async move {
        nodes.create_filled("orders", -1, 3).await;
        nodes.let_join(3).await;
        nodes.kill(3);
        nodes.let_join(4).await;
        nodes.let_join(5).await;
        nodes.remove(0).await;
        nodes.remove(1).await;
        nodes.admin_operation(AdminOperation::Drain(NodeId(3))).await.unwrap();
        nodes.backend.sleep(ms(6_000)).await;
        assert!(nodes.leaders().await.0 > Some(3));
        nodes.start_with(3, |config| cluster(config).listen.set_port(PEERS + 1));
        nodes.run_operation(AdminOperation::Look).await;
        assert_eq!((nodes.replica_nodes("orders").await, nodes.count("orders").await), (vec![4, 5, 6], 3));
    });
}

#[test]
fn a_node_without_a_replica_names_the_new_leader_and_its_epoch() {
    each(2, |nodes| async move {
        nodes.create_filled("orders", -1, 1).await;
        nodes.let_join(3).await;
        nodes.run_operation(nodes.reassignment_of("orders", &[1, 2, 3]).await).await;
        nodes.kill(0);
        nodes.produce("orders", 0, "on").await;
        nodes.backend.sleep(ms(100)).await;
        let metadata = async |node| {
            let mut metadata: MetadataResponse =
                nodes.call_node(node, Api::Metadata, 9, &describe("orders")).await.unwrap();
            metadata.topics[0].partitions.pop().map(|part| (part.leader_id, part.leader_epoch))
        };
        assert_eq!(metadata(3).await, metadata(1).await);
    });
}

#[test]
fn with_two_nodes_an_ack_needs_both_disks_if_min_insync_replicas_is_two() {
    each(2, |nodes| async move {
        nodes.create_filled("orders", -1, 1).await;
        nodes.remove(2).await;
        let voter = nodes.leaders().await.0.unwrap();
        let is_acked_beside_a_hanging_disk = async || {
            nodes.backend.sleep(ms(1_000)).await;
            nodes.machine(1 - voter).world().hang_disk(ms(700));
            let response: Option<ProduceResponse> =
                nodes.call_node(voter, Api::Produce, 9, &produce("orders", 0, "one")).await;
            response.is_some_and(|response| response.responses[0].partition_responses[0].error_code == 0)
        };
        assert!(is_acked_beside_a_hanging_disk().await);
        let settings = vec![("min.insync.replicas".to_owned(), "2".to_owned())];
        nodes.call_with_retry(&AlterTopicRequest { name: "orders".to_owned(), settings }).await.unwrap();
        assert!(!is_acked_beside_a_hanging_disk().await);
        nodes.produce("orders", 0, "both").await;
    });
}

#[test]
fn two_replicas_on_one_node_are_one_disk_while_a_partition_moves_between_its_cores() {
    each(2, |nodes| async move {
        nodes.create_filled("orders", -1, 40).await;
        nodes.remove(2).await;
        let settings = vec![("min.insync.replicas".to_owned(), "2".to_owned())];
        nodes.call_with_retry(&AlterTopicRequest { name: "orders".to_owned(), settings }).await.unwrap();
        let placed = nodes.call_with_retry(&ReplicasRequest { topic: "orders".to_owned() }).await.unwrap();
        let [(voter, shard), (copy, its)] = placed.partitions[0].wanted[..] else { panic!("{placed:?}") };
        let refused = nodes.admin_operation(nodes.reassignment_of("orders", &[copy.0, voter.0]).await).await;
        assert!(refused.unwrap_err().message.contains("the voter must be the leader"));
        nodes.kill(copy.0 as usize - 1);
        let AdminOperation::Move(raft_group, _) = nodes.reassignment_of("orders", &[]).await else {
            unreachable!()
        };
        let to = vec![(voter, Some(ShardId(1 - shard.0))), (copy, Some(its))];
        nodes.admin_operation(AdminOperation::Move(raft_group, to)).await.unwrap();
        for _ in 0..100 {
            let response: Option<ProduceResponse> =
                nodes.call_node(voter.0 as usize - 1, Api::Produce, 9, &produce("orders", 0, "one")).await;
            assert!(
                response.is_none_or(|response| response.responses[0].partition_responses[0].error_code != 0)
            );
            nodes.backend.sleep(ms(30)).await;
        }
    });
}

#[test]
fn a_planned_reassignment_does_not_overwrite_an_operators_that_is_being_committed() {
    each(1, |nodes| async move {
        for delay in (200..600).step_by(40) {
            let topic = format!("after-{delay}");
            nodes.create(&topic, 1, 1).await;
            let request = ReplicasRequest { topic: topic.clone() };
            let placed = async || nodes.call_with_retry(&request).await.unwrap().partitions[0].wanted.clone();
            nodes.backend.sleep(ms(1_000)).await;
            let target = placed().await[0].0.0 % 3 + 1;
            let reassignment = nodes.reassignment_of(&topic, &[target]).await;
            for node in 0..3 {
                let slow = Link { delay: ms(60), ..Link::default() };
                nodes.cluster.set_links(nodes.machine(node), nodes.machine((node + 1) % 3), slow);
            }
            let later = async {
                nodes.backend.sleep(ms(delay)).await;
                nodes.run_operation(reassignment).await;
            };
            join2(nodes.run_operation(AdminOperation::Replicate(topic, 3)), later).await;
            assert_eq!(Vec::from_iter(placed().await.iter().map(|(node, _)| node.0)), [target], "{delay} ms");
            nodes.cluster.heal_links();
        }
    });
}
