//! The removal of idle producers from the table.

use super::{NONE, Producers};
use flumen_model::ProducerId;
use std::collections::BTreeMap;
use std::time::Duration;

impl Producers {
    /// Makes all producers older.
    pub fn advance_clock(&mut self, seconds: u32) {
        self.clock = self.clock.saturating_add(seconds);
    }

    /// Forgets selected producers that have been idle for at least `idle`, least recently used first, until
    /// `keep` producers are left. One with an open transaction or a batch in flight always stays.
    pub fn forget_idle(&mut self, idle: Duration, keep: usize, is_selected: impl Fn(ProducerId) -> bool) {
        let mut next = self.oldest;
        let before = self.known;
        while self.known > keep
            && let Some(slot) = self.slots.get(next)
            && Duration::from_secs((self.clock - slot.used_at).into()) >= idle
        {
            let key = std::mem::replace(&mut next, slot.newer);
            if slot.newest_pending == NONE
                && !self.pinned.contains(&slot.producer)
                && is_selected(slot.producer)
            {
                self.forget(key);
            }
        }
        if self.known < before && self.slots.capacity() > 3 * self.slots.len() {
            self.shrink_slots();
        }
    }

    /// Forgets all committed batches. The batches in flight stay.
    pub fn forget_all(&mut self) {
        self.pinned.clear();
        while self.known > 0 {
            let key = self.oldest;
            self.forget(key);
            if let Some(slot) = self.slots.get_mut(key) {
                slot.evicted = None;
            }
        }
    }

    fn shrink_slots(&mut self) {
        let mut moves = BTreeMap::new();
        self.slots.compact(|_, from, to| moves.insert(from, to).is_none());
        let links = self.slots.iter_mut().flat_map(|(_, slot)| [&mut slot.newer, &mut slot.older]);
        let queued = self.queue.iter_mut().map(|pending| &mut pending.slot);
        for key in
            links.chain(queued).chain(self.by_id.values_mut()).chain([&mut self.newest, &mut self.oldest])
        {
            *key = moves.get(key).copied().unwrap_or(*key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producers::BatchSequence;
    use flumen_model::{Offset, UnixMillis};

    fn batch(producer: u64, epoch: i16, base_sequence: i32) -> BatchSequence {
        BatchSequence { producer: ProducerId(producer as i64), epoch, base_sequence, count: 1 }
    }

    fn restored(table: &Producers) -> Vec<(i64, i32)> {
        let mut bytes = bytes::BytesMut::new();
        table.snapshot(&mut bytes);
        let table = Producers::restore(&bytes, 1000).unwrap();
        table.describe().map(|one| (one.producer.0, one.newest.first_sequence)).collect()
    }

    #[test]
    fn expiry_frees_memory_and_spares_recent_pinned_and_in_flight_producers() {
        let mut table = Producers::new(1000);
        for id in 0..1000 {
            table.advance_clock(1);
            table.replay(&batch(id, 0, 0), Offset(id), UnixMillis(0));
        }
        table.set_pinned(ProducerId(300), true);
        table.prepare(1, &batch(500, 0, 1), Offset(1000), UnixMillis(0));
        table.forget_idle(Duration::from_secs(2), 0, |_| true);
        table.commit(1);
        assert_eq!(restored(&table), [(300, 0), (500, 1), (998, 0), (999, 0)]);
        assert!(table.slots.capacity() < 10);
    }

    #[test]
    fn an_older_epoch_from_a_leader_that_forgot_the_producer_leaves_a_valid_snapshot() {
        let mut table = Producers::new(10);
        for (offset, batch) in (0..).zip([batch(1, 5, 0), batch(2, 0, 0), batch(1, 4, 7)]) {
            table.replay(&batch, Offset(offset), UnixMillis(0));
        }
        assert_eq!(restored(&table), [(1, 7), (2, 0)]);
    }

    #[test]
    fn the_snapshot_of_a_release_that_ignored_the_older_epoch_opens() {
        let mut table = Producers::new(10);
        table.replay(&batch(1, 5, 0), Offset(0), UnixMillis(0));
        table.replay(&batch(2, 0, 0), Offset(1), UnixMillis(0));
        let key = table.by_id[&ProducerId(1)];
        table.unlink(key);
        table.link_newest(key);
        assert_eq!(restored(&table), [(1, 0), (2, 0)]);
    }
}
