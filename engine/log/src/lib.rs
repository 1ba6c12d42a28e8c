//! The storage engine of one shard. The journal (write-ahead log) makes every append durable, segments store
//! the record batches, checkpoints free journal space, and recovery rebuilds the state from all three.
//!
//! This crate deals with Raft groups, frames and files. It knows nothing of topic policies, clients or
//! protocols. FORMAT.md specifies the disk format.
#![forbid(unsafe_code)]

mod busy_periods;
pub mod codec;
mod device;
mod frames;
pub mod journal;
mod partition_label;
pub mod raft_group_log;
pub mod raft_group_state;
mod ranges;
mod read_retry;
pub mod recovery;
pub mod recovery_paths;
mod reference;
mod scheduler;
pub mod segment;
mod semaphore;
pub mod shard_log;
mod shortage;
pub mod state_file;
pub mod superblock;
mod written_batches;

pub use busy_periods::BusyPeriods;
pub use device::DeviceLoad;
pub use partition_label::PartitionLabel;
pub use raft_group_log::RaftGroupLog;
pub use raft_group_state::{CorruptRange, RaftGroupState};
pub use recovery::{Recovered, RecoveredRaftGroup};
pub use segment::{Cleaning, Origin, SegmentInfo, SourceOffsets, UnsealedInfo};
pub use shard_log::{
    Backfill, LogEvents, LogStats, Pieces, Replacement, RollLimits, ShardLog, ShardLogSpec, SnapshotState,
};
