//! A partition's state and record count, as `flumen topic list` and `describe` show them.

use crate::print::{label, units};
use flumen_engine::health::PartitionStatus;
use serde::{Serialize, Serializer};

/// The values of the JSON keys `state` and `health`, which are older than `status` and ignore the followers.
#[derive(Clone, Copy, PartialEq, Eq)]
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

    fn name(self) -> &'static str {
        match self {
            Health::Healthy => "healthy",
            Health::Corrupt => "corrupt",
            Health::Full => "full",
            Health::Unavailable => "unavailable",
        }
    }

    fn released_name(self) -> &'static str {
        if self == Health::Corrupt { "damaged" } else { self.name() }
    }
}

pub(super) fn status_text(status: PartitionStatus) -> &'static str {
    match status {
        PartitionStatus::Corrupt => label("corrupt", "damaged"),
        PartitionStatus::Reassigning => label("reassigning", "healthy"),
        status => status.name(),
    }
}

impl Serialize for Health {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map([("state", self.released_name()), ("health", self.name())])
    }
}

/// A difference of offsets as a number of records. For a compacted topic it is an upper bound.
pub(super) fn record_count(offsets: u64, bytes: u64, is_compacted: bool) -> String {
    let count = units::record_count(offsets, bytes);
    if is_compacted && offsets > 0 && count != units::UNKNOWN { format!("<={count}") } else { count }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_corrupt_partition_keeps_its_released_state_in_json() {
        assert_eq!(
            serde_json::to_string(&Health::Corrupt).unwrap(),
            r#"{"state":"damaged","health":"corrupt"}"#
        );
    }
}
