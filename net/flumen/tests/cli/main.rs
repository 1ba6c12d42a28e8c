//! End-to-end tests of the `flumen` binary, with real processes, disks and sockets.
//!
//! They form one test binary, which links once, and they run in parallel threads. A test must therefore use
//! its own directory and ports, and must not change the state of this process. Tests that need the machine to
//! themselves are in `limits` and `cluster_bench`.

#![allow(unreachable_pub, clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr)]
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests use the machine directly")]

#[path = "../common/mod.rs"]
mod common;

mod audit;
mod backup;
mod blocking_worker;
mod capacity;
mod commands;
mod compacted_reads;
mod conditional;
mod consume;
mod contexts;
mod corruption;
mod descriptors;
mod dev;
mod drives;
mod golden;
mod groups;
mod help;
mod http;
mod kill;
mod librdkafka;
mod live_settings;
mod logs;
mod manual;
mod members;
mod mirrors;
mod ordered_queues;
mod output;
mod plain;
mod produce_signals;
mod queue;
mod quickstart;
mod reconnect;
mod record_formats;
mod security;
mod sizing;
mod space;
mod stale_memory;
mod start;
mod stop;
mod systemd;
mod tiering;
mod topic_changes;
mod topic_compact;
mod transactions;
mod tune;
mod unoptimized;
mod usability;
mod warnings;
