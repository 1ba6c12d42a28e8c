//! The wake-up state of a fetch or an acquire request that waits on a shard.

use flumen_engine::Watcher;
use flumen_io::local::Notify;
use std::cell::{Cell, RefCell};

/// The watcher of one waiting request. Its keys are the indexes of the request's partitions.
#[derive(Default)]
pub struct FetchWaiter {
    /// The partitions that have changed since they were read, and for each whether it is in that list.
    changed: RefCell<(Vec<usize>, Vec<bool>)>,
    /// Appends do not wake the request until they add up to this many bytes.
    bytes_missing: Cell<usize>,
    must_complete: Cell<bool>,
    wake: Notify,
}

impl FetchWaiter {
    pub(crate) fn complete(&self) {
        self.must_complete.set(true);
        self.wake.notify_one();
    }

    /// Whether the request must complete now with the data that it has.
    #[inline]
    pub fn must_complete(&self) -> bool {
        self.must_complete.get()
    }

    /// Waits until a partition changes or the request must complete.
    pub async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Takes the partitions that have changed, in the order of the request. Until
    /// [`FetchWaiter::sleep_through`], every change wakes the request again.
    pub(crate) fn take_changed(&self) -> Vec<usize> {
        self.bytes_missing.set(0);
        let (list, is_listed) = &mut *self.changed.borrow_mut();
        list.iter().for_each(|part| is_listed[*part] = false);
        list.sort_unstable();
        std::mem::take(list)
    }

    /// Ignores further appends until they add up to `bytes`. Reading after each would cost time that is
    /// quadratic in their number.
    pub(crate) fn sleep_through(&self, bytes: usize) {
        self.bytes_missing.set(bytes);
    }

    fn add_changed(&self, part: usize) {
        let (list, is_listed) = &mut *self.changed.borrow_mut();
        if is_listed.len() <= part {
            is_listed.resize(part + 1, false);
        }
        if !std::mem::replace(&mut is_listed[part], true) {
            list.push(part);
        }
    }
}

impl Watcher for FetchWaiter {
    fn on_progress(&self, key: u64) {
        self.add_changed(key as usize);
        self.wake.notify_one();
    }

    fn on_appended(&self, key: u64, bytes: usize) {
        self.add_changed(key as usize);
        self.bytes_missing.set(self.bytes_missing.get().saturating_sub(bytes));
        if self.bytes_missing.get() == 0 {
            self.wake.notify_one();
        }
    }
}
