//! A partition's state and record count, as `flumen topic list` and `describe` show them.

use crate::print::units;
use flumen_engine::health::PartitionStatus;
use serde::Serialize;

/// The value of the JSON key `health`. Unlike `status`, it ignores the followers.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Health {
    Healthy,
    Corrupt,
    /// Its disk is full.
    Full,
    /// Its shard reported an error.
    Unavailable,
}

impl Health {
    pub(super) fn of(status: PartitionStatus) -> Health {
        match status {
            PartitionStatus::Unavailable => Health::Unavailable,
            PartitionStatus::Corrupt => Health::Corrupt,
            PartitionStatus::Full => Health::Full,
            _ => Health::Healthy,
        }
    }
}

/// A difference of offsets as a number of records. For a compacted topic it is an upper bound.
pub(super) fn record_count(offsets: u64, bytes: u64, is_compacted: bool) -> String {
    let count = units::record_count(offsets, bytes);
    if is_compacted && offsets > 0 && count != units::UNKNOWN { format!("<={count}") } else { count }
}
