//! Which directories a shard has flushed lately. Partitions share those above their own, and one flush serves all whose
//! names were made before it began. Never does I/O.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};

/// More than the partitions that are flushed at once. What is forgotten is only flushed again.
const KEPT_MAX: usize = 64;

/// How many flushes had begun.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SyncEpoch(u64);

/// See the head of this file.
#[derive(Default)]
pub(super) struct DirSyncs {
    now: Cell<SyncEpoch>,
    /// Those that succeeded, each with the moment from which it was under way; the newest last.
    done: RefCell<VecDeque<(PathBuf, SyncEpoch)>>,
}

impl DirSyncs {
    /// To be kept with a name that was just made.
    pub(super) fn now(&self) -> SyncEpoch {
        self.now.get()
    }

    /// A flush is about to begin.
    pub(super) fn begin(&self) -> SyncEpoch {
        self.now.set(SyncEpoch(self.now.get().0 + 1));
        self.now.get()
    }

    pub(super) fn succeeded(&self, dir: &Path, began: SyncEpoch) {
        let mut done = self.done.borrow_mut();
        if done.len() == KEPT_MAX {
            done.pop_front();
        }
        done.push_back((dir.to_owned(), began));
    }

    /// Whether the names that a directory had at a moment are durable.
    pub(super) fn covers(&self, dir: &Path, created: SyncEpoch) -> bool {
        self.done.borrow().iter().any(|(flushed, began)| *began > created && flushed == dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_covers_the_names_of_its_directory_from_before_it_began_once_it_has_succeeded() {
        let (dir_syncs, dir) = (DirSyncs::default(), Path::new("/t"));
        let before = dir_syncs.now();
        let began = dir_syncs.begin();
        let meanwhile = dir_syncs.now();
        assert!(!dir_syncs.covers(dir, before), "it may yet fail");
        dir_syncs.succeeded(dir, began);
        assert!(dir_syncs.covers(dir, before));
        assert!(!dir_syncs.covers(dir, meanwhile));
        assert!(!dir_syncs.covers(Path::new("/t/topic"), before));
    }
}
