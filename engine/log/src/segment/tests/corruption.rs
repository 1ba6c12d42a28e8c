//! Tests of corrupt, truncated and missing files: each is reported with file and position, is never served,
//! and leaves other data readable.

use super::support::{
    DIR, VerifyResults, batch, batches, budget, check_read, empty, outside, read_all, roll, run, spec,
};
use crate::segment::{BatchRef, Segments, SegmentsState};
use bytes::Bytes;
use flumen_io::mem::{DiskOp, MemBackend, MemWorld};
use flumen_model::{Code, Error, Offset};
use std::path::{Path, PathBuf};

/// Stores the batches in a new world, and returns the checkpointed state.
fn stored(world: &MemWorld, all: &[BatchRef], segment_bytes: u64) -> Bytes {
    let all = all.to_vec();
    run(world, 1, move |backend| async move {
        let segments = empty();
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

/// Reads every batch, which must be correct or fail. Returns the errors and the results of a verification.
async fn look_on(backend: &MemBackend, state: &Bytes, all: &[BatchRef]) -> (Vec<Error>, VerifyResults) {
    let segments = restore(state);
    let mut errors = Vec::new();
    for batch in all {
        let (from, end) = (Offset(batch.base_offset), segments.end_offset());
        match segments.reader().read(backend, &budget(), from, end, 1).await {
            Ok(got) => check_read(all, from.0, end.0, 1, &got),
            Err(error) => errors.push(error),
        }
    }
    let mut found = VerifyResults::default();
    segments.repairer().verify(backend, &budget(), &mut found).await;
    (errors, found)
}

fn look(world: &MemWorld, state: &Bytes, all: &[BatchRef]) -> (Vec<Error>, VerifyResults) {
    let state = state.clone();
    let all = all.to_vec();
    run(world, 2, move |backend| async move { look_on(&backend, &state, &all).await })
}

fn file(base_offset: u64, extension: &str) -> PathBuf {
    PathBuf::from(format!("{DIR}/{base_offset:020}.{extension}"))
}

#[test]
fn corruption_of_any_byte_of_a_sealed_segment_is_reported_and_never_served() {
    let world = MemWorld::new();
    // Two segments, the first one sealed: two blocks with padding.
    let all: Vec<BatchRef> = (0..5).map(|i| batch(i + 1, i, 1, 1_000 + i as usize, i as i64)).collect();
    let state = stored(&world, &all, 4_500);
    assert_eq!(world.files(), [(file(0, "idx"), 3 * 4096), (file(0, "log"), 2 * 4096)]);
    run(&world, 2, move |backend| async move {
        for (path, size) in outside().files() {
            for position in 0..size {
                outside().corrupt(&path, position, 1 << (position % 8)).expect("there");
                let mut found = VerifyResults::default();
                restore(&state).repairer().verify(&backend, &budget(), &mut found).await;
                let corruption = &found.corruptions[0];
                let near = corruption.position <= position && position < corruption.position + 65_536;
                assert!(corruption.file == path && near, "{position} of {}: {corruption:?}", path.display());
                let is_index = path == file(0, "idx");
                assert_eq!(found.lost, if is_index { vec![] } else { vec![(0, 4)] });
                let flip_back = || outside().corrupt(&path, position, 1 << (position % 8)).expect("there");
                if position % 16 != 0 {
                    flip_back();
                    continue;
                }
                let (errors, _) = look_on(&backend, &state, &all).await;
                if is_index {
                    assert_eq!(errors, [], "the batches are intact");
                    let repaired = restore(&state)
                        .repairer()
                        .repair(&backend, &budget(), Offset(0))
                        .await
                        .expect("space");
                    assert_eq!(repaired.lost, []);
                } else {
                    assert_eq!(errors.len(), 4, "nothing of the chunk is served");
                    assert!(errors.iter().all(|error| error.code == Code::Corrupt));
                    flip_back();
                }
                let (errors, found) = look_on(&backend, &state, &all).await;
                assert_eq!((errors, found.corruptions), (vec![], vec![]), "{position} of {}", path.display());
            }
        }
    });
}

#[test]
fn corruption_in_the_active_segment_is_reported_and_never_served() {
    let world = MemWorld::new();
    let all: Vec<BatchRef> = (0..20).map(|i| batch(i + 1, i, 1, 7_000, i as i64)).collect();
    let state = stored(&world, &all, 1 << 20);
    let on_disk = 20 * (7_000 + 70) / 4096 * 4096;
    for position in (0..on_disk).step_by(509) {
        world.corrupt(file(0, "log"), position, 1).expect("there");
        let (errors, found) = look(&world, &state, &all);
        assert!(!errors.is_empty() && errors.iter().all(|error| error.code == Code::Corrupt), "{position}");
        assert!(errors.len() < all.len(), "the other chunks are served");
        assert_eq!(found.corruptions.len(), 1, "{position}: {:?}", found.corruptions);
        assert_eq!(found.corruptions[0].position, position / 65_536 * 65_536);
        world.corrupt(file(0, "log"), position, 1).expect("there");
    }
}

#[test]
fn corruption_in_one_chunk_leaves_the_others_readable() {
    let world = MemWorld::new();
    let all = batches(5, 300, 3000, true);
    let state = stored(&world, &all, 10 << 20);
    world.corrupt(file(0, "log"), 200_000, 4).expect("there");
    let (errors, found) = look(&world, &state, &all);
    let hit = all.iter().scan(0, |end, batch| {
        let start = *end;
        *end += batch.bytes.len() as u64;
        Some(start < 4 * 65_536 && *end > 3 * 65_536)
    });
    assert_eq!(errors.len(), hit.filter(|&hit| hit).count(), "exactly the batches that touch the chunk");
    assert_eq!(found.corruptions.len(), 1, "{:?}", found.corruptions);
    assert_eq!(found.corruptions[0].position, 3 * 65_536);
    let message = &errors[0].message;
    assert!(message.contains(".log is corrupt at byte 196608"), "{message}");
}

#[test]
fn a_read_ends_before_corruption_and_the_next_one_fails() {
    let world = MemWorld::new();
    let all: Vec<BatchRef> = (0..100).map(|i| batch(i + 1, i, 1, 4_000, 0)).collect();
    let state = stored(&world, &all, 10 << 20);
    world.corrupt(file(0, "log"), 2 * 65_536, 1).expect("there");
    run(&world, 3, move |backend| async move {
        let segments = restore(&state);
        let end = segments.end_offset();
        let got = segments
            .reader()
            .read(&backend, &budget(), Offset(0), end, 1 << 20)
            .await
            .expect("up to the corruption");
        check_read(&all, 0, end.0, 1 << 20, &got);
        let bytes: usize = got.iter().map(Bytes::len).sum();
        let next = (bytes / all[0].bytes.len()) as u64;
        assert_eq!(next, 32, "all whole batches of the two good chunks");
        let error =
            segments.reader().read(&backend, &budget(), Offset(next), end, 1).await.expect_err("corrupt");
        assert_eq!(error.code, Code::Corrupt);
    });
}

#[test]
fn a_missing_or_truncated_file_is_reported_by_name_and_others_are_unaffected() {
    for cut_to in [None, Some(0), Some(4096), Some(70_000)] {
        let world = MemWorld::new();
        let all: Vec<BatchRef> = (0..60).map(|i| batch(i + 1, i, 1, 7_000, 0)).collect();
        let state = stored(&world, &all, 150_000);
        let path = file(21, "log");
        match cut_to {
            Some(len) => world.cut(&path, len).expect("there"),
            None => remove(&world, &path),
        }
        let (errors, found) = look(&world, &state, &all);
        assert!(
            !found.corruptions.is_empty()
                && found.corruptions.iter().all(|corruption| corruption.file == path)
        );
        assert!(
            !errors.is_empty()
                && errors.iter().all(|e| e.code == Code::Corrupt && e.message.contains("21.log"))
        );
        assert!(errors.len() <= 21, "one segment of three");
        if cut_to == Some(70_000) {
            assert!(errors.len() < 15, "the chunk before the truncation is served: {}", errors.len());
        }
    }
}

fn remove(world: &MemWorld, path: &Path) {
    let path = path.to_owned();
    run(world, 9, move |backend| async move {
        use flumen_io::IoBackend;
        backend.remove_file(&path).await.expect("there");
        backend.sync_dir(path.parent().expect("a directory")).await.expect("there");
    });
}

#[test]
fn a_missing_index_of_a_sealed_segment_is_rebuilt_from_the_batches() {
    let world = MemWorld::new();
    let all = batches(21, 900, 3000, true);
    let state = stored(&world, &all, 600_000);
    let before: Vec<_> = world.files();
    let indexes: Vec<PathBuf> = before
        .iter()
        .map(|(path, _)| path.clone())
        .filter(|path| path.extension().is_some_and(|e| e == "idx"))
        .collect();
    assert!(indexes.len() > 2);
    indexes.iter().for_each(|path| remove(&world, path));
    let (errors, found) = look(&world, &state, &all);
    assert_eq!((errors, found.corruptions), (vec![], vec![]));
    assert_eq!(world.files(), before, "the indexes are there again, as large as before");
    world.crash(5);
    assert_eq!(world.files(), before, "durably");
}

#[test]
fn an_index_is_not_rebuilt_from_corrupt_batches() {
    let world = MemWorld::new();
    let all = batches(21, 300, 3000, false);
    let state = stored(&world, &all, 600_000);
    remove(&world, &file(0, "idx"));
    // Corrupt a batch's base offset, which the batch's own checksum does not cover.
    let second = all[0].bytes.len() as u64;
    world.corrupt(file(0, "log"), second + 4, 0x40).expect("there");
    let (errors, found) = look(&world, &state, &all);
    assert!(!errors.is_empty() && !found.corruptions.is_empty());
    assert!(
        errors[0].message.contains(&format!(".log is corrupt at byte {second}")),
        "{}",
        errors[0].message
    );
}

#[test]
fn a_missing_active_file_does_not_affect_later_batches() {
    for (what, len) in [("missing", None), ("short", Some(8192))] {
        let world = MemWorld::new();
        let old: Vec<BatchRef> = (0..30).map(|i| batch(i + 1, i, 1, 7_000, 0)).collect();
        let state = stored(&world, &old, 1 << 20);
        match len {
            Some(len) => world.cut(file(0, "log"), len).expect("there"),
            None => remove(&world, &file(0, "log")),
        }
        run(&world, 3, move |backend| async move {
            let segments = restore(&state);
            let new: Vec<BatchRef> = (30..90).map(|i| batch(i + 1, i, 1, 7_000, 0)).collect();
            new.iter().for_each(|batch| segments.push(batch.clone()));
            segments
                .writer()
                .flush(&backend, true, roll(1 << 20))
                .await
                .expect("new ones go to a new segment");
            segments.writer().sync(&backend).await.expect("the disk is healthy");
            segments.evict(usize::MAX);
            read_all(&backend, &segments, &new, 30, 100_000).await;
            let lost =
                segments.reader().read(&backend, &budget(), Offset(0), Offset(90), 1).await.expect_err(what);
            assert_eq!(lost.code, Code::Corrupt);
            let mut found = VerifyResults::default();
            segments.repairer().verify(&backend, &budget(), &mut found).await;
            assert!(
                found.corruptions.iter().all(|corruption| corruption.file == file(0, "log")),
                "{:?}",
                found.corruptions
            );
            assert!(!found.corruptions.is_empty(), "{what}");
        });
    }
}

#[test]
fn a_missing_or_corrupt_index_of_the_active_segment_only_seals_it() {
    for corrupt_at in [None, Some(10), Some(4096 + 64 * 5 + 3)] {
        let world = MemWorld::new();
        let all: Vec<BatchRef> = (0..100).map(|i| batch(i + 1, i, 1, 60_000, i as i64)).collect();
        let state = stored(&world, &all, 1 << 30);
        match corrupt_at {
            None => remove(&world, &file(0, "idx")),
            Some(position) => world.corrupt(file(0, "idx"), position, 4).expect("there"),
        }
        run(&world, 3, move |backend| async move {
            let segments = restore(&state);
            let mut found = VerifyResults::default();
            segments.repairer().verify(&backend, &budget(), &mut found).await;
            assert!(
                found.corruptions.iter().all(|corruption| corruption.in_index)
                    && !found.corruptions.is_empty()
            );
            assert!(segments.state().active.is_some());
            read_all(&backend, &segments, &all, 0, 300_000).await;
            assert!(segments.state().active.is_none(), "it was sealed to rebuild the index");
            let next = batch(101, 100, 1, 9_000, 0);
            segments.push(next.clone());
            segments.writer().flush(&backend, true, roll(1 << 30)).await.expect("a new segment");
            segments.evict(usize::MAX);
            let all = [all, vec![next]].concat();
            read_all(&backend, &segments, &all, 0, 300_000).await;
            let mut found = VerifyResults::default();
            segments.repairer().verify(&backend, &budget(), &mut found).await;
            assert_eq!((found.corruptions, found.lost), (vec![], vec![]));
        });
    }
}

#[test]
fn a_segment_of_another_partition_is_not_served() {
    let world = MemWorld::new();
    let all: Vec<BatchRef> = (0..30).map(|i| batch(i + 1, i, 1, 7_000, 0)).collect();
    let state = stored(&world, &all, 100_000);
    run(&world, 3, move |backend| async move {
        let mut foreign = spec::<MemBackend>();
        foreign.seed ^= 1;
        let segments = Segments::restore(foreign, &SegmentsState::decode(state).expect("intact"));
        let error =
            segments.reader().read(&backend, &budget(), Offset(0), Offset(30), 1).await.expect_err("foreign");
        assert!(error.message.contains("belongs to another"), "{error}");
    });
}

#[test]
fn a_failed_fsync_is_never_retried() {
    let world = MemWorld::new();
    world.fail_next(DiskOp::Sync, ".log");
    run(&world, 1, |backend| async move {
        let segments = empty();
        (0..10).for_each(|i| segments.push(batch(i + 1, i, 1, 7_000, 0)));
        segments.writer().flush(&backend, true, roll(1 << 20)).await.expect("space");
        for _ in 0..2 {
            assert_eq!(segments.writer().sync(&backend).await.expect_err("failed").code, Code::LogFailed);
        }
        segments.push(batch(11, 10, 1, 7_000, 0));
        assert_eq!(
            segments.writer().flush(&backend, true, roll(1 << 20)).await.expect_err("failed").code,
            Code::LogFailed
        );
        assert!(segments.state().covered_index() == 11, "the journal still has everything");
    });
}

#[test]
fn a_full_disk_loses_nothing_and_flushing_resumes_when_there_is_space() {
    let world = MemWorld::new();
    let all = batches(8, 600, 4000, false);
    world.set_space_limit(Some(600 * 1024));
    let pushed = all.clone();
    let state = run(&world, 1, move |backend| async move {
        let segments = empty();
        pushed.iter().for_each(|batch| segments.push(batch.clone()));
        for _ in 0..3 {
            let error = segments
                .writer()
                .flush(&backend, true, roll(256 * 1024))
                .await
                .expect_err("the disk is full");
            assert_eq!(error.code, Code::DiskFull);
        }
        let half: u64 = segments.end_offset().0 / 2;
        segments.evict(usize::MAX);
        read_all(&backend, &segments, &pushed, half, 100_000).await;
        let state = segments.state().encode();
        segments.writer().sync(&backend).await.expect("the written part can be synced");
        state
    });
    world.crash(3);
    world.set_space_limit(None);
    run(&world, 2, move |backend| async move {
        let segments = restore(&state);
        segments.writer().flush(&backend, true, roll(256 * 1024)).await.expect("space");
        segments.evict(usize::MAX);
        read_all(&backend, &segments, &all, 0, 100_000).await;
    });
}

#[test]
fn a_segment_started_on_a_full_disk_is_not_an_orphan() {
    let world = MemWorld::new();
    let all = batches(8, 60, 4000, false);
    world.set_space_limit(Some(32 * 1024));
    let pushed = all.clone();
    let state = run(&world, 1, move |backend| async move {
        let segments = empty();
        pushed.into_iter().for_each(|batch| segments.push(batch));
        let error =
            segments.writer().flush(&backend, true, roll(1 << 20)).await.expect_err("the disk is full");
        assert_eq!(error.code, Code::DiskFull);
        segments.retention().remove_orphans(&backend).await.expect("the disk is healthy");
        backend.world().set_space_limit(None);
        segments.writer().flush(&backend, true, roll(1 << 20)).await.expect("space");
        segments.writer().sync(&backend).await.expect("the disk is healthy");
        segments.state().encode()
    });
    run(
        &world,
        2,
        move |backend| async move { read_all(&backend, &restore(&state), &all, 0, 100_000).await },
    );
}
