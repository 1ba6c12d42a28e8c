//! The log of one shard: a journal that makes every append durable, segments that hold the batches, checkpoints
//! that free the journal, and recovery that puts it all together again. It knows groups, frames and files;
//! never a topic's rules, a client or a protocol. Bytes on disk are described in FORMAT.md.
#![forbid(unsafe_code)]

pub mod codec;
mod frames;
pub mod journal;
pub mod raft_group_log;
pub mod raft_group_state;
mod read_retry;
pub mod recovery;
pub mod recovery_paths;
mod reference;
pub mod segment;
pub mod shard_log;
mod shortage;
pub mod superblock;

pub use raft_group_log::RaftGroupLog;
pub use raft_group_state::{CorruptRange, RaftGroupState};
pub use recovery::{Recovered, RecoveredRaftGroup};
pub use shard_log::{
    Backfill, LogEvents, LogStats, Pieces, RollLimits, ShardLog, ShardLogSpec, SnapshotState,
};
