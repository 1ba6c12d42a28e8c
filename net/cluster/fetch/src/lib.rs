//! Reads that wait for records, for both client protocols.
//!
//! The basic form is the *delayed fetch*: the partitions' shard keeps a [`Fetch`](flumen_rpc::Fetch) until it
//! has enough bytes ([`ShardFetches`]). A native fetch is always one ([`fetch_one`]). For a Kafka consumer,
//! [`WatchedFetches::fetch`] chooses a form by the first row that matches. Each saves a measured cost:
//!
//! | The fetch has | It waits | Without that form |
//! |---|---|---|
//! | one partition, on the client's core, with records in memory | not at all (`ShardFetches::read_cached`) | the read, its RPC and its watch take 4,650 instructions, a third of the fetch |
//! | one partition, and another client of its core waits for the same record | for one delayed fetch that they share (`shared.rs`) | each of 1,000 subscribers costs 26,000 instructions and 17 allocations per record, mostly on one shard |
//! | up to three partitions, all on one shard | in a delayed fetch (`delayed.rs`) | a record costs two more messages between cores |
//! | some bytes but not `bytes_min`, after several changes | in a delayed fetch on each shard (`WatchedFetches::gather`) | each append causes a read of all earlier ones: 46,000 instructions per append if 1,000 are needed |
//! | anything else | on the client's core, for the shards' reports of a change (`watched.rs`) | a record costs 252 messages at 64 shards instead of 4.9, and millions of instructions among 1,000 partitions instead of 61,000 |
//!
//! `flumen bench fan-out`, the test `cost_per_record` and `bench/peers/measure counts` guard these costs.
//!
//! A native subscription sends no request that could wait. Its connection watches the partition and pushes
//! each batch (`net/native-server/src/push.rs`).
#![forbid(unsafe_code)]

mod calls;
mod delayed;
mod limits;
mod read;
mod read_ahead;
mod shared;
mod waiter;
mod watched;
mod watches;

pub use calls::fetch_one;
pub use delayed::ShardFetches;
pub use limits::{FetchBounds, REFUSED_WAIT};
pub use read::partition_in_epoch;
pub use shared::CoreFetches;
pub use waiter::FetchWaiter;
pub use watched::{PartitionRead, WatchedFetches};
