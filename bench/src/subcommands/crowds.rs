//! `bench fan-out` and `bench fleet`: open loops with thousands of connections, beside the same load on one.

use super::baseline::baselines;
use super::node::{OPEN, open};
use crate::args::Common;
use crate::error::failed;
use crate::measure::Part;
use crate::plan::{Environment, Plan};
use crate::subject::parts::{LoadMode, NodeUnderTest};
use crate::subject::{Clients, Load, Nodes, Until};
use crate::sys;
use flumen_model::error::{Code, Error, Result};
use std::sync::Arc;

/// The rate of the producer whose acks show what another load costs it.
const PROBE_RATE: f64 = 500.0;
/// The descriptors that the benchmark or its node needs besides those of the connections.
const OTHER_DESCRIPTORS: u64 = 256;
const FEED: Load = Load { topic: "bench-feed", until: Until::Delivered, ..OPEN };
const FLEET: Load = Load { topic: "bench-fleet", partitions: 8, ..OPEN };
/// Batches of 1 MB, at 30 MB/s.
const BULK: Load =
    Load { topic: "bench-bulk", records: 990, record_bytes: 1000, keep_bytes: Some(256 << 20), ..OPEN };
const BULK_RATE: f64 = 30.0;

/// The plan of `bench fan-out`.
pub fn fan_out(
    environment: &Environment,
    common: &Common,
    nodes: &Arc<dyn Nodes>,
    subscribers: u32,
    rate: u32,
) -> Result<Plan> {
    allow_connections(subscribers, "--subscribers")?;
    let subject = open(environment, common, nodes)?;
    let feed = Load { clients: Clients::Subscribers(subscribers), ..FEED };
    let parts = [
        subject.produce("last_subscriber", feed, LoadMode::Rate(rate.into())),
        subject.produce("one_subscriber", FEED, LoadMode::Rate(rate.into())),
        subject.produce("ack_alone", OPEN, LoadMode::Rate(PROBE_RATE)),
        subject.produce("ack_beside_feed", OPEN, LoadMode::RateBesideLoad(PROBE_RATE, feed, rate.into())),
    ];
    Ok(plan("fan-out", environment, &subject, parts))
}

/// The plan of `bench fleet`.
pub fn fleet(
    environment: &Environment,
    common: &Common,
    nodes: &Arc<dyn Nodes>,
    producers: u32,
    rate: u32,
) -> Result<Plan> {
    allow_connections(producers, "--producers")?;
    let subject = open(environment, common, nodes)?;
    let fleet = Load { clients: Clients::Producers(producers), ..FLEET };
    let parts = [
        subject.produce("fleet", fleet, LoadMode::Rate(rate.into())),
        subject.produce("one_producer", FLEET, LoadMode::Rate(rate.into())),
        subject.produce("ack_alone", OPEN, LoadMode::Rate(PROBE_RATE)),
        subject.produce("ack_beside_bulk", OPEN, LoadMode::RateBesideLoad(PROBE_RATE, BULK, BULK_RATE)),
    ];
    Ok(plan("fleet", environment, &subject, parts))
}

/// A plan whose result is the first of `parts`.
fn plan(
    bench: &'static str,
    environment: &Environment,
    subject: &NodeUnderTest,
    parts: [Box<dyn Part>; 4],
) -> Plan {
    Plan {
        bench,
        durability: subject.node.durability(),
        result: parts[0].name().to_owned(),
        parts: baselines(environment).into_iter().chain(parts).collect(),
        baseline: "baseline".to_owned(),
        backend_baseline: "backend_baseline".to_owned(),
        limits: Vec::new(),
    }
}

fn allow_connections(count: u32, flag: &str) -> Result<()> {
    let limit = sys::raise_open_files_limit()
        .map_err(|error| failed("failed to raise the open file limit", error))?;
    if limit < u64::from(count) + OTHER_DESCRIPTORS {
        let text = format!(
            "the limit of {limit} open files is too low for {count} connections; raise it, or lower {flag}"
        );
        return Err(Error::new(Code::LimitReached, text));
    }
    Ok(())
}
