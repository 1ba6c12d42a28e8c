//! `bench backends`: compares all I/O backends in the same rounds, with their baselines, a node on each, and
//! their resource use. The default backend is chosen from these results.

use super::baseline::baselines;
use super::load::{BATCHES, LARGE, MANY, PARTITIONS_RATE, SINGLES};
use super::node::{OPEN, SINGLE, backends, open_as, open_parked};
use super::read::{RATE, STORED, STORED_BYTES};
use crate::args::Common;
use crate::baseline::BackendEntry;
use crate::baseline::backend::BackendBaseline;
use crate::baseline::blocking::Blocking;
use crate::baseline::cross::CrossCore;
use crate::error::failed;
use crate::limit::{Base, Limit};
use crate::measure::Part;
use crate::measure::figures::Figure;
use crate::plan::{Environment, Plan};
use crate::subject::idle::Idle;
use crate::subject::parts::LoadMode;
use crate::subject::{Load, Nodes};
use crate::sys;
use flumen_model::error::Result;
use std::sync::Arc;

/// Idle connections per node.
const CONNECTIONS: usize = 10_000;
/// File descriptors that a process needs in addition to its connections.
const OTHER_DESCRIPTORS: usize = 1_000;

const IN_MEMORY: Load = Load { topic: "bench-memory", in_memory: true, ..SINGLE };

/// The plan of `bench backends`. Nodes are started only for the selected parts.
pub fn plan(environment: &Environment, common: &Common, nodes: &Arc<dyn Nodes>) -> Result<Plan> {
    let testbed = &environment.testbed;
    let mut parts = baselines(environment);
    parts.push(Box::new(Blocking::round_trip(testbed)));
    for backend in backends(environment) {
        let suffix = environment.suffix(backend);
        parts.push(Box::new(BackendBaseline::round_trip(testbed, backend).ending_in(&suffix)));
        parts.push(Box::new(BackendBaseline::pipelined(testbed, backend).ending_in(&suffix)));
        parts.push(Box::new(CrossCore::new(testbed, backend, true, &suffix)));
        parts.push(Box::new(CrossCore::new(testbed, backend, false, &suffix)));
        parts.extend(of_node(environment, backend, common, nodes)?);
    }
    Ok(Plan {
        bench: "backends",
        durability: "quorum-durable, but ack_memory: quorum-memory".to_owned(),
        parts,
        result: "ack".to_owned(),
        baseline: "baseline".to_owned(),
        backend_baseline: "backend_baseline".to_owned(),
        limits: limits(),
    })
}

/// The parts that measure a node on one backend. A part that would affect others gets its own node.
fn of_node(
    environment: &Environment,
    backend: &BackendEntry,
    common: &Common,
    nodes: &Arc<dyn Nodes>,
) -> Result<Vec<Box<dyn Part>>> {
    let subject = open_as("node", backend, environment, common, nodes)?;
    let mut parts = vec![
        subject.produce("ack", SINGLE, LoadMode::Window),
        subject.produce("ack_memory", IN_MEMORY, LoadMode::Window),
        subject.produce("singles", SINGLES, LoadMode::Window),
        subject.produce("batches", BATCHES, LoadMode::Window),
        subject.produce("large", LARGE, LoadMode::Window),
    ];
    if common.wants(&["ack_parked", "singles_parked"]) {
        let parked = open_parked("parked", backend, environment, common, nodes)?;
        parts.push(parked.produce("ack_parked", SINGLE, LoadMode::Window));
        parts.push(parked.produce("singles_parked", SINGLES, LoadMode::Window));
    }
    if common.wants(&["partitions_1000"]) {
        let many = open_as("many", backend, environment, common, nodes)?;
        parts.push(many.produce("partitions_1000", MANY, LoadMode::Rate(PARTITIONS_RATE)));
    }
    if common.wants(&["catch_up", "produce_beside"]) {
        let stored = open_as("stored", backend, environment, common, nodes)?;
        stored.fill(&STORED, STORED_BYTES)?;
        parts.push(stored.catch_up("catch_up", STORED.topic));
        parts.push(stored.produce("produce_beside", OPEN, LoadMode::RateBesideReader(RATE, STORED.topic)));
    }
    if common.wants(&["idle", "connections"]) {
        let most =
            sys::raise_open_files_limit().map_err(|e| failed("failed to raise the open file limit", e))?;
        // This process holds the client ends of the connections to all backends' nodes.
        let each = (most as usize).saturating_sub(OTHER_DESCRIPTORS) / backends(environment).count();
        let connections = CONNECTIONS.min(each);
        let [alone, crowded] =
            ["idle", "crowded"].map(|name| open_as(name, backend, environment, common, nodes));
        parts.push(Box::new(Idle::new(&alone?, "idle", 0)));
        parts.push(Box::new(Idle::new(&crowded?, "connections", connections)));
    }
    Ok(parts)
}

fn limits() -> Vec<Limit> {
    let as_good = |part, figure| Limit::at_least(part, figure, 1.0, vec![Base::OtherBackend]);
    let as_fast = |part, figure| Limit { bases: vec![Base::OtherBackend], ..Limit::most(part, figure, 1.0) };
    vec![
        Limit::at_most("ack", Figure::P50, 1.3, "baseline"),
        Limit::at_most("ack", Figure::P99, 1.5, "baseline"),
        Limit::at_most("ack", Figure::P999, 3.0, "baseline"),
        Limit::most("ack_parked", Figure::ServerCpu, 60.0),
        Limit::most("singles_parked", Figure::ServerCpu, 3.0),
        Limit::most("ack_parked", Figure::Enters, 3.0),
        Limit::most("singles_parked", Figure::Enters, 0.1),
        Limit::most("cross_core", Figure::P50, 4.0),
        Limit::most("cross_core_parked", Figure::P50, 40.0),
        Limit::at_most("ack_memory", Figure::P50, 1.5, "host_round_trip"),
        Limit::at_most("ack_memory", Figure::P99, 1.5, "host_round_trip"),
        Limit::most("connections", Figure::ConnectionBytes, 2048.0),
        Limit::most("connections", Figure::CpuPercent, 1.0),
        Limit::most("idle", Figure::CpuPercent, 1.0),
        Limit::at_least("singles", Figure::Records, 400_000.0, vec![Base::One]),
        Limit::at_least("batches", Figure::Records, 2_000_000.0, vec![Base::One]),
        as_good("singles", Figure::Records),
        as_good("batches", Figure::Records),
        as_good("large", Figure::Bytes),
        as_good("catch_up", Figure::Bytes),
        as_fast("produce_beside", Figure::P99),
        as_fast("partitions_1000", Figure::P50),
        as_fast("partitions_1000", Figure::P99),
    ]
}
