//! The scenarios with memory acks and conditional appends.

use super::Writers;
use crate::cluster::REPLICAS;
use crate::cluster::fault::{ClusterFault, FaultKind, Target};
use crate::cluster::plan::{ClusterPlan, ClusterScenario, Slowness};
use crate::cluster::targeted::targeted;
use crate::cluster::topology::{self, Change};
use crate::rng::Rng;
use std::time::Duration;

const OUTAGES: [FaultKind; 10] = [
    FaultKind::KillAtChange,
    FaultKind::Power,
    FaultKind::Blackout,
    FaultKind::Stop,
    FaultKind::Pause,
    FaultKind::CutFromPeers,
    FaultKind::DropInbound,
    FaultKind::DropOutbound,
    FaultKind::Isolate,
    FaultKind::FullDisk,
];

pub(in crate::cluster) const SCENARIOS: [ClusterScenario; 5] = [
    targeted(
        "memory-acks",
        "Memory acks under all faults, of which only one node's are crashes.",
        &FaultKind::ALL,
        |rng, plan| {
            add_topic(rng, plan, Writers::Plain);
            crash_one_node(rng, plan);
        },
    ),
    targeted(
        "memory-acks-crash",
        "A node loses power before its disk has acked records, and then votes with a node that was cut off.",
        &[FaultKind::HangingDisk, FaultKind::CutFromPeers, FaultKind::Power],
        |rng, plan| {
            add_topic(rng, plan, Writers::Plain);
            let crashed = rng.index(REPLICAS);
            let step = 1 + rng.index(2);
            let first = plan.faults[0].clone();
            let fault = |kind, distance: usize, after, duration| ClusterFault {
                kind,
                target: Target::Node((crashed + distance * step) % REPLICAS),
                after: Duration::from_millis(after),
                duration: Duration::from_millis(duration),
                ..first.clone()
            };
            plan.faults = vec![
                fault(FaultKind::HangingDisk, 0, 1_500, 400),
                fault(FaultKind::CutFromPeers, 1, rng.below(100), 200),
                fault(FaultKind::Power, 0, rng.between(100, 199), 150),
                fault(FaultKind::CutFromPeers, 2, 101, 5_000),
            ];
            // The node that was cut off must stay behind until the one that has all records is cut off in its
            // place.
            plan.faults[1].duration = plan.faults[2].after + Duration::from_millis(100);
        },
    ),
    targeted(
        "memory-acks-reassignment",
        "Memory acks while the partition is reassigned and one node crashes.",
        &topology::KINDS,
        |rng, plan| {
            topology::plan_changes(rng, plan, REPLICAS, vec![Change::Join, Change::Move, Change::Move]);
            plan.faults.truncate(4);
            add_topic(rng, plan, Writers::Plain);
            crash_one_node(rng, plan);
        },
    ),
    targeted(
        "conditional",
        "Two writers race with expected offsets, while leaders are deposed and all nodes lose power.",
        &OUTAGES,
        |rng, plan| add_topic(rng, plan, Writers::Conditional),
    ),
    targeted(
        "conditional-standalone",
        "The same on one node with durability=quorum-memory.",
        &[FaultKind::KillAtChange, FaultKind::Power, FaultKind::PowerAtChange, FaultKind::FullDisk],
        |rng, plan| {
            plan.nodes = 1;
            add_topic(rng, plan, Writers::Conditional);
        },
    ),
];

/// Adds the topic, and removes the other workload. Slow journals keep records in memory for long.
fn add_topic(rng: &mut Rng, plan: &mut ClusterPlan, writers: Writers) {
    plan.partitions = 1;
    plan.producers = 0;
    plan.members = 0;
    plan.workers = 0;
    plan.committers = 0;
    (plan.has_operator, plan.is_new, plan.cores, plan.replicas_min) = (false, false, plan.cores.min(2), 1);
    plan.slowness = Slowness { files: "/journal/", per_million: 700_000, most: Duration::from_millis(40) };
    plan.sequenced = Some(writers);
    plan.has_slow_disks = rng.ratio(3, 4);
    for fault in &mut plan.faults {
        fault.after += Duration::from_millis(rng.between(200, 900));
        fault.target = Target::Node(rng.index(plan.nodes));
    }
}

fn crash_one_node(rng: &mut Rng, plan: &mut ClusterPlan) {
    use FaultKind::{FullDisk, Kill, KillAtChange, Power, PowerAtChange};
    let crashed = Target::Node(rng.index(REPLICAS));
    plan.faults
        .iter_mut()
        .filter(|fault| fault.kind == FaultKind::Blackout)
        .for_each(|fault| fault.kind = Power);
    for fault in plan
        .faults
        .iter_mut()
        .filter(|fault| matches!(fault.kind, Kill | KillAtChange | Power | PowerAtChange | FullDisk))
    {
        fault.target = crashed;
    }
}
