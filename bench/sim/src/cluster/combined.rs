//! The scenario in which a seed chooses any combination of features. They meet on the topic of
//! `transactions`. Queues and compaction also add their own topics, which have stricter checks.

use super::fault::{ClusterFault, FaultKind, Target};
use super::plan::{ClusterPlan, ClusterScenario, OUTAGE_MAX, draw_fault};
use super::targeted::targeted;
use super::topology::{self, Change};
use super::{compaction, transactions};
use crate::rng::Rng;
use std::time::Duration;

/// A feature that half of the seeds use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    /// The producers use transactions. Otherwise they write single batches.
    Transactions,
    /// The topic is a queue, whose workers copy each job to an output topic.
    Queues,
    /// A share group reads the topic without owning it.
    ShareGroups,
    /// The topic is compacted, unless it is a queue.
    Compaction,
    /// The topic has a small `retention.bytes`, which bounds a queue.
    Retention,
    /// Backups are taken, interrupted and restored.
    Backup,
    /// Partitions are reassigned, and nodes join and leave.
    Reassignment,
    /// Bits flip in the segments of one node.
    Corruption,
}

const FEATURES: [Feature; 8] = [
    Feature::Transactions,
    Feature::Queues,
    Feature::ShareGroups,
    Feature::Compaction,
    Feature::Retention,
    Feature::Backup,
    Feature::Reassignment,
    Feature::Corruption,
];

pub(super) const SCENARIO: ClusterScenario = targeted(
    "combined",
    "Any combination of transactions, queues, share groups, compaction, retention, backup, reassignment and \
     corruption.",
    &topology::KINDS,
    combine,
);

pub(super) fn combine(rng: &mut Rng, plan: &mut ClusterPlan) {
    let features: Vec<Feature> = FEATURES.into_iter().filter(|_| rng.coin()).collect();
    let has = |feature| features.contains(&feature);
    if has(Feature::Reassignment) {
        let last = [Change::Move, Change::Die, Change::Remove][rng.index(3)];
        // A dead replica and a corrupt one leave no majority, which needs `flumen cluster recover`.
        let last = if last == Change::Die && has(Feature::Corruption) { Change::Remove } else { last };
        topology::plan_changes(rng, plan, plan.replicas, vec![Change::Join, Change::Move, last]);
    }
    plan.faults.truncate(4);
    plan.faults[0].after += Duration::from_secs(2);
    if has(Feature::Compaction) {
        // The faults keep their targets.
        let faults = std::mem::take(&mut plan.faults);
        compaction::add_topic(rng, plan);
        plan.faults = faults;
    }
    transactions::add_topic(rng, plan).combine(rng, &features);
    (plan.committers, plan.replicas_min) = (1, 1);
    plan.workers = if has(Feature::Queues) && rng.coin() { 2 } else { 0 };
    if has(Feature::Corruption) {
        let mut fault = draw_fault(rng, &[FaultKind::BitRot], OUTAGE_MAX);
        fault.trigger.path = "/t/".to_owned();
        let position = 1 + rng.index(plan.faults.len());
        plan.faults.insert(position, ClusterFault { target: Target::Node(plan.bit_rot_node), ..fault });
    }
    plan.features = features;
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn the_seeds_reach_every_combination() {
        let drawn: BTreeSet<_> =
            (0..4_000).map(|seed| ClusterPlan::of(seed, &SCENARIO, OUTAGE_MAX).features).collect();
        assert_eq!(drawn.len(), 1 << FEATURES.len());
    }
}
