//! The request with which the balancer learns the free space of a drive.

use rkyv::{Archive, Deserialize, Serialize};

/// Requests the state of the drive that holds the shard.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct DescribeDrive;

/// The space on a drive, and its node's thresholds.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct DriveReport {
    /// The data directory. A node's shards with the same one share the drive.
    pub directory: String,
    /// The free space. It is 0 while the shard rejects records, which a quota can also cause.
    pub free_bytes: u64,
    /// The drive is low on space below this.
    pub low_bytes: u64,
    /// The drive is full below this.
    pub full_bytes: u64,
}

impl DriveReport {
    /// The free space below which a drive is low on space: a tenth of its size, or `limits.disk_warn_bytes`.
    pub fn low_bytes(total_bytes: u64, disk_warn_bytes: u64) -> u64 {
        disk_warn_bytes.max(total_bytes / 10)
    }
}
