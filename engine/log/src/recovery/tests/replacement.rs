//! Tests of segment replacement: what readers see, and which files remain.

mod failures;
mod horizon;

use super::bypass::{Fixture, incarnation, large};
use super::*;
use crate::segment::{SegmentCorruption, VerifyVisitor};
use crate::{Cleaning, Origin, Replacement, SourceOffsets};
use flumen_model::batch::Batches;
use std::ops::Range;
use std::path::PathBuf;
use std::pin::Pin;
use std::task::Poll;

const ROLL: RollLimits = RollLimits { segment_bytes: 1 << 20, segment_ms: u64::MAX };
const ALL: [u64; 12] = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11];
const KEPT: [u64; 4] = [1, 6, 7, 11];

fn cleaning(up_to: u64, purged: u64) -> Cleaning {
    Cleaning { mapped_from: Offset(0), up_to: Offset(up_to), purged: Offset(purged) }
}

fn cleaner(up_to: u64) -> Origin {
    Origin::Cleaner(cleaning(up_to, 0))
}

fn source(cleaned: u64, horizon: u64) -> SourceOffsets {
    SourceOffsets { cleaned: Offset(cleaned), horizon: Offset(horizon) }
}

fn code<T>(result: Result<T>) -> Option<Code> {
    result.err().map(|error| error.code)
}

fn dir() -> PathBuf {
    spec().partition_dir(TOPIC, PartitionNumber(0))
}

/// The names of the partition's files, without leading zeros.
fn files(world: &MemWorld) -> Vec<String> {
    let names = world.files().into_iter().filter_map(|(path, _)| {
        let (base_offset, rest) = path.strip_prefix(dir()).ok()?.to_str()?.split_once('.')?;
        Some(format!("{}.{rest}", base_offset.parse::<u64>().ok()?))
    });
    names.collect()
}

/// Runs a test on the segments 0..4 and 4..8, and the active segment 8..12.
fn with_three_segments<F: Future<Output = ()> + 'static>(
    test: impl FnOnce(Fixture) -> F + Send + 'static,
) -> MemWorld {
    let world = MemWorld::new();
    incarnation(&world, 1, |backend| async move {
        let fixture = Fixture::warm(&backend, initial_point()).await;
        for (offsets, is_sealed) in [(2..4, true), (4..8, true), (8..12, false)] {
            fixture.produce(1, offsets).await;
            if is_sealed {
                fixture.shard.seal_below(&fixture.log, Offset(12), &NoopEngine).await.expect("space");
            }
        }
        test(fixture).await;
    });
    world
}

/// Runs a test after a restart, which also ends with a power loss.
fn after_restart<F: Future<Output = ()> + 'static>(
    world: &MemWorld,
    test: impl FnOnce(Fixture) -> F + Send + 'static,
) {
    incarnation(world, 2, |backend| async move { test(Fixture::restarted(&backend).await).await });
}

struct Intact;

impl VerifyVisitor for Intact {
    fn on_corruption(&mut self, corruption: SegmentCorruption) {
        panic!("{corruption:?}");
    }
}

impl Fixture {
    async fn restarted(backend: &MemBackend) -> Fixture {
        let fixture = Fixture::again(backend).await;
        fixture.commit(fixture.open.clone()).await;
        fixture
    }

    async fn begin(&self, from: u64, kept: &[u64]) -> Result<Replacement<MemBackend>> {
        let mut replacement = self.shard.begin_replacement(&self.log, Offset(from), ROLL).await?;
        for offset in kept {
            self.shard.append_replacement(&mut replacement, &[large(1, *offset).data]).await?;
        }
        Ok(replacement)
    }

    async fn finish(&self, replacement: Replacement<MemBackend>, to: u64, origin: Origin) -> Result<()> {
        self.shard.commit_replacement(replacement, Offset(to), origin, &NoopEngine).await
    }

    async fn swap(&self, range: Range<u64>, kept: &[u64], origin: Origin) -> Result<()> {
        self.finish(self.begin(range.start, kept).await?, range.end, origin).await
    }

    async fn delete_replaced(&self) {
        self.shard.delete_replaced(&self.log, &NoopEngine).await.expect("the disk is healthy");
    }

    async fn compact(&self, range: Range<u64>, kept: &[u64]) {
        self.swap(range, kept, cleaner(12)).await.expect("the range is valid");
        self.delete_replaced().await;
    }

    /// What the engine does at startup.
    async fn clean_up(&self) {
        self.segments().retention().trim(&self.backend, self.log.log_start()).await.expect("deletes");
        self.segments().retention().remove_orphans(&self.backend).await.expect("deletes");
        self.delete_replaced().await;
    }

    /// The offsets of the batches that one read returns. Their bytes must be the original ones.
    async fn read_once(&self, from: u64) -> Result<Vec<u64>> {
        let budget = self.shard.budget();
        let end = self.log.high_watermark();
        let bytes =
            self.segments().reader().read(&self.backend, budget, Offset(from), end, 1 << 20).await?.concat();
        let offsets: Vec<u64> = Batches::new(&bytes).map(|batch| batch.base_offset().0).collect();
        assert!(bytes == offsets.iter().map(|offset| large(1, *offset).data).collect::<Vec<_>>().concat());
        Ok(offsets)
    }

    async fn offsets(&self) -> Vec<u64> {
        let mut all: Vec<u64> = Vec::new();
        loop {
            let from = all.last().map_or(self.log.log_start().0, |last| last + 1);
            match self.read_once(from).await.expect("it is intact") {
                read if read.is_empty() => return all,
                read => all.extend(read),
            }
        }
    }

    async fn verify(&self) {
        self.segments().repairer().verify(&self.backend, self.shard.budget(), &mut Intact).await;
    }

    fn files(&self) -> Vec<String> {
        files(&self.backend.world())
    }
}

#[test]
fn a_read_from_any_offset_returns_the_next_batch_that_is_left() {
    let check = async |fixture: &Fixture, kept: &[u64]| {
        for from in 0..=12 {
            let next = kept.iter().find(|offset| **offset >= from);
            assert_eq!(fixture.read_once(from).await.expect("intact").first(), next, "from {from}");
            let backend = &fixture.backend;
            let budget = fixture.shard.budget();
            let found = fixture
                .segments()
                .reader()
                .offset_for_time(backend, budget, Offset(from), UnixMillis(1))
                .await;
            assert_eq!(found.expect("intact").map(|(offset, _)| offset.0), next.copied());
        }
        fixture.verify().await;
    };
    let world = with_three_segments(move |fixture| async move {
        assert!(fixture.segments().cached_bytes() > 300_000, "the removed batches are cached");
        fixture.compact(0..4, &[1, 2]).await;
        fixture.compact(4..8, &[]).await;
        fixture.compact(8..12, &[9]).await;
        check(&fixture, &[1, 2, 9]).await;
        assert_eq!(fixture.files(), ["1.1.idx", "1.1.log", "9.3.idx", "9.3.log"]);
        assert_eq!(fixture.segments().cached_from(0, usize::MAX).len(), 12, "followers get every entry");
    });
    after_restart(&world, move |fixture| async move {
        check(&fixture, &[1, 2, 9]).await;
        fixture.compact(0..12, &[]).await;
        check(&fixture, &[]).await;
        fixture.produce(1, 12..13).await;
        assert_eq!(fixture.offsets().await, [12]);
    });
    after_restart(&world, |fixture| async move { assert_eq!(fixture.offsets().await, [12]) });
}

#[test]
fn a_partition_keeps_its_format_until_it_is_compacted() {
    with_three_segments(|fixture| async move {
        let format = || fixture.segments().state().encode()[0];
        let checkpoints = fixture.shard.stats().checkpoints;
        fixture.clean_up().await;
        assert_eq!((format(), fixture.shard.stats().checkpoints), (1, checkpoints));
        assert_eq!(fixture.files(), ["0.idx", "0.log", "4.idx", "4.log", "8.log"]);
        let first = fixture.segments().sealed_segments()[0];
        fixture.shard.mark_cleaned(&fixture.log, &first, cleaning(8, 0)).await.expect("it is listed");
        assert_eq!(format(), 2);
    });
}

/// Polls a future a number of times, and lets its I/O complete after each.
async fn advance<T>(
    backend: &MemBackend,
    future: &mut Pin<Box<impl Future<Output = T>>>,
    polls: usize,
) -> Option<T> {
    for _ in 0..polls {
        if let Poll::Ready(done) = std::future::poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await {
            return Some(done);
        }
        backend.sleep(Duration::from_millis(20)).await;
    }
    None
}

#[test]
fn readers_continue_when_their_segment_is_replaced_and_deleted() {
    with_three_segments(|fixture| async move {
        let backend = &fixture.backend;
        let segments = fixture.segments();
        let mut interrupted = 0;
        for (kind, polls) in (0..3).flat_map(|kind| (1..6).map(move |polls| (kind, polls))) {
            fixture.compact(0..12, &KEPT).await;
            let mut reader = Box::pin(async {
                match kind {
                    0 => assert_eq!(fixture.read_once(2).await, Ok(vec![6, 7, 11])),
                    1 => {
                        let found = segments.reader().offset_for_time(
                            backend,
                            fixture.shard.budget(),
                            Offset(2),
                            UnixMillis(1),
                        );
                        assert_eq!(found.await, Ok(Some((Offset(6), UnixMillis(1)))));
                    }
                    _ => fixture.verify().await,
                }
            });
            if advance(backend, &mut reader, polls).await.is_none() {
                interrupted += 1;
                fixture.compact(0..12, &KEPT).await;
                reader.await;
            }
        }
        assert!(interrupted >= 6, "{interrupted}");
        assert_eq!(fixture.files().len(), 2);
    });
}

#[test]
fn retention_may_pass_a_running_replacement() {
    for (log_start, left, names) in [(5, &KEPT[1..], 2), (12, &[][..], 0)] {
        let world = with_three_segments(move |fixture| async move {
            let replacement = fixture.begin(0, &KEPT).await.expect("space");
            fixture.log.move_log_start(Offset(log_start));
            fixture.checkpoint().await;
            fixture.shard.trim(&fixture.log, Offset(log_start)).await.expect("deletes");
            fixture.finish(replacement, 12, cleaner(12)).await.expect("the range is valid");
            fixture.delete_replaced().await;
            assert_eq!((&fixture.offsets().await[..], fixture.files().len()), (left, names));
            assert_eq!(code(fixture.read_once(1).await), Some(Code::OffsetOutOfRange));
        });
        after_restart(&world, move |fixture| async move { assert_eq!(fixture.offsets().await, left) });
    }
}

#[test]
fn retention_deletes_the_files_of_a_later_generation() {
    with_three_segments(|fixture| async move {
        fixture.compact(0..4, &[0, 1]).await;
        fixture.log.move_log_start(Offset(3));
        fixture.shard.trim(&fixture.log, Offset(3)).await.expect("deletes");
        assert_eq!(fixture.files(), ["4.idx", "4.log", "8.log"]);
        assert_eq!(fixture.offsets().await, ALL[4..]);
    });
}

#[test]
fn a_deleted_topic_leaves_no_file_of_a_running_replacement() {
    with_three_segments(|fixture| async move {
        fixture.swap(0..4, &[1], cleaner(12)).await.expect("the range is valid");
        let mut replacement = fixture.begin(4, &[6]).await.expect("space");
        fixture.shard.remove_raft_group(RAFT_GROUP);
        fixture.segments().retire().await;
        fixture.shard.delete_topic(TOPIC).await.expect("deletes");
        let appended = fixture.shard.append_replacement(&mut replacement, &[large(1, 7).data]).await;
        assert_eq!(code(appended), Some(Code::NotReady));
        assert_eq!(code(fixture.finish(replacement, 8, cleaner(12)).await), Some(Code::NotReady));
        assert_eq!(code(fixture.begin(4, &[6]).await), Some(Code::NotReady));
        assert!(fixture.files().is_empty());

        // A new replica may use the same names.
        fixture.backend.create_dir_all(&dir()).await.expect("space");
        for name in ["00000000000000000000.log", "00000000000000000006.2.log"] {
            fixture.backend.open(&dir().join(name), flumen_io::Access::WRITE).await.expect("space");
        }
        fixture.delete_replaced().await;
        assert_eq!(fixture.files(), ["0.log", "6.2.log"]);
    });
}

#[test]
fn an_aborted_or_invalid_replacement_changes_nothing() {
    with_three_segments(|fixture| async move {
        let mut replacement = fixture.begin(0, &[2]).await.expect("space");
        assert_eq!(code(fixture.begin(4, &[]).await), Some(Code::NotReady), "one at a time");
        let mut flipped = large(1, 3).data.to_vec();
        flipped[100] ^= 1;
        for wrong in [large(1, 2).data, large(1, 3).data.slice(..500), flipped.into()] {
            assert!(fixture.shard.append_replacement(&mut replacement, &[wrong]).await.is_err());
        }
        fixture.clean_up().await;
        assert!(fixture.files().contains(&"2.1.log".to_owned()), "the output is no orphan");
        drop(replacement);
        for (range, kept) in [(0..6, &[1][..]), (2..8, &[6]), (0..4, &[1, 6]), (8..13, &[11])] {
            assert_eq!(code(fixture.swap(range, kept, cleaner(12)).await), Some(Code::NotReady));
        }
        fixture.delete_replaced().await;
        assert_eq!(fixture.files(), ["0.idx", "0.log", "4.idx", "4.log", "8.idx", "8.log"]);
        assert_eq!(fixture.offsets().await, ALL);
        assert_eq!(fixture.segments().state().encode()[0], 1, "the format is unchanged");
        assert!(!fixture.segments().compaction().has_files_to_delete());
    });
}

#[test]
fn the_output_rolls_before_its_relative_offsets_overflow() {
    const FAR: u64 = 1 << 33;
    let world = with_three_segments(|fixture| async move {
        let origin = Origin::Backup(source(FAR, 0));
        assert_eq!(code(fixture.swap(13..FAR + 1, &[FAR], origin).await), Some(Code::NotReady));
        fixture.swap(0..FAR + 1, &[1, FAR], origin).await.expect("a backup extends its log");
        fixture.delete_replaced().await;
        assert_eq!((fixture.segments().segments(), fixture.log.high_watermark()), (2, Offset(FAR + 1)));
    });
    after_restart(&world, |fixture| async move { assert_eq!(fixture.offsets().await, [1, FAR]) });
}
