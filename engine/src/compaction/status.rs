//! The state of compaction as operators see it, per replica and per shard.

use super::CompactionOrder;
use flumen_model::{Offset, UnixMillis};
use std::collections::BTreeMap;
use std::time::Duration;

/// The state of compaction on one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionStatus {
    /// The newest order that the replica has applied; zeros if there is none.
    pub order: CompactionOrder,
    /// The lowest cleaned offset of its segments.
    pub cleaned: Offset,
    /// Its tombstone horizon.
    pub horizon: Offset,
    /// Passes have covered the log up to this offset. It is above `cleaned` if a batch had to stay whole.
    pub passed: Offset,
    /// The stored bytes.
    pub bytes: u64,
    /// The stored bytes at or above `passed`.
    pub dirty_bytes: u64,
    /// Whether the replica has yet to carry out the order, or is doing so.
    pub is_pending: bool,
    /// The progress of the running pass.
    pub progress: Option<PassProgress>,
    /// The last pass since the node started.
    pub last_pass: Option<PassSummary>,
    /// What delays compaction.
    pub hold: Option<CompactionHold>,
}

/// The progress of a running pass. With more keys than the key map holds, it starts over in each round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PassProgress {
    /// The bytes that were mapped or cleaned.
    pub bytes_done: u64,
    /// The estimated total.
    pub bytes_total: u64,
}

/// The result of a pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PassSummary {
    /// When it ended.
    pub finished: UnixMillis,
    /// How long it ran.
    pub duration: Duration,
    /// The bytes that it read from segments.
    pub bytes_read: u64,
    /// The bytes that it wrote to new segments.
    pub bytes_written: u64,
    /// The bytes by which the partition shrank.
    pub bytes_freed: u64,
    /// The records that it removed.
    pub records_removed: u64,
}

/// Something that delays compaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactionHold {
    /// The kind.
    pub reason: CompactionHoldReason,
    /// The cause and the remedy.
    pub detail: String,
}

/// The kinds of [`CompactionHold`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CompactionHoldReason {
    /// The dirty records are younger than `min.compaction.lag.ms`.
    MinLag,
    /// A backup is copying the partition.
    Backup,
    /// The clocks of a majority of the nodes are unknown.
    Clock,
    /// The replica is fetching missing records from other replicas.
    Incomplete,
    /// Stored records are corrupt.
    Corrupt,
    /// There is no space for a cleaned segment.
    DiskFull,
    /// A batch cannot be filtered. It stays whole, and so do all later tombstones.
    BadBatch,
    /// The last pass failed for another reason.
    Failed,
    /// The dirty records are at or after the start of an open transaction.
    Transaction,
    /// The partition has records that were restored from a backup.
    Restored,
}

impl CompactionHoldReason {
    /// All reasons.
    pub const ALL: [CompactionHoldReason; 10] = [
        Self::MinLag,
        Self::Backup,
        Self::Clock,
        Self::Incomplete,
        Self::Corrupt,
        Self::DiskFull,
        Self::BadBatch,
        Self::Failed,
        Self::Transaction,
        Self::Restored,
    ];

    /// The name in metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::MinLag => "min_lag",
            Self::Backup => "backup",
            Self::Clock => "clock",
            Self::Incomplete => "incomplete",
            Self::Corrupt => "corrupt",
            Self::DiskFull => "disk_full",
            Self::BadBatch => "bad_batch",
            Self::Failed => "failed",
            Self::Transaction => "transaction",
            Self::Restored => "restored",
        }
    }

    /// Whether it may last until an operator acts.
    pub fn is_fault(self) -> bool {
        matches!(self, Self::Corrupt | Self::DiskFull | Self::BadBatch | Self::Failed)
    }
}

/// The state of compaction on one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionMetrics {
    /// The replicas of compacted topics.
    pub partitions: usize,
    /// The replicas that have yet to carry out a compaction order.
    pub pending: usize,
    /// The replicas' bytes that no pass has covered.
    pub dirty_bytes: u64,
    /// The longest time for which a replica has been pending.
    pub pending_for: Duration,
    /// The replicas that are held, by reason.
    pub held: BTreeMap<CompactionHoldReason, usize>,
    /// The passes that have finished since the start.
    pub passes: u64,
    /// The attempts that have failed.
    pub failures: u64,
    /// The bytes that passes have read.
    pub bytes_read: u64,
    /// The bytes that passes have written.
    pub bytes_written: u64,
    /// The bytes by which passes have shrunk partitions.
    pub bytes_freed: u64,
    /// The records that passes have removed.
    pub records_removed: u64,
}
