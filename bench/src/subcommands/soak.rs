//! `bench soak`: one round of open-loop load for several minutes, reporting tail latency and the longest
//! stalls with their causes. It has no targets, because one round cannot support a verdict.

use super::baseline::baselines;
use super::node::{OPEN, open};
use crate::args::Common;
use crate::measure::RunAs;
use crate::plan::{Environment, Plan};
use crate::subject::Nodes;
use crate::subject::parts::LoadMode;
use flumen_model::error::Result;
use std::sync::Arc;
use std::time::Duration;

/// The plan of `bench soak`.
pub fn plan(
    environment: &Environment,
    common: &Common,
    nodes: &Arc<dyn Nodes>,
    minutes: u32,
    rate: u32,
) -> Result<Plan> {
    let subject = open(environment, common, nodes)?;
    let mut parts = baselines(environment);
    let part = subject.produce("soak", OPEN, LoadMode::Rate(f64::from(rate)));
    // The soak has its own duration, independent of the other parts.
    let length = Duration::from_secs(60) * minutes;
    parts.push(Box::new(RunAs::new(part, move |part, _| part.run(length))));
    Ok(Plan {
        bench: "soak",
        durability: subject.node.durability(),
        parts,
        result: "soak".to_owned(),
        baseline: "baseline".to_owned(),
        backend_baseline: "backend_baseline".to_owned(),
        limits: Vec::new(),
    })
}
