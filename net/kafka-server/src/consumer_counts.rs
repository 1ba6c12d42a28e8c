//! The number of consumer connections on each core. A consumer migrates to the core of its partitions only
//! while that keeps the cores balanced; otherwise all subscribers of a feed would end up on one core.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A core attracts consumers until it has this many more than the core that they come from.
const IMBALANCE_MAX: usize = 32;

/// The counts of one node.
#[derive(Clone, Debug)]
pub struct ConsumerCounts(Arc<[AtomicUsize]>);

/// One consumer, which is counted until this is dropped.
pub(crate) struct CountedConsumer {
    counts: ConsumerCounts,
    core: usize,
}

impl ConsumerCounts {
    /// The counts of a node without consumers.
    pub fn new(cores: usize) -> ConsumerCounts {
        ConsumerCounts((0..cores).map(|_| AtomicUsize::new(0)).collect())
    }

    pub(crate) fn add(&self, core: usize) -> CountedConsumer {
        self.0[core].fetch_add(1, Ordering::Relaxed);
        CountedConsumer { counts: self.clone(), core }
    }
}

impl CountedConsumer {
    /// Whether this consumer may migrate to `core`.
    pub(crate) fn may_move_to(&self, core: usize) -> bool {
        let count = |core: usize| self.counts.0[core].load(Ordering::Relaxed);
        count(core) < count(self.core) + IMBALANCE_MAX
    }
}

impl Drop for CountedConsumer {
    fn drop(&mut self) {
        self.counts.0[self.core].fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_subscribers_gather_on_one_core_and_many_stay_spread() {
        let on_first_core = |subscribers: usize| {
            let counts = ConsumerCounts::new(2);
            let arrive = |number| {
                let consumer = counts.add(number % 2);
                if consumer.may_move_to(0) { counts.add(0) } else { consumer }
            };
            Vec::from_iter((0..subscribers).map(arrive)).iter().filter(|one| one.core == 0).count()
        };
        assert_eq!(on_first_core(30), 30);
        assert!((500..=520).contains(&on_first_core(1000)));
    }
}
