//! What the verbs that load a node have in common: how the node is opened and the loads by name.

use crate::args::Common;
use crate::baseline::BackendEntry;
use crate::baseline::backend::BackendBaseline;
use crate::measure::Part;
use crate::plan::Environment;
use crate::subject::parts::NodeUnderTest;
use crate::subject::{Load, Nodes, Start, Until};
use flumen_model::error::{Code, Error, Result};
use std::sync::Arc;

/// Payload bytes of a record, as in every figure of the house.
pub const RECORD_BYTES: u32 = 256;
/// Requests that an open load may have in flight: more than any stall of a second gathers.
pub const OPEN_IN_FLIGHT: u32 = 65_536;

/// One record a request to one partition, one in flight.
pub const SINGLE: Load = Load {
    topic: "bench-one",
    partitions: 1,
    records: 1,
    record_bytes: RECORD_BYTES,
    in_flight: 1,
    until: Until::Acked,
    keep_bytes: None,
    in_memory: false,
};

/// The same, as many in flight as the due times ask for.
pub const OPEN: Load = Load { in_flight: OPEN_IN_FLIGHT, ..SINGLE };

/// Large batches to turn a new node's journal once before anything is measured: what is measured in fresh files is
/// not what goes on for ever in recycled ones. Larger ones would be written once, and pass the journal by.
pub const TURN: Load =
    Load { topic: "bench-turn", records: 128, in_flight: 128, keep_bytes: Some(64 << 20), ..SINGLE };

/// Reaches the node that was named, or starts one on the stage and turns its journal once.
pub fn open(environment: &Environment, common: &Common, nodes: &Arc<dyn Nodes>) -> Result<NodeUnderTest> {
    open_as("node", &environment.backend, environment, common, nodes)
}

/// The same under another name, and on a host: a node beside, for parts that would weigh on the others, or that are
/// to be compared.
pub fn open_as(
    name: &str,
    backend: &BackendEntry,
    environment: &Environment,
    common: &Common,
    nodes: &Arc<dyn Nodes>,
) -> Result<NodeUnderTest> {
    begin(start(name, backend, environment, common)?, environment.suffix(backend), environment, nodes)
}

/// The same, on a core that sleeps as soon as it has nothing to do.
pub fn open_parked(
    name: &str,
    backend: &BackendEntry,
    environment: &Environment,
    common: &Common,
    nodes: &Arc<dyn Nodes>,
) -> Result<NodeUnderTest> {
    let start = Start { spins: false, ..start(name, backend, environment, common)? };
    begin(start, environment.suffix(backend), environment, nodes)
}

fn start(name: &str, backend: &BackendEntry, environment: &Environment, common: &Common) -> Result<Start> {
    let suffix = environment.suffix(backend);
    if !suffix.is_empty() && common.server.is_some() {
        let text = "a running node has one host: leave --server out, or --host";
        return Err(Error::new(Code::InvalidSetting, text));
    }
    let dir = environment.testbed.path().join(format!("{name}{suffix}"));
    let cpu = environment.testbed.pins.server;
    Ok(Start { server: common.server.clone(), ..Start::usual(dir, cpu, backend.name()) })
}

fn begin(
    start: Start,
    suffix: String,
    environment: &Environment,
    nodes: &Arc<dyn Nodes>,
) -> Result<NodeUnderTest> {
    let subject =
        NodeUnderTest { testbed: environment.testbed.clone(), node: nodes.open(&start)?.into(), suffix };
    if start.server.is_none() {
        subject.wrap_journal(&TURN, 1.0)?;
    }
    Ok(subject)
}

/// The hosts that are measured, each of them.
pub fn backends(environment: &Environment) -> impl Iterator<Item = &BackendEntry> {
    std::iter::once(&environment.backend).chain(&environment.other_backends)
}

/// The floor that pipelined loads are held against: (d).
pub fn pipelined_baseline(environment: &Environment) -> Box<dyn Part> {
    Box::new(BackendBaseline::pipelined(&environment.testbed, &environment.backend))
}
