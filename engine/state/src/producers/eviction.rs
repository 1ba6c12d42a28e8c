//! The choice of the producer that leaves a full table.
//!
//! That is normally the least recently used. But if a fleet is larger than the table and writes in turn, that
//! producer is the next to write or retry. Each miss would cause another, until all are forgotten. So
//! forgotten producers that return take each other's places, and the rest of the table stays as it is.

use super::{Producers, Slot};
use flumen_model::ProducerId;
use flumen_model::node::limits::PRODUCER_RETRY_WINDOW;
use std::collections::VecDeque;

/// Returning producers share 1/n of a full table, and at least this many places. A table that is no larger
/// evicts only by last use.
const RETURNING_DIVISOR: usize = 64;
const RETURNING_MIN: usize = 8;

/// The state of a table that has evicted a producer which might still have retried.
#[derive(Clone, Debug)]
pub(super) struct Overflow {
    /// The highest id of an evicted producer that might still have retried. Ids are allocated in order, so a
    /// higher one is a new producer.
    highest_evicted: ProducerId,
    /// The last producers that have returned, oldest first.
    returned: VecDeque<ProducerId>,
    /// The evictions since the last [`Producers::take_early_evictions`].
    unreported: u64,
}

impl Producers {
    /// While this is set, each new producer replaces a known one, as it does at the table's own limit.
    pub fn set_growth_stopped(&mut self, is_stopped: bool) {
        self.is_growth_stopped = is_stopped;
    }

    /// The number of evicted producers that might still have retried, since the last call.
    pub fn take_early_evictions(&mut self) -> u64 {
        self.overflow.as_mut().map_or(0, |overflow| std::mem::take(&mut overflow.unreported))
    }

    /// Evicts one producer if the table has no space for `added`, which it has just admitted.
    pub(super) fn make_space_for(&mut self, added: ProducerId) {
        if !self.is_growth_stopped && self.known <= self.producers_max + self.pinned.len() {
            return;
        }
        let is_evictable = |slot: &&Slot| slot.producer != added && !self.pinned.contains(&slot.producer);
        let Some(oldest) = self.by_last_use().find(is_evictable) else { return };
        let mut victim = oldest.producer;
        if self.may_retry(oldest) {
            victim = self.replace_returned(added).unwrap_or(victim);
            self.record_early_eviction(victim);
        }
        self.forget(self.by_id[&victim]);
    }

    fn may_retry(&self, slot: &Slot) -> bool {
        u64::from(self.clock - slot.used_at) < PRODUCER_RETRY_WINDOW.as_secs()
    }

    /// If `added` is a returning producer and their places are taken, returns the one that it replaces.
    fn replace_returned(&mut self, added: ProducerId) -> Option<ProducerId> {
        let overflow = self.overflow.as_mut()?;
        if added > overflow.highest_evicted || self.producers_max <= RETURNING_MIN {
            return None;
        }
        overflow.returned.push_back(added);
        if overflow.returned.len() <= (self.known / RETURNING_DIVISOR).max(RETURNING_MIN) {
            return None;
        }
        let first = overflow.returned.pop_front()?;
        // It may have expired, or have started a transaction.
        let is_known = self.slots[*self.by_id.get(&first)?].history.is_known();
        (is_known && first != added && !self.pinned.contains(&first)).then_some(first)
    }

    fn record_early_eviction(&mut self, producer: ProducerId) {
        let overflow = self.overflow.get_or_insert_with(|| {
            Box::new(Overflow { highest_evicted: producer, returned: VecDeque::new(), unreported: 0 })
        });
        overflow.highest_evicted = overflow.highest_evicted.max(producer);
        // A snapshot has no times, so a restored producer may have been idle for a day.
        overflow.unreported += u64::from(!self.slots[self.by_id[&producer]].is_restored);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producers::{BatchSequence, Check};
    use flumen_model::{Offset, UnixMillis};

    /// Sends a producer's batch, and returns whether it was stored.
    fn send(table: &mut Producers, id: i64, base_sequence: i32) -> bool {
        let batch = BatchSequence { producer: ProducerId(id), epoch: 0, base_sequence, count: 1 };
        let is_fresh = table.check(&batch).expect("no producer is refused") == Check::Fresh;
        if is_fresh {
            table.replay(&batch, Offset(base_sequence as u64), UnixMillis(0));
        }
        is_fresh
    }

    #[test]
    fn a_fleet_above_the_limit_gets_about_as_many_duplicates_as_it_has_producers_too_many() {
        for (fleet, step) in [(1001, 1), (1200, 1), (1200, 7), (3000, 1)] {
            let mut table = Producers::new(1000);
            let ids = || (0..fleet).map(move |number| number * step % fleet);
            for sequence in 0..4 {
                assert!(ids().all(|id| send(&mut table, id, sequence)));
            }
            let duplicates = ids().filter(|id| send(&mut table, *id, 3)).count() as i64;
            assert!(duplicates <= fleet - 1000 + 50, "{duplicates} of {fleet}");
            assert_eq!(table.len(), 1000);
            assert!(table.take_early_evictions() > 0);
            assert_eq!(table.take_early_evictions(), 0);
        }
    }

    #[test]
    fn short_lived_producers_replace_the_oldest() {
        let mut table = Producers::new(100);
        for id in 0..1000 {
            send(&mut table, id, 0);
        }
        assert!((900..1000).all(|id| !send(&mut table, id, 0)));
    }

    #[test]
    fn the_eviction_of_an_idle_or_restored_producer_is_not_reported() {
        let mut table = Producers::new(100);
        assert!((0..100).all(|id| send(&mut table, id, 0)));
        table.advance_clock(300);
        assert!((100..200).all(|id| send(&mut table, id, 0)));
        assert_eq!(table.take_early_evictions(), 0);

        let mut bytes = bytes::BytesMut::new();
        table.snapshot(&mut bytes);
        let mut table = Producers::restore(&bytes, 100).unwrap();
        assert!((200..301).all(|id| send(&mut table, id, 0)));
        assert_eq!(table.take_early_evictions(), 1);
    }

    #[test]
    fn a_table_whose_growth_is_stopped_keeps_its_size() {
        let mut table = Producers::new(1000);
        for id in 0..100 {
            table.set_growth_stopped(id >= 50);
            send(&mut table, id, 0);
        }
        assert_eq!((table.len(), table.take_early_evictions()), (50, 50));
    }
}
