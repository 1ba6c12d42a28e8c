//! `bench load`: a node's maximum throughput, compared with the pipelined baseline, loopback and the raw
//! disk. Also compares latency with many partitions and with one.

use super::baseline::baselines;
use super::node::{OPEN, RECORD_BYTES, SINGLE, backends, open_as, pipelined_baseline};
use crate::args::Common;
use crate::baseline::disk::Disk;
use crate::baseline::loopback::Loopback;
use crate::limit::{Base, Limit};
use crate::measure::figures::Figure;
use crate::plan::{Environment, Plan};
use crate::subject::parts::LoadMode;
use crate::subject::{Clients, Load, Nodes, Until};
use flumen_model::error::Result;
use std::sync::Arc;

/// Appends per second in the comparison of one partition with many.
pub(super) const PARTITIONS_RATE: f64 = 10_000.0;
/// The target for batches delivered to a subscriber, in records per second.
const BATCHES_RECORDS: f64 = 1_500_000.0;

pub(super) const SINGLES: Load = Load { topic: "bench-singles", in_flight: 256, ..SINGLE };
pub(super) const BATCHES: Load = Load {
    topic: "bench-batches",
    partitions: 1,
    records: 16,
    record_bytes: RECORD_BYTES,
    in_flight: 512,
    until: Until::Delivered,
    keep_bytes: None,
    in_memory: false,
    clients: Clients::One,
};
/// One record that fills a 1 MiB batch, leaving space for the header.
pub(super) const LARGE: Load = Load {
    topic: "bench-large",
    partitions: 1,
    records: 1,
    record_bytes: (1 << 20) - 1024,
    in_flight: 8,
    until: Until::Acked,
    keep_bytes: None,
    in_memory: false,
    clients: Clients::One,
};
pub(super) const MANY: Load = Load { topic: "bench-many", partitions: 1_000, ..OPEN };

/// The plan of `bench load`.
pub fn plan(environment: &Environment, common: &Common, nodes: &Arc<dyn Nodes>) -> Result<Plan> {
    let mut parts = baselines(environment);
    parts.push(pipelined_baseline(environment));
    parts.push(Box::new(Disk::writes(&environment.testbed)));
    parts.push(Box::new(Disk::appends(&environment.testbed)));
    parts.push(Box::new(Loopback::bandwidth(&environment.testbed)));
    let mut durability = String::new();
    for backend in backends(environment) {
        let subject = open_as("node", backend, environment, common, nodes)?;
        durability = subject.node.durability();
        parts.push(subject.produce("singles", SINGLES, LoadMode::Window));
        parts.push(subject.produce("batches", BATCHES, LoadMode::Window));
        parts.push(subject.produce("large", LARGE, LoadMode::Window));
        // Use a separate node: checkpointing a thousand partitions on each journal wrap would slow the other
        // loads.
        let many = open_as("many", backend, environment, common, nodes)?;
        parts.push(many.produce("partitions_1", OPEN, LoadMode::Rate(PARTITIONS_RATE)));
        parts.push(many.produce("partitions_1000", MANY, LoadMode::Rate(PARTITIONS_RATE)));
    }
    Ok(Plan {
        bench: "load",
        durability,
        parts,
        result: "singles".to_owned(),
        baseline: "baseline".to_owned(),
        backend_baseline: "backend_baseline".to_owned(),
        limits: limits(),
    })
}

fn limits() -> Vec<Limit> {
    let bandwidth = vec![Base::Part("loopback"), Base::PartByAmplification("write_1m")];
    vec![
        Limit::at_least("singles", Figure::Records, 0.5, vec![Base::Part("backend_baseline_pipelined")]),
        Limit::at_least("batches", Figure::Records, BATCHES_RECORDS, vec![Base::One]),
        Limit::at_least("large", Figure::Bytes, 0.7, bandwidth),
        Limit::at_most("partitions_1000", Figure::P50, 1.5, "partitions_1"),
        Limit::at_most("partitions_1000", Figure::P99, 1.5, "partitions_1"),
    ]
}
