//! The per-shard service: the handlers of the RPC requests that reach a shard from any core or node.
//!
//! [`ShardService`] queues appends, runs delayed fetches with read-ahead, serves queue workers and share
//! groups, and writes dead-letter records. On shard 0 it runs the transaction coordinator. It passes requests
//! for the controller to `flumen-controller`.
#![forbid(unsafe_code)]

mod append;
mod appender;
mod compaction;
mod dead_letters;
mod defaults;
mod dispatch;
mod drive;
mod fetch;
mod fetch_waiter;
mod inherited_locks;
mod parked_batches;
mod partition_requests;
mod queue;
mod queue_offsets;
mod read_ahead;
mod sequence_gaps;
mod service;
mod share;
mod tiering;
mod transaction_coordinator;
mod transactions;
mod waiting_members;
mod watches;

pub use service::ShardService;
