//! Three nodes and a Kafka client: it sees three brokers, finds who leads what, and follows when a node dies.
#![allow(clippy::unwrap_used, unreachable_pub, reason = "a test, helpers included")]

#[path = "../common/mod.rs"]
mod common;

mod admin;
mod appends;
mod bounds;
mod cut_off;
mod failover;
mod lease;
mod offsets;
mod producer;
mod reader;
mod refusals;
mod three;
mod told;
