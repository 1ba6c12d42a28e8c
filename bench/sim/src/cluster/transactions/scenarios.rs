//! The scenarios with transactions, and the parameters of their topic.

use super::PARTITIONS;
use crate::cluster::fault::{FaultKind, Target};
use crate::cluster::plan::{ClusterPlan, ClusterScenario};
use crate::cluster::targeted::targeted;
use crate::cluster::topology::{self, Change};
use crate::cluster::{Feature, REPLICAS};
use crate::rng::Rng;
use std::time::Duration;

/// The parameters of the topic with transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionPlan {
    pub(in crate::cluster) segment_bytes: u64,
    pub(super) value_bytes_max: u64,
    pub(super) timeout_ms: u64,
    pub(super) has_backups: bool,
    /// Whether the producers use transactions. Otherwise they write single batches.
    pub(super) has_transactions: bool,
    pub(super) is_queue: bool,
    /// The queue has a job index, which must pass markers and aborted jobs.
    is_ordered: bool,
    pub(super) has_share_group: bool,
    pub(super) retention_bytes: Option<u64>,
    /// The local retention of a tiered topic.
    pub(in crate::cluster) local_retention: Option<(&'static str, u64)>,
    /// The `delete.retention.ms` of a compacted topic, after which its markers are removed.
    marker_retention_ms: Option<u64>,
    /// Transactions must wait for disks whatever it is.
    durability: &'static str,
}

impl TransactionPlan {
    pub(in crate::cluster) fn combine(&mut self, rng: &mut Rng, features: &[Feature]) {
        let has = |feature| features.contains(&feature);
        self.has_transactions = has(Feature::Transactions);
        self.has_backups = has(Feature::Backup);
        self.is_queue = has(Feature::Queues);
        self.has_share_group = has(Feature::ShareGroups);
        self.marker_retention_ms = (has(Feature::Compaction) && !self.is_queue).then(|| rng.below(2) * 1_000);
        self.segment_bytes = self.segment_bytes.min(64 << 10);
        self.value_bytes_max = self.value_bytes_max.min(20_000);
        // A bounded queue must hold the open transactions of all producers.
        let retention_bytes =
            if self.is_queue { 20_000 + 5 * self.value_bytes_max } else { self.segment_bytes };
        self.retention_bytes = has(Feature::Retention).then_some(retention_bytes);
        self.is_ordered = self.is_queue && rng.coin();
    }

    pub(in crate::cluster) fn make_tiered(&mut self, rng: &mut Rng) {
        self.is_queue = false;
        self.marker_retention_ms = None;
        self.retention_bytes = self.retention_bytes.map(|bytes| bytes * rng.between(1, 4));
        self.local_retention = Some(
            [("local.retention.bytes", 0), ("local.retention.ms", 0), ("local.retention.ms", 500)]
                [rng.index(3)],
        );
    }

    /// Whether a batch outside a transaction is acked before consumers can read it.
    pub(super) fn acks_from_memory(&self) -> bool {
        self.durability == "replicated-memory"
    }

    pub(super) fn is_ordered_queue(&self) -> bool {
        self.is_queue && self.is_ordered
    }

    /// Whether the log start offset moves.
    pub(super) fn deletes_records(&self) -> bool {
        self.is_queue || self.retention_bytes.is_some()
    }

    pub(super) fn topic_settings(&self) -> Vec<(&'static str, String)> {
        let policy = if self.retention_bytes.is_some() { "compact,delete" } else { "compact" };
        let queue = [
            ("queue", "true"),
            ("queue.lock.ms", "2000"),
            ("queue.retry.ms", "20"),
            ("queue.deliveries.max", "25"),
        ];
        let compaction = self.marker_retention_ms.map(|ms| {
            [
                ("cleanup.policy", policy.to_owned()),
                ("max.compaction.lag.ms", "700".to_owned()),
                ("delete.retention.ms", ms.to_string()),
            ]
        });
        compaction
            .into_iter()
            .flatten()
            .chain([("retention.ms", "-1".to_owned()), ("durability", self.durability.to_owned())])
            .chain(
                [("queue.order", "key".to_owned()), ("queue.schedule.enable", "true".to_owned())]
                    .into_iter()
                    .filter(|_| self.is_ordered_queue()),
            )
            .chain(queue.into_iter().filter(|_| self.is_queue).map(|(key, value)| (key, value.to_owned())))
            .chain(self.local_retention.into_iter().flat_map(|(key, value)| {
                [("remote.storage.enable", "true".to_owned()), (key, value.to_string())]
            }))
            .chain(self.retention_bytes.map(|bytes| ("retention.bytes", bytes.to_string())))
            .collect()
    }
}

pub(in crate::cluster) const SCENARIOS: [ClusterScenario; 5] = [
    targeted(
        "transactions",
        "Transactions over three partitions and a consumer group, under all faults.",
        &FaultKind::ALL,
        |rng, plan| {
            add_topic(rng, plan);
        },
    ),
    targeted(
        "transactions-coordinator",
        "The coordinator is deposed again and again, so markers are repeated and late.",
        &[
            FaultKind::Pause,
            FaultKind::CutFromPeers,
            FaultKind::DropInbound,
            FaultKind::DropOutbound,
            FaultKind::Cut,
            FaultKind::Reset,
            FaultKind::Stop,
            FaultKind::Power,
            FaultKind::Blackout,
            FaultKind::FullDisk,
        ],
        |rng, plan| {
            add_topic(rng, plan);
            plan.link_delay = Duration::from_millis(rng.below(3) * 4);
            for fault in plan.faults.iter_mut().filter(|_| rng.ratio(3, 4)) {
                (fault.target, fault.duration) =
                    (Target::Coordinator, fault.duration.max(Duration::from_millis(1_500)));
                fault.after += Duration::from_secs(1);
            }
        },
    ),
    targeted(
        "transactions-standalone",
        "A standalone node with transactions crashes, and its disk is slow or full.",
        &[
            FaultKind::KillAtChange,
            FaultKind::Power,
            FaultKind::PowerAtChange,
            FaultKind::Stop,
            FaultKind::SlowDisk,
            FaultKind::FullDisk,
        ],
        |rng, plan| {
            add_topic(rng, plan);
            plan.nodes = 1;
            plan.committers = 0;
            plan.replicas_min = 1;
            plan.faults.iter_mut().for_each(|fault| fault.target = Target::Node(0));
        },
    ),
    targeted(
        "transactions-backup",
        "Incremental backups are taken among transactions, and restored.",
        &[FaultKind::Kill, FaultKind::Stop, FaultKind::CutFromPeers, FaultKind::SlowLink],
        |rng, plan| {
            add_topic(rng, plan).has_backups = true;
            plan.faults.truncate(4);
            plan.faults[0].after += Duration::from_secs(3);
        },
    ),
    targeted(
        "transactions-reassignment",
        "Partitions with open transactions are reassigned, and nodes are replaced.",
        &topology::KINDS,
        |rng, plan| {
            let last = [Change::Move, Change::Die, Change::Remove][rng.index(3)];
            topology::plan_changes(rng, plan, REPLICAS, vec![Change::Join, Change::Move, last]);
            plan.faults.truncate(4);
            add_topic(rng, plan);
            // The changes draw their partition from this number.
            plan.partitions = PARTITIONS;
        },
    ),
];

/// Adds the topic, and removes most of the other workload. The committer stays, since it finds the
/// coordinator.
pub(in crate::cluster) fn add_topic<'p>(rng: &mut Rng, plan: &'p mut ClusterPlan) -> &'p mut TransactionPlan {
    plan.partitions = 1;
    plan.producers = 0;
    plan.members = 0;
    plan.workers = 0;
    (plan.has_operator, plan.is_new, plan.cores) = (false, false, plan.cores.min(2));
    for fault in &mut plan.faults {
        fault.after += Duration::from_millis(rng.between(200, 900));
        if fault.target == Target::Leader {
            fault.target = Target::Node(rng.index(plan.nodes));
        }
    }
    plan.transactions.insert(TransactionPlan {
        segment_bytes: [16 << 10, 64 << 10, 1 << 20][rng.index(3)],
        value_bytes_max: [200, 4_000, 70_000][rng.index(3)],
        timeout_ms: [700, 2_000, 6_000][rng.index(3)],
        has_backups: false,
        has_transactions: true,
        is_queue: false,
        is_ordered: false,
        has_share_group: false,
        retention_bytes: None,
        local_retention: None,
        marker_retention_ms: [None, None, Some(0), Some(1_000)][rng.index(4)],
        durability: ["quorum-durable", "replicated-memory"][rng.index(2)],
    })
}
