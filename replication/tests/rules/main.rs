//! The eighteen rules that a driver of `raft` 0.7.0 must follow, each with at least one test on a small
//! simulated Raft group. Do not weaken them: each comes from a panic, a stuck Raft group or a divergence.

#[path = "../common/mod.rs"]
mod common;
mod leaders;
mod log;
mod members;
mod protocol;
mod receipts;
