//! Helpers for the subcommands that load a node: opening the node, and the standard loads.

use crate::args::Common;
use crate::baseline::BackendEntry;
use crate::baseline::backend::BackendBaseline;
use crate::measure::Part;
use crate::plan::Environment;
use crate::subject::parts::NodeUnderTest;
use crate::subject::{Clients, Load, Nodes, Start, Until};
use flumen_model::error::{Code, Error, Result};
use std::path::Path;
use std::sync::Arc;

/// The record payload size, the same in all benchmarks.
pub const RECORD_BYTES: u32 = 256;
/// The limit on requests in flight for an open-loop load, more than accumulate during a one-second stall.
pub const OPEN_IN_FLIGHT: u32 = 65_536;

/// One record per request to one partition, with one request in flight.
pub const SINGLE: Load = Load {
    topic: "bench-one",
    partitions: 1,
    records: 1,
    record_bytes: RECORD_BYTES,
    in_flight: 1,
    until: Until::Acked,
    keep_bytes: None,
    in_memory: false,
    clients: Clients::One,
};

/// One record per request to one partition, as an open-loop load.
pub const OPEN: Load = Load { in_flight: OPEN_IN_FLIGHT, ..SINGLE };

/// Batches that wrap a new node's journal once before measuring, because new files behave differently from
/// the reused files of steady state. Larger batches would bypass the journal.
pub const TURN: Load =
    Load { topic: "bench-turn", records: 128, in_flight: 128, keep_bytes: Some(64 << 20), ..SINGLE };

/// Connects to the node given by `--server`, or starts one and wraps its journal once.
pub fn open(environment: &Environment, common: &Common, nodes: &Arc<dyn Nodes>) -> Result<NodeUnderTest> {
    open_as("node", &environment.backend, environment, common, nodes)
}

/// Like [`open`], with a name and a backend. Used for parts that would affect others, and to compare
/// backends.
pub fn open_as(
    name: &str,
    backend: &BackendEntry,
    environment: &Environment,
    common: &Common,
    nodes: &Arc<dyn Nodes>,
) -> Result<NodeUnderTest> {
    begin(start(name, backend, environment, common)?, environment.suffix(backend), environment, nodes)
}

/// Like [`open_as`], with a core that sleeps instead of spinning when idle.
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

/// Starts a node that enforces security with the files of `flumen security init`. Its loads run as an
/// ordinary user, beside `other_acls` ACLs of other users.
pub fn open_secured(
    name: &str,
    files: &Path,
    other_acls: usize,
    environment: &Environment,
    common: &Common,
    nodes: &Arc<dyn Nodes>,
) -> Result<NodeUnderTest> {
    let start = start(name, &environment.backend, environment, common)?.secured(files);
    let mut node = nodes.open(&start)?;
    node.switch_to_user(other_acls)?;
    let subject =
        NodeUnderTest { testbed: environment.testbed.clone(), node: node.into(), suffix: String::new() };
    subject.wrap_journal(&TURN, 1.0)?;
    Ok(subject)
}

fn start(name: &str, backend: &BackendEntry, environment: &Environment, common: &Common) -> Result<Start> {
    let suffix = environment.suffix(backend);
    if !suffix.is_empty() && common.server.is_some() {
        let text = "a running node has only one I/O backend; omit --server or --io-backend";
        return Err(Error::new(Code::InvalidSetting, text));
    }
    let dir = environment.testbed.path().join(format!("{name}{suffix}"));
    let cpu = environment.testbed.pins.server;
    let credentials = common.server.as_ref().and(common.credentials.clone());
    Ok(Start { server: common.server.clone(), credentials, ..Start::usual(dir, cpu, backend.name()) })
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

/// All backends that are measured, the primary one first.
pub fn backends(environment: &Environment) -> impl Iterator<Item = &BackendEntry> {
    std::iter::once(&environment.backend).chain(&environment.other_backends)
}

/// The baseline for pipelined loads.
pub fn pipelined_baseline(environment: &Environment) -> Box<dyn Part> {
    Box::new(BackendBaseline::pipelined(&environment.testbed, &environment.backend))
}
