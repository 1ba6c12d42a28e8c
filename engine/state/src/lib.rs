//! Deterministic state machines: cluster metadata, committed offsets, consumer groups, share groups,
//! idempotent producers, transactions and compaction orders.
//! The same commands in the same order give the same state on every replica. Time and
//! random bits are passed in as values; the crate uses no disk, socket or task.
#![forbid(unsafe_code)]

pub mod compaction;
pub mod fair_share;
pub mod groups;
pub mod metadata;
pub mod mirrored;
pub mod offset_gaps;
pub mod offsets;
pub mod open_transactions;
pub mod partition_snapshot;
pub mod producers;
pub mod security;
mod shared_map;
pub mod shares;
pub mod tiered;
pub mod transactions;
