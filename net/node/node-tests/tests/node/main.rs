//! Tests of shards, nodes and clusters on the simulated machine.
//!
//! They are one binary, because each binary compiles the whole node again. Run a module or a single test
//! with `cargo test -p flumen-node-tests --test node NAME`.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_types,
    clippy::print_stderr,
    clippy::print_stdout,
    unreachable_pub,
    reason = "a test, helpers included"
)]

mod activity;
mod batches;
mod brokers;
mod checkpoints;
mod cluster;
mod common;
mod compaction;
mod deletion;
mod descriptors;
mod drives;
mod fetch;
mod first_start;
mod full_disk;
mod golden;
mod group_coordinator;
mod groups;
mod journal_corruption;
mod kafka;
mod live_settings;
mod memory;
mod native_cluster;
mod offsets_corruption;
mod queue_torture;
mod queues;
mod replicas;
mod router;
mod security;
mod segment_corruption;
mod settings;
mod share_groups;
mod single_node;
mod stalls;
mod steady_state;
mod topics;
mod torture;
mod transactions;
mod untrusted_input;
mod workers;
