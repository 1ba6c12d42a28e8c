//! Migration of segments without timestamps. Early versions stored a batch's max timestamp as the producer
//! sent it, and some producers leave it at -1. The batch headers have a base timestamp too, so these segments
//! are read once in the background and their indexes are updated.

use crate::segment::files::{Checked, FileKind, ReadFault};
use crate::segment::format::sealed::SealedSegment;
use crate::segment::format::seed::SegmentSeed;
use crate::segment::read::budget::ReadBudget;
use crate::segment::read::reader::SegmentReader;
use crate::segment::read::splitter::{BatchSplitter, Malformed, Verdict};
use crate::segment::read::view::SegmentView;
use crate::segment::repair::Repairer;
use crate::segment::repair::index_rebuild::IndexRebuild;
use flumen_io::IoBackend;
use flumen_model::Result;
use flumen_model::batch::{BatchView, Batches};
use flumen_model::node::limits::CHUNK_BYTES;
use std::rc::Rc;

/// The max timestamp of data that was not examined yet.
pub(in crate::segment) const UNKNOWN_TIMESTAMP: i64 = -1;
/// The max timestamp of data that was examined and has no timestamp.
const NO_TIMESTAMP: i64 = -2;

impl<B: IoBackend> Repairer<'_, B> {
    /// Whether any segment has no timestamp and was not examined yet.
    pub fn has_unknown_timestamps(self) -> bool {
        let inner = self.segments.inner();
        let is_unknown = |max_timestamp: i64| max_timestamp == UNKNOWN_TIMESTAMP;
        inner.sealed.iter().any(|segment| is_unknown(segment.max_timestamp))
            || inner.active.as_ref().is_some_and(|active| is_unknown(active.first_timestamp))
    }

    /// Examines the segments that have no timestamp, and updates their indexes. The new timestamps take
    /// effect at once, and are durable with the next checkpoint.
    ///
    /// # Errors
    /// `Corrupt` if a segment is corrupt, or an I/O error. The call can be retried.
    pub async fn index_timestamps(self, backend: &B, budget: &ReadBudget) -> Result<()> {
        self.index_active_timestamps(backend).await?;
        let unknown: Vec<SealedSegment> = {
            let inner = self.segments.inner();
            inner
                .sealed
                .iter()
                .filter(|segment| segment.max_timestamp == UNKNOWN_TIMESTAMP)
                .copied()
                .collect()
        };
        for segment in unknown {
            let view = SegmentView::Sealed(segment);
            let times = match self.times(backend, budget, &view).await {
                // It was trimmed or replaced meanwhile.
                Err(_) if !self.segments.is_listed(segment.id()) => continue,
                times => times?,
            };
            self.store_timestamps(backend, segment, &times).await?;
        }
        Ok(())
    }

    /// Handles an active segment whose first batch has no timestamp, and which would never roll by age. If it
    /// has blocks on disk, it is sealed and examined like the others. Otherwise it is examined in memory.
    async fn index_active_timestamps(self, backend: &B) -> Result<()> {
        let _write_lock = self.segments.write_lock.acquire(1).await;
        self.segments.check_failed()?;
        let active =
            self.segments.inner().active.clone().filter(|active| active.first_timestamp == UNKNOWN_TIMESTAMP);
        let Some(mut active) = active.filter(|_| !self.segments.inner().writer.is_retired()) else {
            return Ok(());
        };
        if active.flushed_bytes > 0 {
            self.segments.writer().seal_active(backend).await?;
            // The timestamps from other producers need not be the latest in the segment.
            if let Some(sealed) = self.segments.inner_mut().sealed.last_mut() {
                sealed.max_timestamp = UNKNOWN_TIMESTAMP;
            }
            return Ok(());
        }
        let mut times = Batches::new(&active.tail).map(|batch| batch.max_timestamp().0);
        let first = times.next().unwrap_or(UNKNOWN_TIMESTAMP);
        let newest = times.fold(first, i64::max);
        let next = Rc::make_mut(&mut active);
        next.first_timestamp = first;
        next.max_timestamp = newest;
        next.metas[0].max_timestamp = newest;
        self.segments.inner_mut().active = Some(active);
        Ok(())
    }

    /// The largest timestamp of the batches that start in each chunk.
    async fn times(self, backend: &B, budget: &ReadBudget, view: &SegmentView) -> Checked<Vec<i64>> {
        let mut times = vec![i64::MIN; view.entry_count() as usize];
        let mut reader = SegmentReader::new(self.segments, backend, budget, view, 0, view.bytes() as usize);
        let mut splitter = BatchSplitter::new(0);
        let mut classify = |batch: &BatchView<'_>, position: u64| {
            let time = &mut times[(position / CHUNK_BYTES as u64) as usize];
            *time = batch.max_timestamp().0.max(*time);
            Verdict::Skip
        };
        while let Some(piece) = reader.next().await? {
            splitter.feed(piece, &mut classify).map_err(|Malformed { position, what }| {
                ReadFault::new(&self.segments.path_of(view.id(), FileKind::Log), position, what)
            })?;
        }
        Ok(times)
    }

    async fn store_timestamps(self, backend: &B, segment: SealedSegment, times: &[i64]) -> Result<()> {
        let known = |time: i64| if time == UNKNOWN_TIMESTAMP { NO_TIMESTAMP } else { time };
        let max_timestamp = times.iter().copied().max().map_or(NO_TIMESTAMP, known);
        let _write_lock = self.segments.write_lock.acquire(1).await;
        self.segments.check_failed()?;
        let place = self.segments.inner().sealed.iter().position(|one| *one == segment);
        let Some(place) = place.filter(|_| !self.segments.inner().writer.is_retired()) else { return Ok(()) };
        let seed = SegmentSeed::of(self.segments.spec.seed, segment.id());
        let mut rebuild = IndexRebuild::new(segment.base_offset);
        for (chunk, &time) in (0..).zip(times) {
            let entry = self.segments.reader().entry(backend, &SegmentView::Sealed(segment), chunk).await?;
            rebuild.entries.push(Some(entry.with_max_timestamp(seed, known(time))));
        }
        let segment = SealedSegment { max_timestamp, ..segment };
        self.write_rebuilt_index(backend, &segment, &rebuild).await?;
        self.segments.inner_mut().sealed[place].max_timestamp = max_timestamp;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::segment::{BatchRef, OpenFiles, SegmentCorruption, Segments, SegmentsSpec, VerifyVisitor};
    use crate::{PartitionLabel, RollLimits};
    use bytes::Bytes;
    use flumen_io::Machine;
    use flumen_io::mem::{MemBackend, MemMachine, MemWorld};
    use flumen_model::batch::{BatchBuilder, Compression, assign, correct_max_timestamp};
    use flumen_model::{Offset, PartitionNumber, RaftGroupId, TopicId, UnixMillis};

    const ROLL: RollLimits = RollLimits { segment_bytes: 300_000, segment_ms: u64::MAX };
    const COUNT: u64 = 30;

    fn spec() -> SegmentsSpec<MemBackend> {
        let label =
            Rc::new(PartitionLabel::new(RaftGroupId(17), TopicId::from_random(5), PartitionNumber(0)));
        SegmentsSpec { dir: "/data/t/topic/0".into(), label, seed: 7, open_files: Rc::new(OpenFiles::new(3)) }
    }

    /// Batch `number` as sarama sent it and early versions stored it. Its one record has the timestamp 1,000
    /// × `number`.
    fn unknown(number: u64) -> BatchRef {
        let mut builder = BatchBuilder::new(1 << 20, Compression::None).expect("no codec is needed");
        let time = UnixMillis(1_000 * number as i64);
        builder.append(time, None, Some(&[number as u8; 40_000]), &[]).expect("it fits");
        let mut bytes = builder.finish().to_vec();
        assign(&mut bytes, Offset(number), 1);
        correct_max_timestamp(&mut bytes, UnixMillis(UNKNOWN_TIMESTAMP));
        let bytes = Bytes::from(bytes);
        BatchRef {
            index: number + 1,
            term: 1,
            base_offset: number,
            last_offset: number,
            max_timestamp: UNKNOWN_TIMESTAMP,
            padding: 0,
            bytes,
        }
    }

    struct Intact;

    impl VerifyVisitor for Intact {
        fn on_corruption(&mut self, corruption: SegmentCorruption) {
            panic!("{corruption:?}");
        }
    }

    #[test]
    fn batches_stored_without_a_max_timestamp_are_found_by_time_and_expire() {
        let main = |backend: MemBackend| async move {
            let budget = ReadBudget::new(512 * 1024, 128 * 1024);
            let old = Segments::empty(spec());
            (1..=COUNT).for_each(|number| old.push(unknown(number)));
            old.writer().flush(&backend, true, ROLL).await.expect("the disk is healthy");
            assert!(
                old.segments() > 3
                    && old.repairer().has_unknown_timestamps()
                    && old.max_timestamp().is_none()
            );
            let cutoff = UnixMillis(1_000 * COUNT as i64 - 5_000);
            let all = Offset(u64::MAX);
            assert_eq!(
                old.retention().expired_by_age(cutoff, all),
                None,
                "without timestamps nothing expires"
            );
            // The index has no timestamps yet, but the lookup still finds the batch.
            let find = async |segments: &Segments<MemBackend>, time: i64| {
                let found =
                    segments.reader().offset_for_time(&backend, &budget, Offset(0), UnixMillis(time)).await;
                found.expect("it is intact").map(|(offset, time)| (offset.0, time.0))
            };
            assert_eq!(find(&old, 12_500).await, Some((13, 13_000)));
            assert_eq!(find(&old, 1_000 * COUNT as i64 + 1).await, None);

            let segments = Segments::restore(spec(), &old.state());
            segments.repairer().index_timestamps(&backend, &budget).await.expect("the disk is healthy");
            assert!(!segments.repairer().has_unknown_timestamps());
            assert_eq!(segments.max_timestamp(), Some(UnixMillis(1_000 * COUNT as i64)));
            assert_eq!(find(&segments, 12_500).await, Some((13, 13_000)));
            let expired = segments
                .retention()
                .expired_by_age(cutoff, all)
                .expect("the oldest are over ten seconds old");
            assert!((14..=COUNT - 4).contains(&expired.0), "{expired}");
            // The files match both the old and the new state, since a crash may prevent the new checkpoint.
            for state in [old.state(), segments.state()] {
                Segments::restore(spec(), &state).repairer().verify(&backend, &budget, &mut Intact).await;
            }
        };
        MemMachine::new(MemWorld::new(), 5).run(vec![main]).expect("the run ends");
    }

    #[test]
    fn an_active_segment_that_began_without_a_timestamp_is_examined_despite_later_timestamps() {
        let main = |backend: MemBackend| async move {
            let mixed = Segments::empty(spec());
            let known = BatchRef { max_timestamp: 2_000, ..unknown(2) };
            [unknown(1), known, unknown(3)].into_iter().for_each(|batch| mixed.push(batch));
            mixed.writer().flush(&backend, true, ROLL).await.expect("the disk is healthy");
            assert_eq!((mixed.segments(), mixed.max_timestamp()), (1, Some(UnixMillis(2_000))));
            assert!(mixed.repairer().has_unknown_timestamps());
            let budget = ReadBudget::new(512 * 1024, 128 * 1024);
            mixed.repairer().index_timestamps(&backend, &budget).await.expect("the disk is healthy");
            assert_eq!((mixed.segments(), mixed.max_timestamp()), (1, Some(UnixMillis(3_000))));
            assert!(!mixed.repairer().has_unknown_timestamps());
            mixed.repairer().verify(&backend, &budget, &mut Intact).await;
        };
        MemMachine::new(MemWorld::new(), 5).run(vec![main]).expect("the run ends");
    }

    #[test]
    fn a_segment_that_is_only_in_memory_is_examined_without_io() {
        let main = |backend: MemBackend| async move {
            let small = Segments::empty(spec());
            let mut builder = BatchBuilder::new(1 << 20, Compression::None).expect("no codec is needed");
            builder.append(UnixMillis(9_000), None, Some(b"small"), &[]).expect("it fits");
            let bytes = builder.finish();
            small.push(BatchRef {
                index: 1,
                term: 1,
                base_offset: 0,
                last_offset: 0,
                max_timestamp: UNKNOWN_TIMESTAMP,
                padding: 0,
                bytes,
            });
            small.writer().flush(&backend, true, ROLL).await.expect("the disk is healthy");
            small
                .repairer()
                .index_timestamps(&backend, &ReadBudget::new(512 * 1024, 128 * 1024))
                .await
                .expect("nothing to read");
            assert_eq!(small.max_timestamp(), Some(UnixMillis(9_000)));
            assert!(backend.list_dir("/data".as_ref()).await.is_err(), "no file was created");
        };
        MemMachine::new(MemWorld::new(), 5).run(vec![main]).expect("the run ends");
    }
}
