//! The state of compaction on one replica, as nodes report it to each other and to the command line.

use crate::{Offset, UnixMillis};

/// The state of compaction on one replica. Its layout is part of the RPC and native protocols.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionReport {
    /// The end of the newest compaction order that the replica has applied.
    pub ordered_up_to: Offset,
    /// The tombstone horizon of the newest compaction order that the replica has applied.
    pub ordered_horizon: Offset,
    /// Passes have covered the log up to this offset.
    pub passed: Offset,
    /// The lowest cleaned offset of its segments. It is below `passed` if a batch had to stay whole.
    pub cleaned: Offset,
    /// Its tombstone horizon.
    pub horizon: Offset,
    /// The stored bytes.
    pub bytes: u64,
    /// The stored bytes that no pass has covered.
    pub dirty_bytes: u64,
    /// Whether a pass is queued or running.
    pub is_pending: bool,
    /// The bytes that the running pass has processed.
    pub pass_bytes_done: u64,
    /// The estimated bytes that the running pass processes; 0 if none is running.
    pub pass_bytes_total: u64,
    /// When the last pass since the node's start ended.
    pub last_pass: Option<UnixMillis>,
    /// The bytes that the last pass freed.
    pub last_pass_bytes_freed: u64,
    /// The name of the reason for which compaction is held; empty if it is not.
    pub hold: String,
    /// The cause of the hold, and its remedy.
    pub hold_detail: String,
}
