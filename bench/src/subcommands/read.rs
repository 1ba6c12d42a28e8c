//! `bench read`: compares catch-up reads with raw disk reads and loopback, produce latency with and without a
//! concurrent reader, and end-to-end latency with produce latency.

use super::baseline::baselines;
use super::node::{OPEN, RECORD_BYTES, SINGLE, open};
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

/// Stored before the first round: several times what caches and journals hold, so that reads come from
/// segments.
pub(super) const STORED_BYTES: u64 = 2 << 30;
/// Appends per second, with and without a concurrent reader.
pub(super) const RATE: f64 = 1_000.0;

pub(super) const STORED: Load = Load {
    topic: "bench-stored",
    partitions: 1,
    records: 256,
    record_bytes: RECORD_BYTES,
    in_flight: 64,
    until: Until::Acked,
    keep_bytes: None,
    in_memory: false,
    clients: Clients::One,
};
const TAIL: Load = Load { topic: "bench-tail", until: Until::Delivered, ..SINGLE };

/// The plan of `bench read`. Also writes the data to be read.
pub fn plan(environment: &Environment, common: &Common, nodes: &Arc<dyn Nodes>) -> Result<Plan> {
    let subject = open(environment, common, nodes)?;
    subject.fill(&STORED, STORED_BYTES)?;
    let mut parts = baselines(environment);
    parts.push(Box::new(Disk::reads(&environment.testbed)));
    parts.push(Box::new(Loopback::bandwidth(&environment.testbed)));
    parts.push(subject.produce("ack", SINGLE, LoadMode::Window));
    parts.push(subject.produce("delivery", TAIL, LoadMode::Window));
    parts.push(subject.catch_up("catch_up", STORED.topic));
    parts.push(subject.produce("produce_alone", OPEN, LoadMode::Rate(RATE)));
    parts.push(subject.produce("produce_beside", OPEN, LoadMode::RateBesideReader(RATE, STORED.topic)));
    Ok(Plan {
        bench: "read",
        durability: subject.node.durability(),
        parts,
        result: "delivery".to_owned(),
        baseline: "baseline".to_owned(),
        backend_baseline: "backend_baseline".to_owned(),
        limits: vec![
            Limit::at_least(
                "catch_up",
                Figure::Bytes,
                0.7,
                vec![Base::Part("read_128k_x4"), Base::Part("loopback")],
            ),
            Limit::at_most("produce_beside", Figure::P99, 6.0, "produce_alone"),
            Limit::at_most("delivery", Figure::P50, 1.3, "ack"),
        ],
    })
}
