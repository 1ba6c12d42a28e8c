//! Kafka's share groups on a whole node: what members are lent, what their sessions allow, and what admins may do.
#![allow(clippy::unwrap_used)]

mod admins;
#[path = "../common/mod.rs"]
mod common;
mod lending;
mod rig;
mod sessions;
