//! Tests of forced recovery after the loss of a majority: it happens only on an operator's request, keeps
//! what is left, and tolerates failures meanwhile.

use crate::cluster::each;
use crate::cluster::nodes::{Nodes, ms};
use flumen_io::IoBackend;
use flumen_io::local::join2;
use flumen_model::cluster::{AdminOperation, QuorumLoss};
use flumen_model::{NodeId, Result};
use flumen_wire::RecoverRequest;

impl Nodes {
    pub async fn recover(&self, lost: &[u32], is_confirmed: bool) -> Result<Vec<QuorumLoss>> {
        Ok(self
            .call_with_retry(&RecoverRequest {
                lost: lost.iter().copied().map(NodeId).collect(),
                is_confirmed,
            })
            .await?
            .losses)
    }

    pub fn lose_power(&self, node: usize) {
        self.machine(node).cut_power();
        self.kill(node);
    }
}

fn summary(losses: &[QuorumLoss]) -> Vec<(&str, Option<u32>, u64)> {
    let mut summary: Vec<_> =
        losses.iter().map(|loss| (&*loss.topic, loss.keeper.map(|node| node.0), loss.end.0)).collect();
    summary.sort_unstable();
    summary
}

#[test]
fn the_last_of_three_nodes_reports_losses_recovers_and_grows_again_despite_a_power_loss() {
    each(6, |nodes| async move {
        nodes.create_filled("orders", -1, 30).await;
        nodes.create_filled("scratch", 1, 2).await;
        nodes.run_operation(nodes.reassignment_of("scratch", &[3]).await).await;
        nodes.backend.sleep(ms(500)).await;
        assert!(
            nodes.recover(&[2, 3], true).await.unwrap_err().message.contains("node 2 is still responding")
        );
        let producer = nodes.new_producer().await;
        (0..3).for_each(|node| nodes.lose_power(node));
        nodes.start(0);
        assert!(nodes.recover(&[2], true).await.unwrap_err().message.contains("node 3 does not respond"));
        for _ in 0..2 {
            let losses = nodes.recover(&[2, 3], false).await.unwrap();
            assert_eq!(
                summary(&losses),
                [("", Some(1), 0), ("", Some(1), 0), ("orders", Some(1), 30), ("scratch", None, 0)]
            );
        }
        let fails = async {
            // During the forced reconfiguration of the replicated state machines, or of the partitions.
            nodes
                .backend
                .sleep(ms(nodes.backend.entropy() % 200 + nodes.backend.entropy() % 2 * 2_050))
                .await;
            nodes.lose_power(0);
            nodes.start(0);
        };
        join2(nodes.recover(&[2, 3], true), fails).await.0.unwrap();
        nodes.run_operation(AdminOperation::Look).await;
        for (topic, kept) in [("orders", 30), ("scratch", 0)] {
            nodes.produce(topic, 0, "on").await;
            assert_eq!(nodes.count(topic).await, kept + 1);
        }
        assert!(nodes.new_producer().await > producer);
        // Together they would be a majority of the old configuration.
        (1..3).for_each(|node| nodes.start(node));
        for node in 1..3 {
            assert!(nodes.final_error(node).await.contains("was removed"));
        }
        nodes.let_join(3).await;
        nodes.let_join(4).await;
        nodes.kill(0);
        assert_eq!(nodes.count("orders").await, 31);
        nodes.commit("orders", 1, ("", -1)).await;
    });
}

#[test]
fn only_partitions_without_a_majority_are_recovered_and_a_partial_copy_keeps_its_records() {
    each(3, |nodes| async move {
        nodes.let_join(3).await;
        nodes.let_join(4).await;
        for (topic, on) in [("safe", &[1, 2, 4][..]), ("met", &[4, 5, 3]), ("half", &[5])] {
            nodes.create_filled(topic, -1, 40).await;
            nodes.run_operation(nodes.reassignment_of(topic, on).await).await;
        }
        nodes.throttle(2, Some("1000")).await;
        nodes.admin_operation(nodes.reassignment_of("half", &[2]).await).await.unwrap();
        nodes.backend.sleep(ms(3_000)).await;
        nodes.produce("half", 0, "newest").await;
        nodes.backend.sleep(ms(500)).await;
        (3..5).for_each(|node| nodes.lose_power(node));
        nodes.throttle(2, None).await;
        nodes.backend.sleep(ms(15_000)).await;
        assert!(
            nodes
                .admin_operation(AdminOperation::Look)
                .await
                .unwrap()
                .obstacles
                .iter()
                .any(|(_, why)| why.contains("cluster recover"))
        );
        let cut = async {
            nodes.backend.sleep(ms(nodes.backend.entropy() % 2_200)).await;
            nodes.cut_off(2);
            nodes.backend.sleep(ms(500)).await;
            nodes.cluster.heal_links();
        };
        let losses = join2(nodes.recover(&[4, 5], true), cut).await.0.unwrap();
        assert_eq!(summary(&losses), [("half", Some(2), 41), ("met", Some(3), 40)]);
        nodes.run_operation(AdminOperation::Look).await;
        for topic in ["safe", "met"] {
            assert_eq!((nodes.replica_nodes(topic).await, nodes.count(topic).await), (vec![1, 2, 3], 40));
        }
        let missing: u64 = losses.iter().map(|loss| loss.records_missing).sum();
        assert!(missing > 0);
        assert!((41 - missing..41).contains(&(nodes.count("half").await as u64)));
    });
}

#[test]
fn records_that_only_an_older_replica_has_are_not_discarded() {
    each(2, |nodes| async move {
        nodes.kill(1);
        nodes.start_with(1, |config| config.limits.catch_up_bytes_per_second = 30_000);
        nodes.let_join(3).await;
        nodes.let_join(4).await;
        nodes.create_filled("orders", -1, 40).await;
        nodes.run_operation(nodes.reassignment_of("orders", &[4, 5, 3]).await).await;
        nodes.admin_operation(nodes.reassignment_of("orders", &[4, 5, 2]).await).await.unwrap();
        nodes.backend.sleep(ms(2_000)).await;
        nodes.cut_off(2);
        nodes.produce("orders", 0, "newest").await;
        nodes.backend.sleep(ms(200)).await;
        (3..5).for_each(|node| nodes.lose_power(node));
        nodes.cluster.heal_links();
        let losses = nodes.recover(&[4, 5], true).await.unwrap();
        assert_eq!((losses[0].keeper, losses[0].records_missing), (Some(NodeId(2)), 0));
        nodes.run_operation(AdminOperation::Look).await;
        assert_eq!(nodes.count("orders").await, 41);
    });
}

#[test]
fn an_only_replica_lost_during_its_reassignment_is_reported_and_recovered_on_request() {
    each(2, |nodes| async move {
        nodes.create_filled("scratch", 1, 40).await;
        nodes.run_operation(nodes.reassignment_of("scratch", &[1]).await).await;
        nodes.throttle(2, Some("1000")).await;
        nodes.admin_operation(nodes.reassignment_of("scratch", &[2]).await).await.unwrap();
        nodes.backend.sleep(ms(2_000)).await;
        nodes.kill(0);
        nodes.machine(0).replace_disk();
        nodes.start_accepting_loss(0);
        nodes.wait_ready().await;
        nodes.wait_blocked_by("cluster recover").await;
        let losses = nodes.recover(&[], true).await.unwrap();
        assert_eq!(summary(&losses), [("scratch", Some(2), 40)]);
        nodes.throttle(2, None).await;
        nodes.run_operation(AdminOperation::Look).await;
        nodes.produce("scratch", 0, "on").await;
        assert!(nodes.count("scratch").await as u64 >= 41 - losses[0].records_missing);
    });
}
