//! Deterministic state machines: cluster metadata, committed offsets, consumer groups, share groups and
//! idempotent producers. The same commands in the same order give the same state on every replica. Time and
//! random bits are passed in as values; the crate uses no disk, socket or task.
#![forbid(unsafe_code)]

pub mod groups;
pub mod metadata;
pub mod offsets;
pub mod producers;
pub mod security;
pub mod shares;
