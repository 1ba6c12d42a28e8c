//! Deterministic state machines: metadata, positions, consumer groups, share groups and idempotent producers. The same commands in the
//! same order give the same state on every replica. Time and chance come in as values; no disk, no socket, no task.
#![forbid(unsafe_code)]

pub mod groups;
pub mod metadata;
pub mod offsets;
pub mod producers;
pub mod shares;
