//! `bench ack`: produce latency with one durable record in flight, compared with the baselines of the same
//! rounds.

use super::baseline::baselines;
use super::node::{SINGLE, backends, open_as};
use crate::args::Common;
use crate::limit::Limit;
use crate::measure::figures::Figure;
use crate::plan::{Environment, Plan};
use crate::subject::Nodes;
use crate::subject::parts::LoadMode;
use flumen_model::error::Result;
use std::sync::Arc;

/// The plan of `bench ack`.
pub fn plan(environment: &Environment, common: &Common, nodes: &Arc<dyn Nodes>) -> Result<Plan> {
    let mut parts = baselines(environment);
    let mut durability = String::new();
    for backend in backends(environment) {
        let subject = open_as("node", backend, environment, common, nodes)?;
        durability = subject.node.durability();
        parts.push(subject.produce("ack", SINGLE, LoadMode::Window));
    }
    Ok(Plan {
        bench: "ack",
        durability,
        parts,
        result: "ack".to_owned(),
        baseline: "baseline".to_owned(),
        backend_baseline: "backend_baseline".to_owned(),
        limits: vec![
            Limit::at_most("ack", Figure::P50, 1.2, "backend_baseline"),
            Limit::at_most("ack", Figure::P99, 1.5, "backend_baseline"),
        ],
    })
}
