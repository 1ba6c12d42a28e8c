//! `bench replicated`: what a durable ack of three nodes costs, held against a bare leader with two bare followers; the same
//! with one slow follower, with one that is filled, and beside a move; and how long a dead leader's partitions take no records.

use super::baseline::baselines;
use super::node::{SINGLE, TURN};
use crate::args::Common;
use crate::baseline::replicated::Replicated;
use crate::cluster::{Failover, Members, Setup, Trio};
use crate::limit::{Base, Limit};
use crate::measure::figures::Figure;
use crate::plan::{Ground, Plan};
use crate::subject::Load;
use crate::subject::parts::{Press, Scene};
use flumen_model::error::{Code, Error, Result};
use flumen_model::node::limits::Limits;
use std::sync::Arc;
use std::time::Duration;

/// What each durable write of the slow follower takes longer.
const LATE: Duration = Duration::from_millis(20);
/// A producer at full speed, whose batches are written once.
const FULL: Load = Load { records: 1024, in_flight: 16, ..TURN };
/// What a follower misses. Retention must not take it away while it is fetched.
const MISSED: Load = Load { topic: "bench-missed", keep_bytes: Some(1 << 30), ..FULL };
/// What moves.
const MOVED: Load = Load { topic: "bench-moved", keep_bytes: None, ..FULL };
/// The longest that a dead leader's partitions may take no records, in microseconds: the median, and nearly all.
const RESUMED_US_MAX: [f64; 2] = [1_300_000.0, 2_000_000.0];

/// The plan of `bench replicated`.
pub fn plan(ground: &Ground, common: &Common, members: &Arc<dyn Members>) -> Result<Plan> {
    if common.server.is_some() || !ground.other_backends.is_empty() {
        let text =
            "bench replicated starts its own nodes, on one host: leave --server out, and name one --host";
        return Err(Error::new(Code::InvalidSetting, text));
    }
    let stage = &ground.stage;
    let start = |name: &str, setup| {
        let trio = Trio::start(&stage.path().join(name), members, stage.pins, setup)?;
        let scene = Scene { stage: stage.clone(), node: trio.clone(), suffix: String::new() };
        scene.turn_journal(&TURN, 1.0)?;
        Ok((trio, scene))
    };
    let mut parts = baselines(ground);
    let baseline = Replicated::new(stage)?;
    // What a fill costs anybody who shares its disk and CPUs.
    let bystander = Box::new(baseline.with_name("floor_filled"));
    parts.push(Box::new(baseline));
    let (trio, scene) = start("direct", Setup::Plain)?;
    parts.push(scene.produce("replicated", SINGLE, Press::Window));
    parts.push(trio.clone().during_catch_up(bystander, SINGLE, MISSED));
    parts.push(trio.during_catch_up(scene.produce("one_filled", SINGLE, Press::Window), SINGLE, MISSED));
    if common.wants(&["all_well", "one_slow"]) {
        let (trio, scene) = start("slowed", Setup::WithWays)?;
        parts.push(scene.produce("all_well", SINGLE, Press::Window));
        let part = scene.produce("one_slow", SINGLE, Press::Window);
        parts.push(trio.with_slow_follower(part, SINGLE, LATE));
    }
    if common.wants(&["still", "moving", "full", "full_moving", "moved", "backed_up"]) {
        let (trio, scene) = start("four", Setup::WithFourth)?;
        trio.preload(&MOVED, common.seconds)?;
        let beside = |name, load, counts_moved| {
            trio.clone().during_reassignment(scene.produce(name, load, Press::Window), MOVED, counts_moved)
        };
        parts.extend([scene.produce("still", SINGLE, Press::Window), beside("moving", SINGLE, false)]);
        parts.extend([
            scene.produce("full", FULL, Press::Window),
            beside("full_moving", FULL, false),
            beside("moved", FULL, true),
            trio.clone().during_backup(
                scene.produce("backed_up", SINGLE, Press::Window),
                stage.path().join("backup"),
            ),
        ]);
    }
    parts.push(Box::new(Failover::new(stage, members)));
    let [half, most] = RESUMED_US_MAX;
    Ok(Plan {
        bench: "replicated",
        durability: "quorum-durable: on two disks of three".to_owned(),
        parts,
        result: "replicated".to_owned(),
        baseline: "floor".to_owned(),
        backend_baseline: "host_floor".to_owned(),
        limits: vec![
            Limit::at_most("replicated", Figure::P50, 1.5, "replicated_floor"),
            Limit::at_most("replicated", Figure::P99, 2.0, "replicated_floor"),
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
            Limit::most("leader_killed", Figure::P50, half),
            Limit::most("leader_killed", Figure::P99, most),
        ],
    })
}
