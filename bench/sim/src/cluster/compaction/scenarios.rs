//! The scenarios with a compacted topic, and the parameters of that topic and its workload.

use crate::cluster::fault::{ClusterFault, FaultKind, Target};
use crate::cluster::plan::{ClusterPlan, ClusterScenario};
use crate::cluster::targeted::targeted;
use crate::cluster::topology::{self, Change};
use crate::cluster::{NODES, REPLICAS};
use crate::oracle::compaction::Retention;
use crate::rng::Rng;
use flumen_model::node::limits::Limits;
use std::time::Duration;

/// A `delete.retention.ms` that no seed reaches.
const DAY: Duration = Duration::from_secs(24 * 3600);
/// The error of the cluster time when all clocks are right.
const CLOCK_ERROR: Duration = Duration::from_millis(50);
/// The approximate size of a key in the key map.
const MAP_BYTES_PER_KEY: u64 = 32;

/// When the topic's `cleanup.policy` includes `compact`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Policy {
    /// Always. Its retention settings would delete everything, if they applied.
    Compact,
    /// Always, together with `delete`, and a client deletes the oldest records.
    CompactAndDelete,
    /// Once the topic has records, some of them without a key.
    EnabledLater,
    /// It is switched off and on.
    Alternating,
}

/// The parameters of the compacted topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactionPlan {
    pub(super) policy: Policy,
    /// The number of keys in use at a time.
    pub(super) keys: u64,
    /// The maximum size of most values.
    pub(super) value_bytes: u64,
    pub(super) dirty_ratio: &'static str,
    pub(super) segment_ms: u64,
    pub(super) max_lag_ms: Option<u64>,
    pub(super) retention: Retention,
    /// Wall clocks may be wrong by up to an hour on a majority of the nodes.
    has_wrong_clocks: bool,
    segment_bytes: u64,
    map_bytes: u64,
    catch_up_bytes_per_second: u64,
    /// The minimum duration of the workload.
    pub(super) duration: Duration,
    pub(super) has_backups: bool,
    /// Instead of a steady workload, the node crashes at each step of a pass in turn.
    pub(super) crashes_at_each_step: bool,
}

impl CompactionPlan {
    fn drawn(rng: &mut Rng) -> CompactionPlan {
        let keys = pick(rng, &[6, 40, 200]);
        let min_lag = pick(rng, &[0, 0, 0, 700]);
        let tombstones = pick(rng, &[0, 100, 500, 1_500, DAY.as_millis() as u64]);
        let policies = [Policy::Compact, Policy::CompactAndDelete, Policy::EnabledLater, Policy::Alternating];
        CompactionPlan {
            policy: pick(rng, &policies),
            keys,
            value_bytes: pick(rng, &[40, 400, 2_000]),
            dirty_ratio: pick(rng, &["0", "0.1", "0.5"]),
            segment_ms: pick(rng, &[200, 1_000, 3_600_000]),
            max_lag_ms: rng.ratio(2, 3).then(|| min_lag + pick(rng, &[300, 1_200])),
            retention: Retention {
                min_lag: Duration::from_millis(min_lag),
                tombstones: Duration::from_millis(tombstones),
            },
            has_wrong_clocks: false,
            segment_bytes: pick(rng, &[8 << 10, 32 << 10, 256 << 10]),
            map_bytes: MAP_BYTES_PER_KEY * pick(rng, &[(keys / 4).max(4), keys, 10_000]),
            catch_up_bytes_per_second: pick(rng, &[400 << 10, 64 << 20]),
            duration: Duration::from_secs(6),
            has_backups: false,
            crashes_at_each_step: false,
        }
    }

    /// The limits of the nodes.
    pub(in crate::cluster) fn limits(&self, limits: Limits) -> Limits {
        Limits {
            segment_bytes: self.segment_bytes,
            compaction_map_bytes: self.map_bytes as usize,
            catch_up_bytes_per_second: self.catch_up_bytes_per_second,
            ..limits
        }
    }

    /// Whether no tombstone expires within the seed.
    pub(super) fn keeps_tombstones(&self) -> bool {
        self.retention.tombstones >= DAY
    }

    /// The topic's retention, less the error of the clocks.
    pub(super) fn guaranteed_retention(&self) -> Retention {
        let error = if self.has_wrong_clocks { DAY / 12 } else { CLOCK_ERROR };
        Retention {
            min_lag: self.retention.min_lag.saturating_sub(error),
            tombstones: self.retention.tombstones.saturating_sub(error),
        }
    }

    /// Makes passes frequent, and tombstones expire quickly.
    fn expire_quickly(&mut self, rng: &mut Rng) {
        let tombstones = Duration::from_millis(pick(rng, &[0, 100, 500]));
        self.retention = Retention { min_lag: Duration::ZERO, tombstones };
        self.max_lag_ms = Some(pick(rng, &[200, 700]));
    }

    /// Makes the live records of the partition larger than a backfill chunk.
    fn enlarge(&mut self) {
        self.keys = 200;
        self.value_bytes = 8_000;
        self.map_bytes = self.map_bytes.max(50 * MAP_BYTES_PER_KEY);
        self.segment_bytes = self.segment_bytes.max(32 << 10);
    }
}

/// The scenarios with a compacted topic.
pub(in crate::cluster) const SCENARIOS: [ClusterScenario; 8] = [
    targeted("compaction-calm", "A compacted topic under random load, without faults.", &[], |rng, plan| {
        add_topic(rng, plan);
    }),
    targeted(
        "compaction-standalone",
        "A standalone node compacts while it crashes and its disk is slow, full or failing.",
        &[
            FaultKind::KillInPass,
            FaultKind::PowerInPass,
            FaultKind::PowerInPass,
            FaultKind::PowerAtChange,
            FaultKind::Stop,
            FaultKind::SlowDisk,
            FaultKind::FullDisk,
            FaultKind::DiskErrors,
        ],
        |rng, plan| {
            add_topic(rng, plan);
            standalone(plan);
        },
    ),
    targeted(
        "compaction-steps",
        "A standalone node crashes at each step of a pass in turn.",
        &[],
        |rng, plan| {
            let topic = add_topic(rng, plan);
            topic.expire_quickly(rng);
            topic.policy = Policy::Compact;
            topic.crashes_at_each_step = true;
            (topic.keys, topic.value_bytes, topic.map_bytes) = (12, 4_000, topic.map_bytes.max(256));
            topic.max_lag_ms = Some(200);
            topic.retention.tombstones = Duration::from_millis(100);
            topic.segment_bytes = topic.segment_bytes.min(32 << 10);
            topic.segment_ms = 3_600_000;
            plan.producers = 0;
            plan.cores = 1;
            standalone(plan);
        },
    ),
    targeted(
        "compaction",
        "Three replicas compact under all faults, and crash inside passes.",
        &[
            FaultKind::KillInPass,
            FaultKind::PowerInPass,
            FaultKind::PowerInPass,
            FaultKind::Kill,
            FaultKind::Stop,
            FaultKind::Pause,
            FaultKind::PowerAtChange,
            FaultKind::Blackout,
            FaultKind::Isolate,
            FaultKind::CutFromPeers,
            FaultKind::DropInbound,
            FaultKind::DropOutbound,
            FaultKind::SlowLink,
            FaultKind::SlowDisk,
            FaultKind::HangingDisk,
            FaultKind::FullDisk,
            FaultKind::WallClock,
            FaultKind::Jitter,
        ],
        |rng, plan| {
            let has_wrong_clocks = plan.faults.iter().any(|fault| fault.kind == FaultKind::WallClock);
            let topic = add_topic(rng, plan);
            if has_wrong_clocks {
                topic.has_wrong_clocks = true;
                topic.retention.tombstones = DAY;
            }
        },
    ),
    targeted(
        "compaction-offline",
        "A replica is offline for longer than tombstones are kept. It backfills during passes, then leads.",
        &[FaultKind::Power, FaultKind::Isolate, FaultKind::PowerInPass, FaultKind::Stop],
        offline,
    ),
    targeted(
        "compaction-corruption",
        "Segments of one replica are corrupted while all replicas compact.",
        &[FaultKind::CorruptSegment, FaultKind::CorruptSegment, FaultKind::Stop, FaultKind::KillInPass],
        |rng, plan| {
            let topic = add_topic(rng, plan);
            topic.expire_quickly(rng);
            if rng.coin() {
                topic.enlarge();
            }
            plan.faults[0].kind = FaultKind::CorruptSegment;
            plan.faults[0].after = Duration::from_secs(2);
        },
    ),
    targeted(
        "compaction-backup",
        "Incremental backups are further apart than tombstones are kept, overlap passes, and lose power.",
        &[FaultKind::Kill, FaultKind::Stop, FaultKind::CutFromPeers, FaultKind::PowerInPass],
        |rng, plan| {
            let topic = add_topic(rng, plan);
            topic.expire_quickly(rng);
            if rng.coin() {
                topic.enlarge();
            }
            topic.has_backups = true;
            topic.duration = Duration::from_secs(10);
            plan.faults.truncate(3);
        },
    ),
    targeted(
        "compaction-reassignment",
        "A compacted partition is reassigned, and nodes are replaced, while all replicas compact.",
        &topology::KINDS,
        |rng, plan| {
            let last = pick(rng, &[Change::Move, Change::Die, Change::Remove]);
            topology::plan_changes(rng, plan, REPLICAS, vec![Change::Join, Change::Move, last]);
            plan.faults.truncate(4);
            let topic = add_topic(rng, plan);
            topic.expire_quickly(rng);
            topic.max_lag_ms = Some(700);
        },
    ),
];

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.index(choices.len())]
}

/// Adds the compacted topic, reduces the rest of the workload, and aims the faults at the topic's leader.
pub(in crate::cluster) fn add_topic<'p>(rng: &mut Rng, plan: &'p mut ClusterPlan) -> &'p mut CompactionPlan {
    (plan.partitions, plan.producers, plan.large, plan.cores) = (1, 1, 0, plan.cores.min(2));
    plan.members = 0;
    plan.committers = 0;
    plan.workers = 0;
    plan.replicas_min = 1;
    plan.has_operator = false;
    plan.is_new = false;
    for fault in &mut plan.faults {
        fault.after += Duration::from_millis(rng.between(200, 1_200));
        if matches!(fault.target, Target::Leader | Target::Coordinator) {
            fault.target = Target::CompactedLeader;
        }
    }
    plan.compaction.insert(CompactionPlan::drawn(rng))
}

fn standalone(plan: &mut ClusterPlan) {
    plan.nodes = 1;
    for fault in &mut plan.faults {
        (fault.target, fault.duration) = (Target::Node(0), fault.duration.min(Duration::from_millis(800)));
    }
}

fn offline(rng: &mut Rng, plan: &mut ClusterPlan) {
    let topic = add_topic(rng, plan);
    topic.expire_quickly(rng);
    if rng.coin() {
        topic.enlarge();
    }
    let first = plan.faults[0].clone();
    let node = Target::Node(rng.index(NODES));
    let fault = |kind, target, after_ms, duration_ms| ClusterFault {
        kind,
        target,
        after: Duration::from_millis(after_ms),
        duration: Duration::from_millis(duration_ms),
        ..first.clone()
    };
    let outage_ms = rng.between(3_000, 5_000);
    let outage = pick(rng, &[FaultKind::Power, FaultKind::Isolate]);
    plan.faults = vec![fault(outage, node, rng.between(1_500, 3_000), outage_ms)];
    // It crashes during its backfill, or its source stops.
    let (kind, target) =
        pick(rng, &[(FaultKind::PowerInPass, node), (FaultKind::Stop, Target::CompactedLeader)]);
    plan.faults.push(fault(kind, target, outage_ms + rng.between(100, 600), rng.between(50, 1_500)));
    for _ in 0..2 {
        plan.faults.push(fault(FaultKind::Stop, Target::CompactedLeader, rng.between(800, 2_000), 300));
    }
}
