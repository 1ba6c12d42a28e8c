//! A record of a shard's recent directory fsyncs. Partitions share their parent directories, and one fsync
//! covers all entries that were created before it started. This module does no I/O.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};

/// Exceeds the number of partitions that are synced concurrently. A forgotten fsync is merely repeated.
const KEPT_MAX: usize = 64;

/// A logical time: the number of directory fsyncs started so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::segment) struct SyncEpoch(u64);

/// The recent directory fsyncs of one shard.
#[derive(Default)]
pub(in crate::segment) struct DirSyncs {
    now: Cell<SyncEpoch>,
    /// The successful fsyncs with their start times, newest last.
    done: RefCell<VecDeque<(PathBuf, SyncEpoch)>>,
}

impl DirSyncs {
    /// The current logical time, to be stored with a newly created directory entry.
    pub(in crate::segment) fn now(&self) -> SyncEpoch {
        self.now.get()
    }

    /// Records that an fsync is about to start.
    pub(in crate::segment) fn begin(&self) -> SyncEpoch {
        self.now.set(SyncEpoch(self.now.get().0 + 1));
        self.now.get()
    }

    pub(in crate::segment) fn succeeded(&self, dir: &Path, began: SyncEpoch) {
        let mut done = self.done.borrow_mut();
        if done.len() == KEPT_MAX {
            done.pop_front();
        }
        done.push_back((dir.to_owned(), began));
    }

    /// Whether the entries that a directory had at the given time are durable.
    pub(in crate::segment) fn covers(&self, dir: &Path, created: SyncEpoch) -> bool {
        self.done.borrow().iter().any(|(flushed, began)| *began > created && flushed == dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_successful_fsync_covers_the_entries_created_before_it_started() {
        let dir_syncs = DirSyncs::default();
        let dir = Path::new("/t");
        let before = dir_syncs.now();
        let began = dir_syncs.begin();
        let meanwhile = dir_syncs.now();
        assert!(!dir_syncs.covers(dir, before), "the fsync may still fail");
        dir_syncs.succeeded(dir, began);
        assert!(dir_syncs.covers(dir, before));
        assert!(!dir_syncs.covers(dir, meanwhile));
        assert!(!dir_syncs.covers(Path::new("/t/topic"), before));
    }
}
