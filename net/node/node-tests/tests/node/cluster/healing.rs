//! Tests that a cluster heals despite full disks, slow reassignments, fresh disks and controller failovers.

use crate::cluster::each;
use crate::cluster::nodes::{Nodes, ms};
use flumen_io::IoBackend;
use flumen_io::local::join2;
use flumen_model::cluster::{AdminOperation, ReassignmentProgress};
use flumen_model::{NodeId, ShardId};
use flumen_wire::{GrowTopicRequest, ReplicasRequest};

impl Nodes {
    /// Waits until the controller reports matching progress.
    pub async fn progress_when(&self, is_so: impl Fn(&ReassignmentProgress) -> bool) -> ReassignmentProgress {
        let mut progress = ReassignmentProgress::default();
        for _ in 0..100 {
            self.backend.sleep(ms(200)).await;
            progress = self.admin_operation(AdminOperation::Look).await.unwrap();
            if is_so(&progress) {
                return progress;
            }
        }
        panic!("it stays at {progress:?}");
    }

    pub async fn wait_blocked_by(&self, words: &str) {
        self.progress_when(|progress| progress.obstacles.iter().any(|(_, why)| why.contains(words))).await;
    }

    async fn replicas_on(&self, topic: &str, node: u32) -> usize {
        let metadata = self.call_with_retry(&ReplicasRequest { topic: topic.to_owned() }).await.unwrap();
        metadata.partitions.iter().flat_map(|one| &one.wanted).filter(|(on, _)| on.0 == node).count()
    }
}

#[test]
fn a_full_node_gets_no_drained_replicas_and_is_named_by_a_reassignment_that_waits_for_it() {
    each(2, |nodes| async move {
        nodes.let_join(3).await;
        nodes.let_join(4).await;
        nodes.create_filled("orders", -1, 20).await;
        nodes.run_operation(nodes.reassignment_of("orders", &[1, 2, 3]).await).await;
        nodes.machine(3).world().set_free_space(Some(1 << 20));
        nodes.backend.sleep(ms(3_000)).await;
        nodes.run_operation(AdminOperation::Drain(NodeId(3))).await;
        assert_eq!(nodes.replica_nodes("orders").await, [1, 2, 5]);
        nodes.admin_operation(nodes.reassignment_of("orders", &[1, 4, 5]).await).await.unwrap();
        nodes.wait_blocked_by("node 4 has a full disk").await;
        nodes.machine(3).world().set_free_space(None);
        nodes.run_operation(AdminOperation::Look).await;
        assert_eq!((nodes.replica_nodes("orders").await, nodes.count("orders").await), (vec![1, 4, 5], 20));
    });
}

#[test]
fn replacing_a_dead_node_waits_neither_for_a_large_reassignment_nor_for_a_stale_throttle() {
    each(1, |nodes| async move {
        nodes.let_join(3).await;
        for (topic, records, on) in [("large", 250, &[2][..]), ("a", 20, &[1, 2, 3]), ("b", 20, &[1, 2, 3])] {
            nodes.create_filled(topic, on.len() as i16, records).await;
            nodes.run_operation(nodes.reassignment_of(topic, on).await).await;
        }
        nodes.throttle(4, Some("1000")).await;
        let AdminOperation::Move(large, _) = nodes.reassignment_of("large", &[]).await else {
            unreachable!()
        };
        nodes
            .admin_operation(AdminOperation::Move(large, vec![(NodeId(4), Some(ShardId(0)))]))
            .await
            .unwrap();
        nodes.kill(0);
        nodes.backend.sleep(ms(10_000)).await;
        nodes.progress_when(|progress| progress.moving == [large] && progress.waiting == 0).await;
        assert_eq!(
            (nodes.replica_nodes("a").await, nodes.replica_nodes("b").await),
            (vec![2, 3, 4], vec![2, 3, 4])
        );
    });
}

#[test]
fn a_fresh_disk_replaces_its_predecessor_immediately() {
    each(1, |nodes| async move {
        let start = |node| nodes.start_with(node, |config| config.limits.replace_after_ms = 3_600_000);
        (0..3).for_each(|node| nodes.kill(node));
        (0..4).for_each(start);
        nodes.wait_ready().await;
        nodes.create_filled("orders", -1, 5).await;
        nodes.run_operation(nodes.reassignment_of("orders", &[1, 2, 4]).await).await;
        nodes.kill(3);
        nodes.machine(3).replace_disk();
        start(3);
        nodes.wait_ready().await;
        nodes.run_operation(AdminOperation::Look).await;
        assert!(!nodes.replica_nodes("orders").await.contains(&4));
    });
}

#[test]
fn a_node_that_was_drained_as_dead_gets_replicas_back_even_after_a_controller_failover() {
    each(2, |nodes| async move {
        nodes.create("orders", 4, -1).await;
        nodes.let_join(3).await;
        nodes.kill(3);
        nodes.backend.sleep(ms(10_000)).await;
        nodes.run_operation(AdminOperation::Look).await;
        assert_eq!(nodes.replicas_on("orders", 4).await, 0);
        let controller = nodes.leaders().await.0.unwrap();
        nodes.kill(controller);
        nodes.start(controller);
        nodes.backend.sleep(ms(2_500)).await;
        nodes.start(3);
        nodes.backend.sleep(ms(3_000)).await;
        nodes.run_operation(AdminOperation::Look).await;
        assert_eq!(nodes.replicas_on("orders", 4).await, 3);
    });
}

#[test]
fn partitions_are_added_during_a_join_whichever_node_loses_power() {
    each(3, |nodes| async move {
        nodes.create_filled("orders", -1, 10).await;
        nodes.start(3);
        let fails = async {
            nodes.backend.sleep(ms(nodes.backend.entropy() % 30)).await;
            let node = nodes.backend.entropy() as usize % 3;
            nodes.machine(node).cut_power();
            nodes.kill(node);
            nodes.start(node);
        };
        // An attempt whose response was lost may have added them.
        let grown = GrowTopicRequest { name: "orders".to_owned(), partitions: 4 };
        let _ = join2(nodes.call_with_retry(&grown), fails).await;
        nodes.wait_ready().await;
        nodes.run_operation(AdminOperation::Balance).await;
        for partition in 0..4 {
            nodes.produce("orders", partition, "on").await;
        }
        assert_eq!((nodes.replicas_on("orders", 4).await, nodes.count("orders").await), (3, 11));
    });
}

#[test]
fn a_non_voting_node_learns_that_it_was_removed_while_it_was_cut_off() {
    each(1, |nodes| async move {
        nodes.let_join(3).await;
        nodes.cut_off(3);
        nodes.backend.sleep(ms(4_000)).await;
        nodes.run_operation(AdminOperation::Remove(NodeId(4), false)).await;
        nodes.cluster.heal_links();
        assert!(nodes.final_error(3).await.contains("was removed"));
    });
}
