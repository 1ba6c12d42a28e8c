//! Scenarios that target failures known from other replicated logs. Each forces the conditions for its
//! failure in every seed; the rest of the plan is random.

use super::NODES;
use super::fault::{ClusterFault, FaultKind, Target};
use super::plan::{ClusterPlan, ClusterScenario, Slowness};
use crate::rng::Rng;
use std::time::Duration;

/// A fault this long shows whether the other nodes keep serving.
const LONG: Duration = Duration::from_secs(10);

/// Overrides parts of a randomly drawn plan.
pub(super) type AdjustPlan = fn(&mut Rng, &mut ClusterPlan);

pub(super) const fn targeted(
    name: &'static str,
    about: &'static str,
    kinds: &'static [FaultKind],
    targeted: AdjustPlan,
) -> ClusterScenario {
    ClusterScenario { name, about, kinds, adjust: Some(targeted) }
}

/// All targeted scenarios.
pub(super) const TARGETED: [ClusterScenario; 23] = [
    targeted(
        "deposed",
        "A partitioned leader keeps accepting batches, which are truncated later; it may become leader \
         again.",
        &[
            FaultKind::DropOutbound,
            FaultKind::DropInbound,
            FaultKind::CutFromPeers,
            FaultKind::Isolate,
            FaultKind::Stop,
        ],
        |rng, plan| {
            plan.partitions = 1;
            plan.producers = 2;
            plan.cores = 1;
            plan.has_aggressive_clients = true;
            plan.has_operator = false;
            plan.members = 0;
            in_turn(rng, plan, Target::Leader);
        },
    ),
    targeted(
        "deposed-coordinator",
        "Like deposed, but the leader is the group coordinator.",
        &[FaultKind::DropOutbound, FaultKind::CutFromPeers, FaultKind::Pause, FaultKind::Stop],
        |rng, plan| {
            plan.committers = if rng.one_in(2) { 1 } else { 5 };
            (plan.partitions, plan.producers, plan.cores) = (1, 1, 1);
            plan.has_aggressive_clients = true;
            plan.has_operator = false;
            plan.members = 0;
            in_turn(rng, plan, Target::Coordinator);
        },
    ),
    targeted(
        "starved",
        "A deposed leader gets so little CPU that its timers run slow, and clients still read from it.",
        &[FaultKind::Starve],
        |rng, plan| {
            plan.partitions = 1;
            plan.producers = 2;
            plan.cores = 1;
            plan.replicas_min = 1;
            plan.has_aggressive_clients = true;
            plan.has_operator = false;
            plan.members = 0;
            plan.faults.truncate(1);
            target_leader(rng, plan, (4_000, 5_000));
        },
    ),
    targeted(
        "deaf-leader",
        "A leader's batches reach its followers but their acks are lost; its successor commits batches \
         that timed out.",
        &[FaultKind::DropInbound],
        |rng, plan| {
            plan.partitions = 1;
            plan.producers = 2;
            plan.cores = 1;
            plan.replicas_min = 1;
            plan.has_aggressive_clients = true;
            plan.has_operator = false;
            plan.members = 0;
            plan.faults.truncate(1);
            target_leader(rng, plan, (4_000, 5_000));
        },
    ),
    targeted(
        "far-apart",
        "Links between nodes have high latency, so a new leader is slow to learn what was committed.",
        &[FaultKind::Kill, FaultKind::Stop, FaultKind::Power, FaultKind::CutFromPeers],
        |rng, plan| {
            plan.link_delay = Duration::from_millis(rng.between(10, 60));
            plan.has_aggressive_clients = true;
            plan.has_slow_disks = rng.one_in(2);
            plan.cores = 1;
            plan.members = 3;
            plan.committers = 2;
            plan.has_operator = true;
            target_leader(rng, plan, (300, 2_500));
            plan.faults.truncate(3);
            if rng.one_in(2) {
                plan.sync_with_members = true;
                plan.faults.iter_mut().for_each(|fault| fault.target = Target::Coordinator);
            }
        },
    ),
    targeted(
        "just-elected",
        "A leader has just been elected when its voter's disk hangs, or its voter dies and the leader \
         is cut off.",
        &[FaultKind::Kill, FaultKind::HangingDisk, FaultKind::CutFromPeers],
        |rng, plan| {
            plan.partitions = 1;
            plan.producers = 2;
            plan.cores = 1;
            plan.replicas_min = 1;
            plan.has_aggressive_clients = rng.one_in(2);
            plan.has_operator = false;
            plan.link_delay = Duration::from_millis(rng.between(5, 40));
            let first = plan.faults[0].clone();
            let mut next = |kind, target, least, most| ClusterFault {
                after: Duration::ZERO,
                kind,
                target,
                duration: Duration::from_millis(rng.between(least, most)),
                ..first.clone()
            };
            let hangs = vec![
                next(FaultKind::Kill, Target::Leader, 2_500, 4_000),
                next(FaultKind::HangingDisk, Target::Voter, 1_200, 1_900),
            ];
            let dies = vec![
                next(FaultKind::Kill, Target::Leader, 50, 300),
                next(FaultKind::CutFromPeers, Target::Next, 1_500, 3_000),
                next(FaultKind::Kill, Target::Voter, 20, 50),
            ];
            plan.faults = if rng.one_in(2) { hangs } else { dies };
            plan.faults[0].after = first.after;
        },
    ),
    targeted(
        "quick-leaders",
        "Leaders change so quickly that nodes hold entries that no other node has.",
        &[FaultKind::KillAtChange, FaultKind::PowerAtChange, FaultKind::CutFromPeers],
        |rng, plan| {
            target_leader(rng, plan, (100, 1_800));
            plan.faults
                .iter_mut()
                .for_each(|fault| fault.after = fault.after.min(Duration::from_millis(700)));
        },
    ),
    targeted(
        "quiet-partition",
        "One partition is nearly idle while others fill the journal that it shares with them.",
        &[FaultKind::Cut, FaultKind::Kill, FaultKind::SlowDisk],
        |_, plan| {
            plan.is_heavy = true;
            plan.partitions = 3;
            plan.producers = 1;
            plan.cores = 1;
            plan.faults.truncate(3);
        },
    ),
    targeted(
        "old-metadata",
        "Nodes crash while topics are created and deleted, and restart with stale metadata.",
        &[FaultKind::KillAtChange, FaultKind::PowerAtChange, FaultKind::Power, FaultKind::Blackout],
        |rng, plan| {
            plan.has_operator = true;
            plan.sync_with_operator = true;
            // Slow down the metadata shard's journal, so that another shard can persist data of a topic that
            // the durable metadata lacks.
            plan.cores = 2;
            plan.partitions = 1;
            plan.producers = 1;
            plan.has_slow_disks = rng.ratio(3, 4);
            plan.slowness =
                Slowness { files: "/shard-00/journal/", per_million: 500_000, most: Duration::from_secs(1) };
            for fault in &mut plan.faults {
                fault.trigger.path =
                    if rng.one_in(2) { "/shard-01/journal/" } else { "/journal/" }.to_string();
                fault.trigger.changes = rng.skewed(1, 20);
                fault.trigger.polls = fault.trigger.polls.min(40);
            }
            if rng.one_in(2) {
                plan.sync_with_first_records = true;
                plan.has_slow_disks = true;
                plan.members = 0;
                plan.faults.truncate(2);
                for fault in &mut plan.faults {
                    fault.kind = FaultKind::Blackout;
                    fault.after = Duration::ZERO;
                }
            }
        },
    ),
    targeted(
        "away",
        "A node is offline under full load for longer than the others cache the entries that it misses.",
        &[FaultKind::Kill, FaultKind::Isolate, FaultKind::Power],
        |_, plan| {
            plan.is_heavy = true;
            plan.partitions = 2;
            plan.producers = 1;
            plan.faults.truncate(2);
            plan.faults[0].duration = LONG;
        },
    ),
    targeted(
        "new-beginning",
        "A node that was offline installs a snapshot; it crashes meanwhile, or becomes leader soon after.",
        &[FaultKind::Power, FaultKind::PowerAtChange, FaultKind::Stop],
        |rng, plan| {
            plan.is_heavy = true;
            plan.has_idle_producers = true;
            plan.has_operator = false;
            plan.partitions = 1;
            plan.producers = 2;
            plan.cores = 1;
            let node = Target::Node(rng.below(NODES as u64) as usize);
            let first = plan.faults[0].clone();
            let outage = Duration::from_millis(rng.between(1_500, 3_000));
            let next = |kind, target, after, duration| ClusterFault {
                kind,
                target,
                after,
                duration,
                ..first.clone()
            };
            let again = Duration::from_millis(rng.between(50, 600));
            let mut trigger = first.trigger.clone();
            (trigger.path, trigger.changes) = ("/journal/".to_string(), trigger.changes.min(40));
            plan.faults = vec![next(FaultKind::Power, node, first.after, outage)];
            if rng.one_in(3) {
                plan.has_slow_disks = true;
                let dies = next(FaultKind::PowerAtChange, node, outage + Duration::from_millis(60), again);
                return plan.faults.push(ClusterFault { trigger, ..dies });
            }
            // Once it has caught up, make it the leader soon.
            let soon = Duration::from_millis(rng.between(600, 1_600));
            plan.faults.push(next(FaultKind::Stop, Target::Leader, outage + soon, again));
            for _ in 0..2 {
                plan.faults.push(next(FaultKind::Stop, Target::Leader, again + soon / 4, again));
            }
        },
    ),
    targeted(
        "between-write-and-ack",
        "The leader dies between writing batches and acking them, five in flight.",
        &[FaultKind::KillAtChange, FaultKind::PowerAtChange],
        |rng, plan| {
            plan.producers = 2;
            target_leader(rng, plan, (50, 2_500));
            for fault in &mut plan.faults {
                fault.trigger.path = "/journal/".to_string();
                fault.trigger.polls = fault.trigger.polls.min(20);
            }
        },
    ),
    targeted(
        "too-few",
        "min.insync.replicas requires all replicas and one is offline: nothing may be acked meanwhile.",
        &[FaultKind::Kill, FaultKind::Power, FaultKind::Pause],
        |rng, plan| {
            plan.replicas_min = 3;
            plan.cores = 1;
            plan.faults.truncate(2);
            for fault in &mut plan.faults {
                fault.duration = Duration::from_millis(rng.between(4_000, 6_000));
            }
        },
    ),
    targeted(
        "one-slow-disk",
        "One disk hangs, is full or is slow; the other nodes must keep serving.",
        &[FaultKind::HangingDisk, FaultKind::FullDisk, FaultKind::SlowDisk],
        |_, plan| one_by_one(plan),
    ),
    targeted(
        "full-majority",
        "One disk is full, and meanwhile another fills up or its node stops.",
        &[FaultKind::FullDisk, FaultKind::Kill, FaultKind::Stop],
        |rng, plan| {
            let full = rng.below(NODES as u64) as usize;
            let mut second = plan.faults[0].clone();
            second.target = Target::Node((full + 1) % NODES);
            second.after = Duration::from_millis(rng.between(0, 2_000));
            second.duration = Duration::from_millis(rng.between(2_000, 5_000));
            plan.faults[0].kind = FaultKind::FullDisk;
            plan.faults[0].target = Target::Node(full);
            plan.faults[0].duration = Duration::from_millis(rng.between(4_000, 7_000));
            plan.faults.truncate(1);
            plan.faults.push(second);
        },
    ),
    targeted(
        "one-node",
        "One node is cut off, down or paused for a long time; the other nodes must keep serving.",
        &[
            FaultKind::Kill,
            FaultKind::Pause,
            FaultKind::Isolate,
            FaultKind::CutFromPeers,
            FaultKind::DropInbound,
            FaultKind::DropOutbound,
            FaultKind::Cut,
        ],
        |_, plan| one_by_one(plan),
    ),
    targeted(
        "at-the-end",
        "Readers wait at the end of partitions while leaders crash, stop and pause.",
        &[FaultKind::Kill, FaultKind::Stop, FaultKind::Pause],
        |rng, plan| target_leader(rng, plan, (50, 2_500)),
    ),
    targeted(
        "rot",
        "One disk suffers bit rot while it is read and written.",
        &[FaultKind::BitRot, FaultKind::Kill, FaultKind::Stop],
        |_, plan| plan.faults[0].kind = FaultKind::BitRot,
    ),
    targeted(
        "rotten-leader",
        "One disk suffers bit rot, and all its data is read repeatedly while its node is the leader.",
        &[FaultKind::BitRot, FaultKind::Stop],
        |_, plan| {
            plan.partitions = 3;
            plan.producers = 1;
            plan.cores = 1;
            plan.large = 100;
            plan.has_rereader = true;
            plan.has_operator = false;
            plan.faults.truncate(3);
            // Keep outages short, because the other replicas must serve the data meanwhile.
            plan.faults.iter_mut().for_each(|one| one.duration = one.duration.min(Duration::from_secs(1)));
            plan.faults[0].kind = FaultKind::BitRot;
            plan.faults[0].trigger.path = "/t/".to_string();
            // By then there is more data than the cache holds.
            plan.faults[0].after = Duration::from_secs(1);
            plan.faults[0].duration = Duration::from_secs(2);
        },
    ),
    targeted(
        "new-disk",
        "A node loses its disk and restarts with an empty one, while other nodes crash and are cut off.",
        &[FaultKind::NewDisk, FaultKind::Kill, FaultKind::CutFromPeers, FaultKind::Power],
        |_, plan| {
            plan.cores = plan.cores.min(2);
            plan.faults.truncate(4);
            // Lose only one disk: a second loss is survivable only after re-replication.
            plan.faults
                .iter_mut()
                .filter(|one| one.kind == FaultKind::NewDisk)
                .for_each(|one| one.kind = FaultKind::Kill);
            plan.faults[0].kind = FaultKind::NewDisk;
        },
    ),
    targeted(
        "five-nodes",
        "Two of five nodes are faulty at once.",
        &[
            FaultKind::Kill,
            FaultKind::Power,
            FaultKind::Isolate,
            FaultKind::CutFromPeers,
            FaultKind::Pause,
            FaultKind::Stop,
        ],
        |rng, plan| {
            plan.nodes = 5;
            plan.cores = 1;
            for fault in &mut plan.faults {
                if matches!(fault.target, Target::Node(_)) {
                    fault.target = Target::Node(rng.below(5) as usize);
                }
            }
        },
    ),
    targeted(
        "back-again",
        "A leader whose last batches were truncated is re-elected, and only then do the producers \
         retry them.",
        &[FaultKind::CutFromPeers],
        |rng, plan| {
            plan.partitions = 1;
            plan.cores = 1;
            plan.has_sticky_producers = true;
            plan.has_operator = false;
            plan.members = 0;
            plan.replicas_min = 1;
            plan.faults.truncate(1);
            target_leader(rng, plan, (2_000, 3_000));
        },
    ),
    targeted(
        "queue",
        "Workers accept, release, reject, renew, stall and disconnect while the queue's leader changes.",
        &[
            FaultKind::Kill,
            FaultKind::KillAtChange,
            FaultKind::Stop,
            FaultKind::Pause,
            FaultKind::Power,
            FaultKind::PowerAtChange,
            FaultKind::Blackout,
            FaultKind::CutFromPeers,
            FaultKind::DropOutbound,
            FaultKind::Isolate,
            FaultKind::SlowDisk,
            FaultKind::HangingDisk,
        ],
        |rng, plan| {
            (plan.partitions, plan.producers, plan.cores, plan.large) = (1, 1, plan.cores.min(2), 0);
            plan.has_operator = false;
            plan.members = 0;
            plan.workers = rng.between(2, 5) as u32;
            plan.link_delay = Duration::from_millis(rng.below(3) * rng.below(10));
            for fault in &mut plan.faults {
                fault.after += Duration::from_millis(rng.between(200, 1_500));
                fault.target =
                    if fault.target == Target::Leader { Target::QueueLeader } else { fault.target };
            }
        },
    ),
];

/// Alternately cuts off the leader and stops its successor, so that the first may be re-elected.
fn in_turn(rng: &mut Rng, plan: &mut ClusterPlan, target: Target) {
    plan.faults.truncate(2);
    let mut before = Duration::ZERO;
    for (turn, fault) in plan.faults.iter_mut().enumerate() {
        let (least, most) = if turn % 2 == 0 { (1_200, 3_000) } else { (100, 600) };
        fault.target = target;
        fault.duration = Duration::from_millis(rng.between(least, most));
        match turn % 2 {
            // Clients reach the leader but other nodes do not, so it never learns of its successor.
            0 if fault.kind == FaultKind::Stop || rng.one_in(2) => fault.kind = FaultKind::CutFromPeers,
            0 => {}
            _ => fault.kind = FaultKind::Stop,
        }
        fault.after = before + Duration::from_millis(rng.between(100, 900));
        before = fault.duration;
    }
}

/// Aims each fault at the current leader, for a duration between two bounds in milliseconds.
fn target_leader(rng: &mut Rng, plan: &mut ClusterPlan, (least, most): (u64, u64)) {
    for fault in &mut plan.faults {
        fault.target = Target::Leader;
        fault.duration = Duration::from_millis(rng.between(least, most));
    }
}

pub(super) fn one_by_one(plan: &mut ClusterPlan) {
    (plan.is_one_by_one, plan.cores) = (true, plan.cores.min(2));
    plan.faults.truncate(1);
    plan.faults.iter_mut().for_each(|fault| fault.duration = LONG);
}
