//! Kills that are aimed: the moment between two changes of the disk that must come in order is short, and a kill at any
//! poll hardly ever meets it. Only says which change sets the kill off.

use std::path::Path;

/// Kills the process soon after it asks its disk for a certain change: a write, a flush, a removal or a new name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskTrigger {
    /// Only changes of files whose path contains this count.
    pub path: String,
    /// How many such changes go by, the one that sets the kill off included.
    pub changes: u64,
    /// So many polls later the process is gone.
    pub polls: u64,
}

impl DiskTrigger {
    /// Counts a change; true when it is the one.
    pub(super) fn fires_on(&mut self, path: &Path) -> bool {
        if path.to_string_lossy().contains(&self.path) {
            self.changes = self.changes.saturating_sub(1);
            return self.changes == 0;
        }
        false
    }
}
