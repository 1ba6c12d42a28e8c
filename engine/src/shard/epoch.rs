//! Leader epoch lookups by binary search over the batches. Each batch carries its leader epoch and epochs
//! only grow along the log, so no index is needed.

use super::Shard;
use crate::ReadFrom;
use crate::partition::Partition;
use flumen_io::IoBackend;
use flumen_model::batch::{BatchView, Batches};
use flumen_model::{Code, Offset, Result};
use std::rc::Rc;

impl<B: IoBackend> Shard<B> {
    /// Kafka's `OffsetForLeaderEpoch`: the newest epoch up to `epoch` that has records, and the offset where
    /// the next epoch starts. `None` for an epoch above the current one. If all records have later epochs,
    /// the result is `epoch` with the first record's offset.
    ///
    /// # Errors
    /// As [`Shard::read`].
    pub async fn epoch_end(
        self: &Rc<Self>,
        partition: &Rc<Partition<B>>,
        epoch: u32,
    ) -> Result<Option<(u32, Offset)>> {
        let end = partition.readable_end()?;
        let newest = partition.leader_epoch().0;
        if epoch > newest {
            return Ok(None);
        }
        // No offset is assigned twice, so an end that is too high is harmless, and the search needs no
        // object.
        let mut search = EpochSearch::new(epoch, partition.remote().local_start(), end);
        while epoch < newest
            && let Some(middle) = search.middle()
        {
            let run = match self.read(partition, middle, 1, ReadFrom::Leader).await {
                // The log start offset has moved past it in the meantime.
                Err(error) if error.code == Code::OffsetOutOfRange && partition.log_start() > middle => {
                    search.low = partition.remote().local_start();
                    continue;
                }
                run => run?,
            };
            let batch = run.first().and_then(|run| Batches::new(run).next());
            search.observe(middle, batch.as_ref().map(BatchEpoch::of));
        }
        Ok(Some((search.found, search.end.max(search.low))))
    }

    /// The leader epoch of the batch that holds `offset`; at the end of the log, the current epoch. It is
    /// unknown for a batch that is only in the object store.
    ///
    /// # Errors
    /// As [`Shard::read`].
    pub async fn epoch_at(
        self: &Rc<Self>,
        partition: &Rc<Partition<B>>,
        offset: Offset,
    ) -> Result<Option<u32>> {
        if offset >= partition.readable_end()? {
            return Ok(Some(partition.leader_epoch().0));
        }
        if partition.remote().serves(offset) {
            return Ok(None);
        }

        if let Some((_, epoch)) = partition.start_epoch.get().filter(|(start, _)| *start == offset) {
            return Ok(Some(epoch));
        }

        let run = self.read(partition, offset, 1, ReadFrom::Leader).await?;
        let epoch =
            run.first().and_then(|run| Batches::new(run).next()).map(|batch| BatchEpoch::of(&batch).epoch);

        // Only the log start is cached. Clients request it repeatedly, and its batch has usually left the
        // cache.
        if offset == partition.log_start() {
            partition.start_epoch.set(epoch.map(|epoch| (offset, epoch)));
        }
        Ok(epoch)
    }
}

/// The fields of a batch that the search needs.
#[derive(Clone, Copy)]
struct BatchEpoch {
    epoch: u32,
    base_offset: Offset,
    next_offset: Offset,
}

impl BatchEpoch {
    fn of(batch: &BatchView<'_>) -> BatchEpoch {
        let epoch = u32::try_from(batch.leader_epoch()).unwrap_or(0);
        BatchEpoch { epoch, base_offset: batch.base_offset(), next_offset: batch.next_offset() }
    }
}

/// A binary search for the first offset from which all batches have later epochs. It lies between `low` and
/// `high`, and each probe at least halves that range, even where batches are missing.
struct EpochSearch {
    epoch: u32,
    low: Offset,
    high: Offset,
    /// The newest epoch seen that is not later than the wanted one.
    found: u32,
    /// The base offset of the first later batch seen, or the end of the log.
    end: Offset,
}

impl EpochSearch {
    fn new(epoch: u32, start: Offset, end: Offset) -> EpochSearch {
        EpochSearch { epoch, low: start, high: end, found: epoch, end }
    }

    /// The offset to probe next.
    fn middle(&self) -> Option<Offset> {
        (self.low < self.high).then(|| Offset(self.low.0 + (self.high.0 - self.low.0) / 2))
    }

    /// Narrows the range, given the first batch that ends after `middle`, if any.
    fn observe(&mut self, middle: Offset, batch: Option<BatchEpoch>) {
        match batch {
            Some(batch) if batch.epoch <= self.epoch => {
                self.found = batch.epoch;
                self.low = batch.next_offset.max(middle.plus(1));
            }
            later => {
                self.end = later.map_or(self.end, |batch| batch.base_offset);
                self.high = middle;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Searches a log of these batches, and panics if that takes more probes than a binary search may.
    fn search(epoch: u32, start: Offset, end: Offset, batches: &[BatchEpoch]) -> (u32, Offset) {
        let mut search = EpochSearch::new(epoch, start, end);
        for _ in 0..=64 {
            let Some(middle) = search.middle() else { return (search.found, search.end.max(search.low)) };
            search.observe(middle, batches.iter().find(|batch| batch.next_offset > middle).copied());
        }
        panic!("the search does not terminate between {} and {}", search.low, search.high);
    }

    proptest! {
        #[test]
        fn an_epoch_ends_where_the_next_one_starts_despite_gaps(
            made in prop::collection::vec((0u64..40, 1u64..30, 0u32..3), 0..30),
            epoch in 0u32..40,
            start in 0u64..60,
            behind in 0u64..20,
        ) {
            let (mut next, mut newest) = (0, 0);
            let batches = made.into_iter().map(|(gap, count, newer)| {
                newest += newer;
                let base_offset = Offset(next + gap);
                next = base_offset.0 + count;
                BatchEpoch { epoch: newest, base_offset, next_offset: Offset(next) }
            });
            let batches: Vec<BatchEpoch> = batches.collect();
            let end = Offset(next + behind);
            let start = Offset(start).min(end);
            let left = || batches.iter().filter(|batch| batch.next_offset > start);
            let older = left().rfind(|batch| batch.epoch <= epoch).map_or(epoch, |batch| batch.epoch);
            let later = left().find(|batch| batch.epoch > epoch).map_or(end, |batch| batch.base_offset);
            prop_assert_eq!(search(epoch, start, end, &batches), (older, later.max(start)));
        }
    }
}
