//! The tail cache of one partition: its newest batches, without gaps and oldest first. Batches that are
//! placed in a segment can be evicted; the pending ones after them cannot. Batches are never copied.

use crate::segment::BatchRef;
use crate::segment::format::abort_span::AbortSpan;
use bytes::Bytes;
use flumen_model::Offset;
use flumen_model::node::transactions::AbortedTransaction;
use std::collections::VecDeque;
use std::collections::vec_deque::Iter;

/// The memory of a cached batch besides its bytes: its places in two queues, and the allocator's headers.
const OVERHEAD_BYTES: usize = 160;

/// Growing a longer queue would stall the core.
const BATCHES_MAX: usize = 1 << 19;

impl BatchRef {
    /// The bytes that it counts towards the cache size.
    pub(crate) fn cache_cost(&self) -> usize {
        self.bytes.len() + self.padding as usize + OVERHEAD_BYTES
    }
}

/// The cached batches of one partition.
#[derive(Default)]
pub(crate) struct Cache {
    batches: VecDeque<BatchRef>,
    bytes: usize,
    /// The part of `bytes` whose batches a trim, [`BATCHES_MAX`] or an earlier eviction has dropped. The
    /// shard counts it until its eviction.
    cleared_bytes: usize,
    /// The number of batches at the end that are not placed in a segment yet.
    pending: usize,
    pending_bytes: u64,
    /// Every stored batch with records at or after this offset is cached.
    start: u64,
    /// The Raft index of the newest batch that is not cached.
    last_evicted: u64,
    /// `None` while no cached batch is an abort marker.
    aborts: Option<Box<CachedAborts>>,
}

/// The abort markers among the cached batches, in log order.
#[derive(Default)]
struct CachedAborts {
    markers: VecDeque<AbortedTransaction>,
    span: AbortSpan,
}

impl Cache {
    /// Creates an empty cache for a log whose segments hold everything below `start`, up to the batch with
    /// Raft index `last_evicted`.
    pub(crate) fn new(start: u64, last_evicted: u64) -> Cache {
        Cache { start, last_evicted, ..Cache::default() }
    }

    /// Appends the next committed batch.
    pub(crate) fn push(&mut self, batch: BatchRef) {
        if self.batches.len() >= BATCHES_MAX {
            self.cleared_bytes += self.drop_oldest(1);
        }
        self.bytes += batch.cache_cost();
        self.pending_bytes += batch.bytes.len() as u64;
        self.pending += 1;
        if let Some(aborted) = AbortedTransaction::of(&batch.bytes) {
            let aborts = self.aborts.get_or_insert_default();
            aborts.markers.push_back(aborted);
            aborts.span = aborts.span.max(aborted.into());
        }
        self.batches.push_back(batch);
    }

    /// The total cost of the batches that are not evicted.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The total size of the pending batches.
    pub(crate) fn pending_bytes(&self) -> u64 {
        self.pending_bytes
    }

    /// The batches that are not placed in a segment yet, oldest first.
    pub(crate) fn pending(&self) -> Iter<'_, BatchRef> {
        self.batches.range(self.batches.len() - self.pending..)
    }

    /// Records that the oldest `count` pending batches were placed in a segment.
    pub(crate) fn placed(&mut self, count: usize) {
        let bytes: usize = self.pending().take(count).map(|batch| batch.bytes.len()).sum();
        self.pending -= count;
        self.pending_bytes -= bytes as u64;
    }

    /// Evicts the oldest placed batches until `bytes` are freed. Returns the bytes freed.
    pub(crate) fn evict(&mut self, bytes: usize) -> usize {
        let cleared = self.cleared_bytes.min(bytes);
        let freed = cleared + self.drop_oldest(bytes - cleared);
        // A follower's runs do not come in their order, so one can end within a batch. The next run has the
        // rest.
        let surplus = freed.saturating_sub(bytes);
        self.cleared_bytes = self.cleared_bytes - cleared + surplus;
        self.bytes -= freed - surplus;
        freed - surplus
    }

    fn drop_oldest(&mut self, bytes: usize) -> usize {
        let mut freed = 0;
        while freed < bytes && self.batches.len() > self.pending {
            let batch = self.batches.pop_front().expect("the loop condition leaves a placed batch");
            freed += batch.cache_cost();
            self.start = self.start.max(batch.last_offset + 1);
            self.last_evicted = batch.index;
        }
        self.aborts.take_if(|aborts| {
            while aborts.markers.pop_front_if(|one| one.marker_offset.0 < self.start).is_some() {}
            aborts.markers.is_empty()
        });
        if self.batches.capacity() > 4 * self.batches.len() {
            self.batches.shrink_to(2 * self.batches.len());
        }
        freed
    }

    /// Drops all batches. The log continues at `start`.
    pub(crate) fn clear(&mut self, start: u64) {
        let last_evicted = self.batches.back().map_or(self.last_evicted, |last| last.index);
        *self = Cache { bytes: self.bytes, cleared_bytes: self.bytes, ..Cache::new(start, last_evicted) };
    }

    /// Records that batches up to `end` were backfilled or replaced in the segments without passing through
    /// the cache.
    pub(crate) fn note_backfilled(&mut self, end: u64) {
        self.start = self.start.max(end);
    }

    /// The Raft index of the newest batch that is not cached.
    pub(crate) fn last_evicted(&self) -> u64 {
        self.last_evicted
    }

    /// The offset from which all records are cached.
    pub(crate) fn start(&self) -> u64 {
        self.start
    }

    /// Whether all records from an offset on are cached.
    pub(crate) fn reaches(&self, from: u64) -> bool {
        from >= self.start
    }

    /// The transactions that begin below `end`, and whose abort marker is cached at or after `from`.
    pub(crate) fn aborted(&self, from: Offset, end: Offset) -> impl Iterator<Item = AbortedTransaction> {
        self.aborts.iter().flat_map(move |aborts| {
            let first = aborts.markers.partition_point(|one| one.marker_offset.0 < from.0.max(self.start));
            let later = aborts.markers.range(first..).copied();
            later
                .take_while(move |one| aborts.span.reaches_below(one.marker_offset.0, end.0))
                .filter(move |one| one.first_offset < end)
        })
    }

    /// The batches from a Raft index on, up to `bytes_max`. The first batch is returned even if it is larger.
    pub(crate) fn since_index(&self, index: u64, bytes_max: usize) -> Vec<BatchRef> {
        let first = self.batches.partition_point(|batch| batch.index < index);
        let mut bytes = 0;
        let within = self.batches.range(first..).take_while(|batch| {
            let is_first = bytes == 0;
            bytes += batch.bytes.len();
            is_first || bytes <= bytes_max
        });
        within.cloned().collect()
    }

    /// Appends to `out` the batches from the one that contains `from` (or the next one) up to the exclusive
    /// `end`, within `bytes_max`. The first batch is returned even if it is larger.
    pub(crate) fn read(&self, from: Offset, end: Offset, bytes_max: usize, out: &mut Vec<Bytes>) {
        let mut left = bytes_max;
        for (i, batch) in self.batches.range(self.position_of(from.0)..).enumerate() {
            if batch.last_offset >= end.0 || (i > 0 && batch.bytes.len() > left) {
                return;
            }
            left = left.saturating_sub(batch.bytes.len());
            out.push(batch.bytes.clone());
        }
    }

    /// The position of the first batch with records at or after an offset. Every batch has at least one offset,
    /// so a consumer near the end searches only the last few, which are still in the CPU's cache.
    fn position_of(&self, offset: u64) -> usize {
        let behind = self.batches.back().map_or(0, |last| (last.last_offset + 1).saturating_sub(offset));
        let mut high = self.batches.len();
        let mut low = high.saturating_sub(behind as usize);
        // The first probe is the result if each batch has one record.
        let mut probe = low;
        while low < high {
            match self.batches[probe].last_offset < offset {
                true => low = probe + 1,
                false => high = probe,
            }
            probe = low.midpoint(high);
        }
        low
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(cache: &mut Cache, offsets: std::ops::Range<u64>) {
        for at in offsets {
            let bytes = Bytes::from_static(&[0; 70]);
            cache.push(BatchRef {
                index: at,
                term: 1,
                base_offset: at,
                last_offset: at,
                max_timestamp: 0,
                padding: 0,
                bytes,
            });
            cache.placed(1);
        }
    }

    #[test]
    fn every_offset_is_found_among_batches_of_any_size() {
        for step in [1, 2, 7] {
            let mut cache = Cache::default();
            assert_eq!(cache.position_of(3), 0);
            for last_offset in (5..40).step_by(step).chain(50..60) {
                push(&mut cache, last_offset..last_offset + 1);
            }
            for offset in 0..70 {
                let expected = cache.batches.partition_point(|batch| batch.last_offset < offset);
                assert_eq!(cache.position_of(offset), expected, "offset {offset} in steps of {step}");
            }
        }
    }

    #[test]
    fn small_batches_count_with_their_overhead_and_leave_no_capacity_behind() {
        let mut cache = Cache::default();
        push(&mut cache, 0..1000);
        assert!(cache.bytes() >= 70_000 + cache.batches.capacity() * size_of::<BatchRef>());
        cache.evict(cache.bytes() / 1000 * 999);
        assert!(cache.batches.len() == 1 && cache.batches.capacity() < 10);
    }

    #[test]
    fn the_eviction_of_trimmed_batches_spares_later_ones() {
        let mut cache = Cache::default();
        push(&mut cache, 0..10);
        let counted = cache.bytes();
        cache.clear(10);
        push(&mut cache, 10..11);
        assert_eq!((cache.evict(counted), cache.start()), (counted, 10));
    }
}
