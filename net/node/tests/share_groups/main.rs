//! Tests of Kafka's share groups on a whole node: acquisition, sessions and administration.
#![allow(clippy::unwrap_used)]

mod admins;
#[path = "../common/mod.rs"]
mod common;
mod lending;
mod rig;
mod sessions;
