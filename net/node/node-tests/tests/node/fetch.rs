//! Tests of fetches over partitions on several shards: one size limit, one wait, and fairness between
//! partitions.

mod catching_up;
mod client;
mod errors;
mod fairness;
mod fan_out;
mod limits;
mod pushes;
mod shards;
mod waits;

use crate::common::kafka::{KAFKA, listening};
use crate::common::{MemHost, config, run_node};
use client::{Client, FetchOptions};
use flumen_io::IoBackend;
use flumen_io::local::join2;
use flumen_io::mem::MemWorld;
use flumen_model::node::limits::Limits;
use flumen_node::NodeConfig;
use std::future::Future;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Runs a client against a node with two cores. Even-numbered partitions are on the first.
fn on_a_node<F: Future<Output = ()> + 'static>(
    partitions: u32,
    change: impl FnOnce(&mut Limits),
    client: impl FnOnce(MemHost) -> F + Send + 'static,
) {
    let kafka = listening(KAFKA.parse().unwrap(), partitions);
    let mut config = NodeConfig { kafka: Some(kafka), ..config(2) };
    change(&mut config.limits);
    let seen = run_node(&MemWorld::new(), 1, 2, config, |machine| machine, client);
    assert!(seen.failed.get().is_none(), "{:?}", seen.failed.get());
}

/// A value of so many bytes.
fn value(bytes: usize) -> String {
    "x".repeat(bytes)
}
