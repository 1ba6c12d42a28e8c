//! The memory that the job indexes of a shard's queues share.

use crate::shares::IndexAllowance;
use std::cell::Cell;
use std::rc::Rc;

/// An index always gets this much, so that a queue with few waiting jobs never depends on the others.
const INDEX_BYTES_MIN: usize = 64 << 10;

pub(crate) struct IndexBudget {
    limit: usize,
    used: Cell<usize>,
}

impl IndexBudget {
    pub(crate) fn new(limit: usize) -> Rc<IndexBudget> {
        Rc::new(IndexBudget { limit, used: Cell::new(0) })
    }
}

/// One index's part of the budget. Dropping it frees that.
pub(super) struct IndexAccount {
    budget: Rc<IndexBudget>,
    bytes: usize,
}

impl IndexAccount {
    pub(super) fn new(budget: &Rc<IndexBudget>) -> IndexAccount {
        IndexAccount { budget: budget.clone(), bytes: 0 }
    }

    pub(super) fn allowance(&self) -> IndexAllowance {
        let limit = self.budget.limit;
        let used = self.budget.used.get();
        IndexAllowance {
            bytes: limit.saturating_sub(used - self.bytes).max(INDEX_BYTES_MIN),
            has_spare: used < limit / 2,
        }
    }

    pub(super) fn set(&mut self, bytes: usize) {
        self.budget.used.update(|used| used - self.bytes + bytes);
        self.bytes = bytes;
    }
}

impl Drop for IndexAccount {
    fn drop(&mut self) {
        self.set(0);
    }
}
