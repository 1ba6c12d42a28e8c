//! Triggers for targeted kills. The window between two disk changes that must happen in order is short, and a
//! kill at a random poll rarely hits it. A trigger selects the change after which the kill happens.

use std::path::Path;

/// Fires shortly after the process submits a certain disk change: a write, an fsync, a removal or a rename.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskTrigger {
    /// Only changes of files whose path contains this count.
    pub path: String,
    /// The number of matching changes, including the one that fires the trigger.
    pub changes: u64,
    /// The delay in polls between that change and the kill.
    pub polls: u64,
}

impl DiskTrigger {
    /// Counts a change, and returns true if it fires the trigger.
    pub(super) fn fires_on(&mut self, path: &Path) -> bool {
        if path.to_string_lossy().contains(&self.path) {
            self.changes = self.changes.saturating_sub(1);
            return self.changes == 0;
        }
        false
    }
}
