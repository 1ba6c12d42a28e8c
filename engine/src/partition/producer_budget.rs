//! The hard limit on the producer states of a shard, and the record of the evictions that it and the
//! partitions' own limit have caused.

use crate::PartitionName;
use crate::producers::Producers;
use flumen_io::Mono;
use flumen_model::node::limits::{
    Limits, PRODUCER_BUDGET_FACTOR, PRODUCER_RETRY_WINDOW, PRODUCERS_PER_PARTITION_GUARANTEED,
};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The states that a shard's partitions may keep above their guaranteed ones.
pub(crate) struct ProducerBudget {
    max: usize,
    used: Cell<usize>,
    evictions: Cell<u64>,
    last_eviction: RefCell<Option<(Mono, EarlyEviction)>>,
}

/// The eviction of a producer that might still have retried. Such a retry is stored twice.
#[derive(Clone, Debug)]
pub struct EarlyEviction {
    /// The partition.
    pub partition: PartitionName,
    /// The setting to raise.
    pub setting: &'static str,
}

impl ProducerBudget {
    pub(crate) fn new(limits: &Limits) -> ProducerBudget {
        ProducerBudget {
            max: limits.producers_per_shard_max.saturating_mul(PRODUCER_BUDGET_FACTOR),
            used: Cell::new(0),
            evictions: Cell::new(0),
            last_eviction: RefCell::default(),
        }
    }

    /// The states above the limit. Recovery and snapshots restore a table whole.
    pub(super) fn excess(&self) -> usize {
        self.used.get().saturating_sub(self.max)
    }

    pub(super) fn record_evictions(&self, count: u64, eviction: EarlyEviction, now: Mono) {
        self.evictions.set(self.evictions.get() + count);
        self.last_eviction.replace(Some((now, eviction)));
    }

    /// The number of early evictions since the start.
    pub(crate) fn evictions(&self) -> u64 {
        self.evictions.get()
    }

    /// The last early eviction, while its producer may still retry.
    pub(crate) fn recent_eviction(&self, now: Mono) -> Option<EarlyEviction> {
        let (at, eviction) = self.last_eviction.borrow().clone()?;
        (now.since(at) < PRODUCER_RETRY_WINDOW).then_some(eviction)
    }
}

/// One partition's use of the budget, released on drop.
pub(super) struct BudgetShare {
    budget: Rc<ProducerBudget>,
    charged: Cell<usize>,
}

impl BudgetShare {
    pub(super) fn new(budget: Rc<ProducerBudget>) -> BudgetShare {
        BudgetShare { budget, charged: Cell::new(0) }
    }

    /// Charges the table's current size, and stops its growth while the budget is used up.
    #[inline]
    pub(super) fn update(&self, producers: &mut Producers) {
        let above = producers.len().saturating_sub(PRODUCERS_PER_PARTITION_GUARANTEED);
        let used = self.budget.used.get() - self.charged.replace(above) + above;
        self.budget.used.set(used);
        producers.set_growth_stopped(
            used >= self.budget.max && producers.len() >= PRODUCERS_PER_PARTITION_GUARANTEED,
        );
    }
}

impl Drop for BudgetShare {
    fn drop(&mut self) {
        self.budget.used.set(self.budget.used.get() - self.charged.get());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producers::BatchSequence;
    use flumen_model::{Offset, ProducerId, UnixMillis};

    /// The size of a table to which 5,000 producers have written.
    fn fill(share: &BudgetShare) -> usize {
        let mut table = Producers::new(100_000);
        for id in 0..5_000 {
            let batch = BatchSequence { producer: ProducerId(id), epoch: 0, base_sequence: 0, count: 1 };
            share.update(&mut table);
            table.replay(&batch, Offset(0), UnixMillis(0));
        }
        share.update(&mut table);
        table.len()
    }

    #[test]
    fn partitions_share_the_budget_above_their_guaranteed_states() {
        let limits = Limits { producers_per_shard_max: 100, ..Limits::production() };
        let budget = Rc::new(ProducerBudget::new(&limits));
        let shares = [(); 3].map(|()| BudgetShare::new(budget.clone()));
        assert_eq!(shares.each_ref().map(fill), [5_000, 4_096 + 96, 4_096]);
        drop(shares);
        assert_eq!(fill(&BudgetShare::new(budget)), 5_000);
    }
}
