//! The end of a seed: the operator does what the status advises, until the cluster is healthy. A loss is accepted
//! where that is advised, and the advice must not name a record that the seed has left a copy of.

use super::{Operator, PARTITIONS, PLAIN, SECOND, TIERED, URL};
use crate::oracle::Invariant;
use flumen_engine::tiering::api::{Operation, PartitionResult, Task};
use flumen_io::IoBackend;
use flumen_model::NodeId;
use flumen_model::cluster::AdminOperation;
use flumen_wire::AdminOperationRequest;

const ROUNDS: usize = 20;

impl Operator {
    /// Returns whether the cluster has become healthy. It accepts no loss of a drive's records.
    pub(super) async fn follow_advice(&mut self) -> bool {
        self.log("the operator follows the advice".to_owned());
        self.site.backend.sleep(5 * SECOND).await;
        self.site.throttle(false).await.ok();
        self.site.restore_drives().await;
        // A lost marker beside a lost object needs the operator's consent.
        let operation = if self.damaged.is_empty() { Operation::Set } else { Operation::SetAcceptingLoss };
        let result = self.site.tiering(operation(URL.to_owned())).await;
        self.log(format!("tiering set: {result:?}"));
        let mut problems = Vec::new();
        for _ in 0..ROUNDS {
            self.site.backend.sleep(5 * SECOND).await;
            self.give_up_lost_objects().await;
            problems = self.site.problems().await;
            if problems.is_empty() {
                return true;
            }
            self.log(format!("the status says {problems:?}"));
            self.repair_corrupt_replicas(&problems).await;
            self.end_blocked_reassignments().await;
        }
        self.report(Invariant::RecoversAfterFaults, format!("the advice does not end {problems:?}"));
        false
    }

    /// `flumen tiering verify` names the lost records, and advises a trim.
    async fn give_up_lost_objects(&mut self) {
        let number = self.site.backend.entropy();
        let mut results = Vec::<PartitionResult>::new();
        for _ in 0..ROUNDS {
            let run = Operation::Run { number, task: Task::Verify(false), topics: Vec::new() };
            let response = self.site.tiering(run).await.unwrap_or_default();
            results = serde_json::from_value(response).unwrap_or_default();
            if results.iter().all(|one| one.done) {
                break;
            }
            self.site.backend.sleep(SECOND / 2).await;
        }
        for PartitionResult { partition, result, .. } in results {
            let Some(&(from, to)) = result.lost.last() else { continue };
            if !self.damaged.contains(&partition) {
                let what =
                    format!("the advice gives up {TIERED}/{partition} from {from} to {to}, which has a copy");
                self.report(Invariant::AckedRecordsPresent, what);
            }
            self.count("accepted losses of objects", 1);
            self.trim_before(TIERED, partition, to).await.ok();
        }
    }

    async fn repair_corrupt_replicas(&mut self, problems: &[String]) {
        for node in 0..self.site.machines.len() {
            let is_about_it = |text: &&String| text.starts_with(&format!("node {} has", node + 1));
            if !problems.iter().filter(is_about_it).any(|text| text.contains("corrupt replica")) {
                continue;
            }
            self.site.machines[node].cut_power();
            for partition in 0..PARTITIONS {
                let lost = self.site.repair(node, PLAIN, partition).await;
                self.log(format!("repair of {PLAIN}/{partition} on node {}: {lost:?}", node + 1));
                for (from, to) in lost.unwrap_or_default() {
                    if self.lost_files.get(&partition) != Some(&true) {
                        let what = format!(
                            "the advice gives up {PLAIN}/{partition} from {from} to {to}, which had a copy"
                        );
                        self.report(Invariant::AckedRecordsPresent, what);
                    }
                    self.count("accepted losses of files", 1);
                    self.acked.retain(|key, _| {
                        !((PLAIN, partition, from.0)..(PLAIN, partition, to.0)).contains(key)
                    });
                }
            }
            self.site.start(node);
        }
    }

    /// Ends the drain or the removal of a node whose replicas no other node can take.
    async fn end_blocked_reassignments(&self) {
        let Ok(reply) = self.site.call(&AdminOperationRequest { order: AdminOperation::Look }).await else {
            return;
        };
        for (NodeId(node), advice) in reply.progress.obstacles {
            self.log(format!("the controller says {advice}"));
            if advice.contains("no other node can take") {
                self.site
                    .call(&AdminOperationRequest { order: AdminOperation::Undrain(NodeId(node)) })
                    .await
                    .ok();
            }
        }
    }
}
