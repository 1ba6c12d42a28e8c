//! Tests of three nodes with a Kafka client: broker discovery, partition leaders, and failover.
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
