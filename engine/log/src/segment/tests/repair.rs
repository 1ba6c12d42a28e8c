//! Tests of repair: exactly the corrupt records are discarded or rewritten, and all others are served
//! unchanged.

use super::support::{DIR, VerifyResults, batch, batches, budget, check_read, outside, roll, run, spec};
use crate::segment::{BatchRef, Segments, SegmentsState};
use bytes::Bytes;
use flumen_io::mem::{MemBackend, MemWorld};
use flumen_io::rng::Rng;
use flumen_model::batch::Batches;
use flumen_model::{Code, Offset, UnixMillis};
use proptest::prelude::*;
use std::path::{Path, PathBuf};

const CHUNK: u64 = 65_536;

/// Stores the batches in a new world and returns the state. The last segment stays active.
fn stored(world: &MemWorld, all: &[BatchRef], segment_bytes: u64) -> Bytes {
    let all = all.to_vec();
    run(world, 1, move |backend| async move {
        let segments = Segments::empty(spec());
        all.into_iter().for_each(|batch| segments.push(batch));
        segments.writer().flush(&backend, true, roll(segment_bytes)).await.expect("space");
        let state = segments.state().encode();
        segments.writer().sync(&backend).await.expect("the disk is healthy");
        state
    })
}

fn restore(state: &Bytes) -> Segments<MemBackend> {
    Segments::restore(spec(), &SegmentsState::decode(state.clone()).expect("intact"))
}

fn file(base_offset: u64, extension: &str) -> PathBuf {
    Path::new(DIR).join(format!("{base_offset:020}.{extension}"))
}

/// Reads everything from the start like a consumer, and returns the concatenated batches.
async fn all_bytes(backend: &MemBackend, segments: &Segments<MemBackend>, bytes_max: usize) -> Vec<u8> {
    let mut next = segments.start_offset();
    let end = segments.end_offset();
    let mut out = Vec::new();
    while segments.skip_lost(next) < end {
        let runs = segments
            .reader()
            .read(backend, &budget(), next, end, bytes_max)
            .await
            .expect("the remaining records are intact");
        let last = runs.last().and_then(|run| Batches::new(run).last());
        let behind = last.expect("every read before the end makes progress").next_offset();
        assert!(behind > next);
        next = behind;
        runs.iter().for_each(|run| out.extend_from_slice(run));
    }
    out
}

/// The bytes of the batches outside the lost ranges. No batch may straddle a range boundary.
fn outside_of(all: &[BatchRef], lost: &[(Offset, Offset)]) -> Vec<u8> {
    let is_kept = |batch: &&BatchRef| {
        let (first, last) = (batch.base_offset, batch.last_offset);
        lost.iter().all(|&(from, to)| {
            let inside = (from.0..to.0).contains(&first);
            assert_eq!(inside, (from.0..to.0).contains(&last), "a range ends between batches");
            !inside
        })
    };
    all.iter().filter(is_kept).flat_map(|batch| batch.bytes.iter().copied()).collect()
}

/// Repairs, and checks the records served before and after a restart against the report. Returns the lost
/// ranges.
async fn repair_and_look(backend: &MemBackend, state: &Bytes, all: &[BatchRef]) -> Vec<(Offset, Offset)> {
    let segments = restore(state);
    let mut before = VerifyResults::default();
    segments.repairer().verify(backend, &budget(), &mut before).await;
    let repaired = segments.repairer().repair(backend, &budget(), Offset(0)).await.expect("space");
    assert_eq!(repaired.is_empty(), before.corruptions.is_empty(), "{:?}", before.corruptions);
    let expected = outside_of(all, &repaired.lost);
    assert!(all_bytes(backend, &segments, 100_000).await == expected, "everything else is served");
    segments.writer().sync(backend).await.expect("the disk is healthy");

    let segments = restore(&segments.state().encode());
    assert!(all_bytes(backend, &segments, 1).await == expected, "and after a restart");
    let mut after = VerifyResults::default();
    segments.repairer().verify(backend, &budget(), &mut after).await;
    assert_eq!((after.corruptions, after.lost), (vec![], vec![]), "accepted losses are not corruption");
    let again = segments.repairer().repair(backend, &budget(), Offset(0)).await.expect("space");
    assert!(again.is_empty(), "a second repair finds nothing: {again:?}");

    // A crash may lose the checkpoint but keep the rebuilt indexes. Corrupt data must not be served then
    // either.
    let segments = restore(state);
    for batch in all {
        let (from, end) = (Offset(batch.base_offset), segments.end_offset());
        match segments.reader().read(backend, &budget(), from, end, 1).await {
            Ok(got) => check_read(all, from.0, end.0, 1, &got),
            Err(error) => assert_eq!(error.code, Code::Corrupt),
        }
    }
    repaired.lost
}

#[test]
fn a_repair_discards_exactly_the_batches_that_touch_corrupt_chunks() {
    let world = MemWorld::new();
    let all = batches(5, 600, 3000, true);
    let state = stored(&world, &all, 600_000);
    for chunk in [3, 4, 7] {
        world.corrupt(file(0, "log"), chunk * CHUNK + 1000, 4).expect("there");
    }
    run(&world, 2, move |backend| async move {
        let lost = repair_and_look(&backend, &state, &all).await;
        let mut end = 0;
        let touched = |chunk: u64, start: u64, end: u64| start < (chunk + 1) * CHUNK && end > chunk * CHUNK;
        let in_first = all.iter().take_while(|batch| {
            end += batch.bytes.len() as u64;
            end <= 600_000
        });
        let mut position = 0;
        for batch in in_first {
            let start = position;
            position += batch.bytes.len() as u64;
            let is_hit = [3, 4, 7].into_iter().any(|chunk| touched(chunk, start, position));
            let is_lost = lost.iter().any(|&(from, to)| (from.0..to.0).contains(&batch.base_offset));
            assert_eq!(is_lost, is_hit, "offset {}", batch.base_offset);
        }
        assert_eq!(lost.len(), 2, "two ranges: {lost:?}");
    });
}

#[test]
fn a_lookup_by_time_skips_lost_ranges() {
    let world = MemWorld::new();
    let all = batches(9, 500, 3000, true);
    let state = stored(&world, &all, 600_000);
    for chunk in [0, 2, 3, 6] {
        world.corrupt(file(0, "log"), chunk * CHUNK + 40, 4).expect("there");
    }
    run(&world, 2, move |backend| async move {
        let segments = restore(&state);
        let lost = segments.repairer().repair(&backend, &budget(), Offset(0)).await.expect("space").lost;
        look_up_all(&backend, &segments, &all, &lost).await;
        // A lost range stays lost even if its bytes are intact again, so that all kinds of reads agree.
        for chunk in [0, 2, 3, 6] {
            outside().corrupt(file(0, "log"), chunk * CHUNK + 40, 4).expect("there");
        }
        look_up_all(&backend, &segments, &all, &lost).await;
        assert!(all_bytes(&backend, &segments, 100_000).await == outside_of(&all, &lost));
    });
}

async fn look_up_all(
    backend: &MemBackend,
    segments: &Segments<MemBackend>,
    all: &[BatchRef],
    lost: &[(Offset, Offset)],
) {
    let is_kept =
        |batch: &&BatchRef| !lost.iter().any(|(from, to)| (from.0..to.0).contains(&batch.base_offset));
    let kept: Vec<&BatchRef> = all.iter().filter(is_kept).collect();
    assert!(kept.len() < all.len());
    for timestamp in (999_800..1_005_400).step_by(13) {
        let from = timestamp as u64 % 1_000;
        let found =
            segments.reader().offset_for_time(backend, &budget(), Offset(from), UnixMillis(timestamp)).await;
        let expected = kept.iter().find(|b| b.last_offset >= from && b.max_timestamp >= timestamp);
        let expected = expected.map(|b| (Offset(b.base_offset.max(from)), UnixMillis(b.max_timestamp)));
        assert_eq!(found.expect("intact"), expected, "time {timestamp} from {from}");
    }
}

#[test]
fn a_whole_segment_can_be_lost_and_a_trim_drops_the_range() {
    for cut_to in [0, 5_000] {
        let world = MemWorld::new();
        // The third segment starts after an offset gap.
        let offset = |i: u64| if i < 42 { i } else { i + 100 };
        let all: Vec<BatchRef> = (0..80).map(|i| batch(i + 1, offset(i), 1, 7_000, 0)).collect();
        let state = stored(&world, &all, 150_000);
        world.cut(file(142, "log"), cut_to).expect("there");
        run(&world, 2, move |backend| async move {
            let lost = repair_and_look(&backend, &state, &all).await;
            assert_eq!(lost, [(Offset(142), Offset(163))]);
            let segments = restore(&state);
            segments.repairer().repair(&backend, &budget(), Offset(0)).await.expect("space");
            assert_eq!(segments.skip_lost(Offset(42)), Offset(163), "no batch is between");
            segments.retention().trim(&backend, Offset(170)).await.expect("deletes");
            assert_eq!(
                segments.state(),
                SegmentsState::decode(segments.state().encode()).expect("the disk is healthy")
            );
            assert_eq!(segments.skip_lost(Offset(150)), Offset(150), "the range is dropped");
        });
    }
}

#[test]
fn the_end_of_the_active_segment_can_be_lost_and_the_log_continues() {
    let world = MemWorld::new();
    let all: Vec<BatchRef> = (0..40).map(|i| batch(i + 1, i, 1, 7_000, 0)).collect();
    let state = stored(&world, &all, 1 << 20);
    world.corrupt(file(0, "log"), 4 * CHUNK + 7, 1).expect("there");
    run(&world, 2, move |backend| async move {
        let lost = repair_and_look(&backend, &state, &all).await;
        assert_eq!(lost, [(Offset(37), Offset(40))], "the last chunk, including its in-memory tail");
        let segments = restore(&state);
        segments.repairer().repair(&backend, &budget(), Offset(0)).await.expect("space");
        let end =
            segments.reader().read(&backend, &budget(), Offset(38), Offset(40), 1).await.expect("its end");
        assert!(end.is_empty(), "a reader in the lost range waits for new records");
        let next = batch(41, 40, 1, 9_000, 0);
        segments.push(next.clone());
        segments.writer().flush(&backend, true, roll(1 << 20)).await.expect("a new segment");
        segments.evict(usize::MAX);
        let read =
            segments.reader().read(&backend, &budget(), Offset(38), Offset(41), 1).await.expect("stored");
        assert_eq!(read, [next.bytes]);
    });
}

#[test]
fn verification_after_a_failed_read_finds_the_first_unservable_offset() {
    let world = MemWorld::new();
    let all: Vec<BatchRef> = (0..100).map(|i| batch(i + 1, i, 1, 4_000, 0)).collect();
    let state = stored(&world, &all, 10 << 20);
    for chunk in [2, 5] {
        world.corrupt(file(0, "log"), chunk * CHUNK, 1).expect("there");
    }
    run(&world, 3, move |backend| async move {
        let segments = restore(&state);
        assert_eq!(
            segments.repairer().find_corruption(&backend, &budget(), Offset(0)).await,
            None,
            "no read has failed yet"
        );
        let error = segments
            .reader()
            .read(&backend, &budget(), Offset(90), Offset(100), 1)
            .await
            .expect_err("corrupt");
        assert_eq!(error.code, Code::Corrupt);
        let corrupt_segment = segments
            .repairer()
            .find_corruption(&backend, &budget(), Offset(0))
            .await
            .expect("the corruption is confirmed");
        assert_eq!((corrupt_segment.from, corrupt_segment.corruption.position), (Offset(32), 2 * CHUNK));
        assert_eq!(
            segments.repairer().find_corruption(&backend, &budget(), Offset(0)).await,
            None,
            "no read has failed since"
        );
        segments.reader().read(&backend, &budget(), Offset(90), Offset(100), 1).await.expect_err("corrupt");
        let corrupt_segment = segments
            .repairer()
            .find_corruption(&backend, &budget(), Offset(70))
            .await
            .expect("after the log start offset");
        assert_eq!(corrupt_segment.from, Offset(80));
    });
}

#[test]
fn a_transient_read_error_is_not_corruption() {
    let world = MemWorld::new();
    let all: Vec<BatchRef> = (0..30).map(|i| batch(i + 1, i, 1, 4_000, 0)).collect();
    let state = stored(&world, &all, 10 << 20);
    run(&world, 3, move |backend| async move {
        let segments = restore(&state);
        outside().fail_next(flumen_io::mem::DiskOp::Read, ".log");
        let error =
            segments.reader().read(&backend, &budget(), Offset(0), Offset(30), 1).await.expect_err("failed");
        assert_eq!(error.code, Code::Corrupt);
        assert_eq!(segments.repairer().find_corruption(&backend, &budget(), Offset(0)).await, None);
        segments.reader().read(&backend, &budget(), Offset(0), Offset(30), 1).await.expect("intact");
    });
}

#[test]
fn corruption_in_both_data_and_index_loses_only_the_affected_chunks() {
    let world = MemWorld::new();
    let all = batches(21, 500, 3000, false);
    let state = stored(&world, &all, 900_000);
    world.corrupt(file(0, "log"), 5 * CHUNK + 9, 1).expect("there");
    // Corrupt the header, and the entries of the corrupt chunk, of an intact chunk, and of the chunk where
    // the scan could resume.
    for position in [20, 4096 + 5 * 64 + 8, 4096 + 9 * 64 + 8, 4096 + 6 * 64 + 1] {
        world.corrupt(file(0, "idx"), position, 1).expect("there");
    }
    run(&world, 2, move |backend| async move {
        let segments = restore(&state);
        segments
            .reader()
            .read(&backend, &budget(), Offset(0), Offset(10), 1)
            .await
            .expect_err("no index, no read");
        let corrupt_segment = segments
            .repairer()
            .find_corruption(&backend, &budget(), Offset(0))
            .await
            .expect("the corruption is confirmed");
        assert_eq!(corrupt_segment.from, Offset(0), "without an index nothing is found");
        let lost = repair_and_look(&backend, &state, &all).await;
        let mut position = 0;
        let hit = all.iter().filter(|batch| {
            let start = position;
            position += batch.bytes.len() as u64;
            position > 5 * CHUNK && start < 7 * CHUNK
        });
        let hit: Vec<u64> = hit.map(|batch| batch.base_offset).collect();
        assert_eq!(lost.len(), 1);
        assert_eq!(lost[0].0.0, hit[0]);
        assert!(lost[0].1.0 > *hit.last().expect("some"));
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn after_any_corruption_and_a_repair_every_record_outside_the_lost_ranges_is_served(
        seed in 0u64..1000,
        segment_bytes in prop::sample::select(vec![200_000u64, 700_000, 64 << 20]),
        flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u64>(), 0u8..8), 1..6),
        cut in prop::option::weighted(0.1, (any::<prop::sample::Index>(), any::<u64>())),
    ) {
        let world = MemWorld::new();
        let all = batches(seed, 400, 3000, seed % 2 == 0);
        let state = stored(&world, &all, segment_bytes);
        let files: Vec<(PathBuf, u64)> = world.files().into_iter().filter(|(_, size)| *size > 0).collect();
        if let Some((which, len)) = cut {
            let (path, size) = which.get(&files);
            world.cut(path, len % size).expect("there");
        }
        for (which, position, bit) in flips {
            let (path, _) = which.get(&files);
            let size = world.files().iter().find(|(other, _)| other == path).map_or(0, |found| found.1);
            if size > 0 {
                world.corrupt(path, position % size, 1 << bit).expect("there");
            }
        }
        run(&world, 2, move |backend| async move {
            repair_and_look(&backend, &state, &all).await;
        });
    }
}

#[test]
fn corrupt_records_are_rewritten_in_place() {
    for seed in 0..24 {
        let world = MemWorld::new();
        let mut rng = Rng::new(seed);
        let all = batches(seed, 300, 3000, seed % 2 == 0);
        let state = stored(&world, &all, 400_000);
        let sound = world.read_file(file(0, "log")).expect("there");
        match seed % 6 {
            5 => world.cut(file(0, "log"), 0).expect("there"),
            _ => (0..1 + rng.below(4)).for_each(|_| {
                world.corrupt(file(0, "log"), rng.below(sound.len() as u64), 1).expect("there");
            }),
        }
        run(&world, 2, move |backend| async move {
            let segments = restore(&state);
            let end = segments.end_offset();
            for batch in &all {
                let _ = segments.reader().read(&backend, &budget(), Offset(batch.base_offset), end, 1).await;
            }
            let corrupt_segment = segments
                .repairer()
                .find_corruption(&backend, &budget(), Offset(0))
                .await
                .expect("something is corrupt");
            segments.repairer().mark_for_rewrite(&corrupt_segment);
            while let Some((from, to)) = segments
                .repairer()
                .next_rewrite_range(&backend, &budget(), Offset(0))
                .await
                .expect("the disk is healthy")
            {
                let wanted = all.iter().filter(|one| one.base_offset >= from.0 && one.last_offset < to.0);
                let some: Vec<BatchRef> = wanted.take(1 + rng.below(5) as usize).cloned().collect();
                let reached = some.last().map_or(to, |last| Offset(last.last_offset + 1));
                segments.repairer().rewrite(&backend, &some, reached).await.expect("they fit");
            }
            assert!(!segments.repairer().needs_rewrite());
            let expected: Vec<u8> = all.iter().flat_map(|batch| batch.bytes.iter().copied()).collect();
            assert!(all_bytes(&backend, &segments, 100_000).await == expected, "seed {seed}");
        });
        assert!(
            world.read_file(file(0, "log")).expect("there") == sound,
            "seed {seed}: the file differs from the original"
        );
    }
}
