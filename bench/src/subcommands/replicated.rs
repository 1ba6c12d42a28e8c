//! `bench replicated`: produce latency on three nodes, compared with the replicated baseline. Also measures
//! it with a slow follower and during catch-up, reassignment and backup, and measures failover time.

use super::baseline::baselines;
use super::node::{SINGLE, TURN};
use crate::args::Common;
use crate::baseline::replicated::Replicated;
use crate::cluster::{Failover, Members, Setup, ThreeNodes};
use crate::limit::{Base, Limit};
use crate::measure::Part;
use crate::measure::figures::Figure;
use crate::plan::{Environment, Plan};
use crate::subject::Load;
use crate::subject::parts::{LoadMode, NodeUnderTest};
use flumen_model::error::{Code, Error, Result};
use flumen_model::node::limits::Limits;
use std::sync::Arc;
use std::time::Duration;

/// The delay added to each durable write of the slow follower.
const LATE: Duration = Duration::from_millis(20);
/// A producer at full speed, whose batches bypass the journal.
const FULL: Load = Load { records: 1024, in_flight: 16, ..TURN };
/// The load that a paused follower misses. Retention must keep it until the follower has fetched it.
const MISSED: Load = Load { topic: "bench-missed", keep_bytes: Some(1 << 30), ..FULL };
/// The load whose topic is reassigned.
const MOVED: Load = Load { topic: "bench-moved", keep_bytes: None, ..FULL };
/// The failover time targets in microseconds, for p50 and p99.
const FAILOVER_US_MAX: [f64; 2] = [1_300_000.0, 2_000_000.0];

/// The plan of `bench replicated`.
pub fn plan(environment: &Environment, common: &Common, members: &Arc<dyn Members>) -> Result<Plan> {
    if common.server.is_some() || !environment.other_backends.is_empty() {
        let text = "bench replicated starts its own nodes on one backend; omit --server and pass at most one \
             --io-backend";
        return Err(Error::new(Code::InvalidSetting, text));
    }
    let testbed = &environment.testbed;
    let start = |name: &str, setup| {
        let cluster = ThreeNodes::start(&testbed.path().join(name), members, testbed.pins, setup)?;
        let subject =
            NodeUnderTest { testbed: testbed.clone(), node: cluster.clone(), suffix: String::new() };
        subject.wrap_journal(&TURN, 1.0)?;
        Ok((cluster, subject))
    };
    let mut parts = baselines(environment);
    let baseline = Replicated::new(testbed)?;
    // Shows how much a catch-up slows any process that shares the disk and CPUs.
    let bystander = Box::new(baseline.with_name("baseline_filled"));
    parts.push(Box::new(baseline));
    let (cluster, subject) = start("direct", Setup::Plain)?;
    parts.push(subject.produce("replicated", SINGLE, LoadMode::Window));
    parts.push(cluster.clone().during_catch_up(bystander, SINGLE, MISSED));
    parts.push(cluster.during_catch_up(
        subject.produce("one_filled", SINGLE, LoadMode::Window),
        SINGLE,
        MISSED,
    ));
    if common.wants(&["all_well", "one_slow"]) {
        let (cluster, subject) = start("slowed", Setup::WithProxies)?;
        parts.push(subject.produce("all_well", SINGLE, LoadMode::Window));
        let part = subject.produce("one_slow", SINGLE, LoadMode::Window);
        parts.push(cluster.with_slow_follower(part, SINGLE, LATE));
    }
    if common.wants(&["still", "moving", "full", "full_moving", "moved", "backed_up"]) {
        let (cluster, subject) = start("four", Setup::WithFourth)?;
        cluster.preload(&MOVED, common.seconds)?;
        parts.extend(background_work_parts(&cluster, &subject));
    }
    parts.push(Box::new(Failover::new(testbed, members)));
    Ok(Plan {
        bench: "replicated",
        durability: "quorum-durable: on two disks of three".to_owned(),
        parts,
        result: "replicated".to_owned(),
        baseline: "baseline".to_owned(),
        backend_baseline: "backend_baseline".to_owned(),
        limits: limits(),
    })
}

/// Produce workloads on four nodes: undisturbed, during a reassignment, and during a backup.
fn background_work_parts(cluster: &Arc<ThreeNodes>, subject: &NodeUnderTest) -> [Box<dyn Part>; 6] {
    let produce = |name, load| subject.produce(name, load, LoadMode::Window);
    let reassigning = |name, load, counts_moved| {
        cluster.clone().during_reassignment(produce(name, load), MOVED, counts_moved)
    };
    [
        produce("still", SINGLE),
        reassigning("moving", SINGLE, false),
        produce("full", FULL),
        reassigning("full_moving", FULL, false),
        reassigning("moved", FULL, true),
        cluster.clone().during_backup(produce("backed_up", SINGLE), subject.testbed.path().join("backup")),
    ]
}

fn limits() -> Vec<Limit> {
    let [p50_max, p99_max] = FAILOVER_US_MAX;
    vec![
        Limit::at_most("replicated", Figure::P50, 1.5, "replicated_baseline"),
        Limit::at_most("replicated", Figure::P99, 2.0, "replicated_baseline"),
        Limit::at_most("one_filled", Figure::P99, 3.0, "replicated"),
        Limit::at_most("one_slow", Figure::P99, 1.3, "all_well"),
        Limit::at_most("moving", Figure::P99, 3.0, "still"),
        Limit::at_most("backed_up", Figure::P99, 3.0, "still"),
        Limit::at_most("full_moving", Figure::P99, 3.0, "full"),
        Limit::at_least(
            "moved",
            Figure::Bytes,
            Limits::production().catch_up_bytes_per_second as f64 / 2.0,
            vec![Base::One],
        ),
        Limit::most("leader_killed", Figure::P50, p50_max),
        Limit::most("leader_killed", Figure::P99, p99_max),
    ]
}
