//! Tests of timestamp lookups, trimming, the trash, orphan removal and concurrent use.

use super::support::{
    DIR, VerifyResults, batch, batches, budget, check_read, empty, read_all, roll, run, spec,
};
use crate::segment::{BatchRef, OpenFiles, ReadBudget, Segments, SegmentsState, delete_all, empty_trash};
use flumen_io::IoBackend;
use flumen_io::local::join2;
use flumen_io::mem::{MemBackend, MemWorld};
use flumen_io::rng::Rng;
use flumen_model::{Code, Offset, UnixMillis};
use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;

fn files() -> OpenFiles<MemBackend> {
    OpenFiles::new(3)
}

#[test]
fn time_lookup_agrees_with_brute_force() {
    for (seed, segment_bytes, restored) in
        [(1, 100_000, false), (2, 64 << 20, false), (3, 300_000, true), (4, 64 << 20, true)]
    {
        let world = MemWorld::new();
        let all = batches(seed, 700, 3000, true);
        run(&world, 1, move |backend| async move {
            let mut segments = empty();
            let (old, new) = all.split_at(650);
            old.iter().for_each(|batch| segments.push(batch.clone()));
            segments.writer().flush(&backend, true, roll(segment_bytes)).await.expect("space");
            segments.evict(usize::MAX);
            if restored {
                segments = Segments::restore(
                    spec(),
                    &SegmentsState::decode(segments.state().encode()).expect("intact"),
                );
            }
            new.iter().for_each(|batch| segments.push(batch.clone()));
            let mut rng = Rng::new(seed);
            for _ in 0..300 {
                let timestamp = 999_800 + rng.below(7_600) as i64;
                let from = rng.below(3) * rng.below(segments.end_offset().0 + 1) / 2;
                let found = segments
                    .reader()
                    .offset_for_time(&backend, &budget(), Offset(from), UnixMillis(timestamp))
                    .await;
                let expected = all.iter().find(|b| b.last_offset >= from && b.max_timestamp >= timestamp);
                let expected =
                    expected.map(|b| (Offset(b.base_offset.max(from)), UnixMillis(b.max_timestamp)));
                assert_eq!(found.expect("intact"), expected, "seed {seed}, time {timestamp} from {from}");
            }
            let max = all.iter().map(|batch| batch.max_timestamp).max().map(UnixMillis);
            assert_eq!(segments.max_timestamp(), max);
        });
    }
}

#[test]
fn trim_deletes_whole_segments_and_the_rest_stays() {
    let world = MemWorld::new();
    let all: Vec<BatchRef> = (0..60).map(|i| batch(i + 1, i, 1, 7_000, 0)).collect();
    run(&world, 1, move |backend| async move {
        let segments = empty();
        all.iter().for_each(|batch| segments.push(batch.clone()));
        segments.writer().flush(&backend, true, roll(150_000)).await.expect("space");
        segments.evict(usize::MAX);
        segments.retention().trim(&backend, Offset(30)).await.expect("deletes");
        assert_eq!(
            (segments.start_offset(), segments.segments()),
            (Offset(21), 2),
            "offset 30 is in the second"
        );
        read_all(&backend, &segments, &all, 21, 50_000).await;
        let below =
            segments.reader().read(&backend, &budget(), Offset(20), Offset(60), 1).await.expect_err("gone");
        assert_eq!(below.code, Code::OffsetOutOfRange);
        assert_eq!(
            backend.list_dir(Path::new(DIR)).await.expect("there").len(),
            3,
            "two of the sealed, one active"
        );
        segments.retention().trim(&backend, Offset(60)).await.expect("deletes");
        assert_eq!(
            (segments.start_offset(), segments.segments(), segments.stored_bytes()),
            (Offset(60), 0, 0)
        );
        assert!(backend.list_dir(Path::new(DIR)).await.expect("there").is_empty());
        segments.push(batch(61, 60, 1, 9_000, 0));
        segments.writer().flush(&backend, true, roll(150_000)).await.expect("space");
        segments.evict(usize::MAX);
        assert_eq!(
            segments
                .reader()
                .read(&backend, &budget(), Offset(60), Offset(61), 1)
                .await
                .expect("stored")
                .len(),
            1
        );
    });
}

/// Trims below offset 40, reads these batches back from disk, and checks that nothing is corrupt.
async fn assert_whole_from_40(backend: &MemBackend, segments: &Segments<MemBackend>, batches: &[BatchRef]) {
    segments.retention().trim(backend, Offset(40)).await.expect("deletes");
    segments.retention().remove_orphans(backend).await.expect("deletes");
    segments.evict(usize::MAX);
    read_all(backend, segments, batches, 40, 50_000).await;
    let mut found = VerifyResults::default();
    segments.repairer().verify(backend, &budget(), &mut found).await;
    assert_eq!(found.corruptions, []);
}

#[test]
fn a_crash_after_trimming_everything_is_harmless() {
    let world = MemWorld::new();
    let old: Vec<BatchRef> = (0..40).map(|i| batch(i + 1, i, 1, 7_000, 0)).collect();
    let state = run(&world, 1, move |backend| async move {
        let segments = empty();
        old.into_iter().for_each(|batch| segments.push(batch));
        segments.writer().flush(&backend, true, roll(150_000)).await.expect("space");
        let state = segments.state().encode();
        segments.writer().sync(&backend).await.expect("the disk is healthy");
        segments.retention().trim(&backend, Offset(40)).await.expect("deletes");
        backend.sync_dir(Path::new(DIR)).await.expect("there");
        state
    });
    world.crash(1);
    run(&world, 2, move |backend| async move {
        // The old checkpoint lists deleted files, and replay flushes before the log start offset is known
        // again.
        let segments = Segments::restore(spec(), &SegmentsState::decode(state).expect("intact"));
        let new: Vec<BatchRef> = (40..80).map(|i| batch(i + 1, i, 1, 7_000, 0)).collect();
        new.iter().for_each(|batch| segments.push(batch.clone()));
        segments.writer().flush(&backend, true, roll(150_000)).await.expect("a new segment");
        assert_whole_from_40(&backend, &segments, &new).await;
    });
}

#[test]
fn batches_after_a_full_trim_do_not_depend_on_the_deleted_segment() {
    for known_before in [false, true] {
        let world = MemWorld::new();
        let old: Vec<BatchRef> = (0..40).map(|i| batch(i + 1, i, 1, 7_000, 0)).collect();
        let state = run(&world, 1, move |backend| async move {
            let segments = empty();
            old.into_iter().for_each(|batch| segments.push(batch));
            segments.writer().flush(&backend, true, roll(64 << 20)).await.expect("space");
            let state = segments.state().encode();
            segments.writer().sync(&backend).await.expect("the disk is healthy");
            segments.log_start_moved(Offset(40));
            segments.retention().trim(&backend, Offset(40)).await.expect("deletes");
            backend.sync_dir(Path::new(DIR)).await.expect("there");
            state
        });
        world.crash(1);
        run(&world, 2, move |backend| async move {
            // The checkpoint's active segment is deleted. The log start offset advanced before the next
            // batch, and the first flush precedes the next trim.
            let state = SegmentsState::decode(state).expect("intact");
            let mut segments = Segments::restore(spec(), &state);
            segments.log_start_moved(Offset(40));
            // This batch fills no block, so it would end up in the tail of the deleted segment.
            let mut new = vec![batch(41, 40, 1, 100, 0)];
            segments.push(new[0].clone());
            segments.writer().flush(&backend, true, roll(64 << 20)).await.expect("a new segment");
            if known_before {
                let state = segments.state().encode();
                segments.writer().sync(&backend).await.expect("the disk is healthy");
                segments = Segments::restore(spec(), &SegmentsState::decode(state).expect("intact"));
                segments.log_start_moved(Offset(40));
            }
            new.extend((41..80).map(|i| batch(i + 1, i, 1, 7_000, 0)));
            new[1..].iter().for_each(|batch| segments.push(batch.clone()));
            segments.writer().flush(&backend, true, roll(64 << 20)).await.expect("space");
            assert_whole_from_40(&backend, &segments, &new).await;
        });
    }
}

#[test]
fn a_large_file_is_truncated_in_steps_before_it_is_deleted() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move {
        let segments = empty();
        for i in 0..25 {
            segments.push(batch(i + 1, i, 1, 2 << 20, 0));
        }
        segments.writer().flush(&backend, true, roll(45 << 20)).await.expect("space");
        segments.evict(usize::MAX);
        segments.spec.open_files.deletions.update(10 << 20, 1);
        let halfway = async {
            backend.sleep(std::time::Duration::from_secs(2)).await;
            let sizes = backend.world().files().into_iter().map(|(_, bytes)| bytes >> 20);
            assert!((23..=26).contains(&sizes.max().expect("a file is left")));
            // The pauses do not block the partition's flushes and checkpoints.
            let before = backend.now();
            segments.writer().sync(&backend).await.expect("flushed");
            assert!(backend.now().since(before).as_millis() < 100);
        };
        flumen_io::local::join2(segments.retention().trim(&backend, Offset(25)), halfway)
            .await
            .0
            .expect("deletes");
    });
    assert!(world.files().is_empty());
}

#[test]
fn orphans_are_deleted_and_listed_files_are_kept() {
    let world = MemWorld::new();
    let all = batches(3, 300, 3000, false);
    let checked = all.clone();
    run(&world, 1, move |backend| async move {
        let segments = empty();
        all.iter().for_each(|batch| segments.push(batch.clone()));
        segments.writer().flush(&backend, true, roll(100_000)).await.expect("space");
        segments.writer().sync(&backend).await.expect("the disk is healthy");
        let listed = backend.list_dir(Path::new(DIR)).await.expect("there");
        for name in ["00000000000000099999.log", "00000000000000000000.idx.new", "junk"] {
            backend.open(&Path::new(DIR).join(name), flumen_io::Access::WRITE).await.expect("new");
        }
        segments.retention().remove_orphans(&backend).await.expect("deletes");
        assert_eq!(backend.list_dir(Path::new(DIR)).await.expect("there"), listed);
        segments.evict(usize::MAX);
        read_all(&backend, &segments, &checked, 0, 100_000).await;
        let nothing = Segments::empty(super::support::spec_at("/data/t/none/0"));
        nothing.retention().remove_orphans(&backend).await.expect("no directory is fine");
    });
}

#[test]
fn orphans_that_outlast_a_backfill_are_deleted_after_it() {
    run(&MemWorld::new(), 1, move |backend| async move {
        let segments = empty();
        segments.push(batch(1, 0, 1, 9_000, 0));
        segments.writer().flush(&backend, true, roll(100_000)).await.expect("space");
        let orphan = Path::new(DIR).join("00000000000000099999.log");
        backend.open(&orphan, flumen_io::Access::WRITE).await.expect("new");
        let is_there = async || backend.list_dir(Path::new(DIR)).await.expect("there").contains(&orphan);
        segments.writer().begin_staging().await;
        segments.retention().remove_orphans(&backend).await.expect("postponed");
        assert!(is_there().await);
        segments.writer().end_staging();
        segments.retention().remove_postponed_orphans(&backend).await.expect("deletes");
        assert!(!is_there().await);
    });
}

#[test]
fn a_trim_deletes_the_leftover_file_of_records_that_are_not_flushed_again_yet() {
    let world = MemWorld::new();
    run(&world, 1, move |backend| async move {
        let crashed = empty();
        let recovered = empty();
        [&crashed, &recovered].into_iter().for_each(|segments| segments.push(batch(1, 0, 1, 9_000, 0)));
        crashed.writer().flush(&backend, true, roll(100_000)).await.expect("space");
        recovered.retention().remove_orphans(&backend).await.expect("deletes");
        recovered.retention().trim(&backend, Offset(1)).await.expect("deletes");
    });
    assert!(world.files().is_empty());
}

#[test]
fn a_deleted_topic_goes_through_the_trash_and_the_trash_is_emptied_at_boot() {
    for stop_at in 1..40 {
        let world = MemWorld::new();
        let topic = Path::new("/data/t/topic");
        let trash = Path::new("/data/trash");
        run(&world, 1, move |backend| async move {
            for number in 0..2 {
                let segments = Segments::empty(super::support::spec_at(&format!("/data/t/topic/{number}")));
                batches(3, 100, 3000, false).into_iter().for_each(|batch| segments.push(batch));
                segments.writer().flush(&backend, true, roll(100_000)).await.expect("space");
                segments.writer().sync(&backend).await.expect("the disk is healthy");
            }
            backend.sync_dir(Path::new("/")).await.expect("there");
        });
        let delete = move |backend| async move {
            delete_all(&backend, &files(), topic, trash).await.expect("deletes")
        };
        use flumen_io::Machine;
        let machine = flumen_io::mem::MemMachine::new(world.clone(), stop_at).stop_after_polls(stop_at);
        machine.run(vec![delete]).expect("ends");
        world.crash(stop_at);
        run(&world, 2, move |backend| async move {
            // The deletion is committed, so startup repeats it.
            delete_all(&backend, &files(), topic, trash).await.expect("repeatable");
            empty_trash(&backend, &files(), trash).await.expect("repeatable");
        });
        assert!(world.files().is_empty(), "stopped at {stop_at}: {:?}", world.files());
    }
}

#[test]
fn concurrent_deletions_of_a_topic_both_succeed() {
    for seed in 0..20 {
        let world = MemWorld::new();
        run(&world, seed, move |backend| async move {
            let segments = Segments::empty(super::support::spec_at("/data/t/topic/0"));
            batches(3, 100, 3000, false).into_iter().for_each(|batch| segments.push(batch));
            segments.writer().flush(&backend, true, roll(100_000)).await.expect("space");
            let files = files();
            let delete =
                || delete_all(&backend, &files, Path::new("/data/t/topic"), Path::new("/data/trash"));
            assert_eq!(join2(delete(), delete()).await, (Ok(()), Ok(())), "seed {seed}");
        });
        assert!(world.files().is_empty(), "seed {seed}: {:?}", world.files());
    }
}

#[test]
fn a_directory_that_a_killed_process_left_without_a_sync_is_made_durable() {
    for seed in 0..20 {
        let world = MemWorld::new();
        run(&world, 1, |backend| async move {
            backend.create_dir_all(Path::new("/data/t")).await.expect("new");
            backend.sync_dir(Path::new("/data")).await.expect("there");
            backend.sync_dir(Path::new("/")).await.expect("there");
            backend.create_dir_all(Path::new(DIR)).await.expect("new");
        });
        let all = batches(seed, 50, 2000, false);
        let pushed = all.clone();
        let state = run(&world, 2, move |backend| async move {
            let segments = empty();
            pushed.into_iter().for_each(|batch| segments.push(batch));
            segments.writer().flush(&backend, true, roll(1 << 20)).await.expect("space");
            let state = segments.state().encode();
            segments.writer().sync(&backend).await.expect("the disk is healthy");
            state
        });
        world.crash(seed);
        run(&world, 3, move |backend| async move {
            let segments = Segments::restore(spec(), &SegmentsState::decode(state).expect("intact"));
            read_all(&backend, &segments, &all, 0, 100_000).await;
        });
    }
}

#[test]
fn a_partition_does_not_rely_on_another_to_fsync_their_shared_directory() {
    for seed in 0..20 {
        let world = MemWorld::new();
        let all = batches(seed, 50, 2000, false);
        let pushed = all.clone();
        let state = run(&world, 1, move |backend| async move {
            backend.create_dir_all(Path::new("/data")).await.expect("new");
            backend.sync_dir(Path::new("/")).await.expect("there");
            // The first partition creates `t` but never syncs it.
            let first = Segments::empty(super::support::spec_at("/data/t/other/0"));
            pushed.iter().for_each(|batch| first.push(batch.clone()));
            first.writer().flush(&backend, true, roll(1 << 20)).await.expect("space");
            let second = empty();
            pushed.into_iter().for_each(|batch| second.push(batch));
            second.writer().flush(&backend, true, roll(1 << 20)).await.expect("space");
            let state = second.state().encode();
            second.writer().sync(&backend).await.expect("the disk is healthy");
            state
        });
        world.crash(seed);
        run(&world, 2, move |backend| async move {
            let segments = Segments::restore(spec(), &SegmentsState::decode(state).expect("intact"));
            read_all(&backend, &segments, &all, 0, 100_000).await;
        });
    }
}

#[test]
fn a_retired_partition_writes_nothing_any_more() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move {
        let segments = Rc::new(empty());
        batches(3, 100, 3000, false).into_iter().for_each(|batch| segments.push(batch));
        let spreading = {
            let backend = backend.clone();
            let segments = segments.clone();
            backend.clone().spawn(async move { segments.writer().flush(&backend, true, roll(1 << 20)).await })
        };
        backend.sleep(std::time::Duration::from_micros(50)).await;
        segments.retire().await;
        delete_all(&backend, &files(), Path::new("/data/t/topic"), Path::new("/data/trash"))
            .await
            .expect("deletes");
        segments.push(batch(1_000, 1_000, 1, 100_000, 0));
        assert_eq!(
            segments.writer().flush(&backend, true, roll(1 << 20)).await.expect("nothing to do").bytes,
            0
        );
        segments.writer().sync(&backend).await.expect("nothing to do");
        segments.retention().trim(&backend, Offset(1_001)).await.expect("nothing to do");
        drop(spreading.await);
    });
    assert!(world.files().is_empty());
}

#[test]
fn readers_flusher_and_trimmer_run_concurrently() {
    for seed in 0..10 {
        let world = MemWorld::new();
        let all = Rc::new(batches(seed, 1200, 3000, true));
        let sent: Vec<BatchRef> = all.to_vec();
        run(&world, seed, move |backend| async move {
            let segments = Rc::new(empty());
            let all = Rc::new(sent);
            let log_start = Rc::new(Cell::new(0));
            let mut tasks = Vec::new();
            for reader in 0..4 {
                let backend = backend.clone();
                let segments = segments.clone();
                let all = all.clone();
                let log_start = log_start.clone();
                tasks.push(Box::pin(backend.clone().spawn(async move {
                    let mut rng = Rng::new(seed ^ reader);
                    for _ in 0..150 {
                        let end = segments.end_offset();
                        let from = log_start.get() + rng.below(end.0 - log_start.get() + 1);
                        match segments.reader().read(&backend, &budget(), Offset(from), end, 150_000).await {
                            Ok(got) => check_read(&all, from, end.0, 150_000, &got),
                            Err(error) => {
                                assert_eq!(error.code, Code::OffsetOutOfRange, "{error}");
                                assert!(
                                    from < log_start.get(),
                                    "only offsets that were trimmed meanwhile are out of range"
                                );
                            }
                        }
                    }
                })));
            }
            for (i, batch) in all.iter().enumerate() {
                segments.push(batch.clone());
                if i % 20 == 0 {
                    segments.writer().flush(&backend, i % 40 == 0, roll(200_000)).await.expect("space");
                    segments.evict(100_000);
                }
                if i % 150 == 149 {
                    log_start.set(batch.base_offset / 2);
                    segments.retention().trim(&backend, Offset(log_start.get())).await.expect("deletes");
                }
            }
            for task in tasks {
                task.await;
            }
        });
    }
}

#[test]
fn a_state_taken_right_after_a_forced_flush_has_less_than_a_block_inline() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move {
        let segments = Rc::new(empty());
        let all = batches(5, 400, 2000, false);
        all[..200].iter().for_each(|batch| segments.push(batch.clone()));
        let pusher = {
            let backend = backend.clone();
            let segments = segments.clone();
            backend.clone().spawn(async move {
                for batch in &all[200..] {
                    segments.push(batch.clone());
                    backend.sleep(std::time::Duration::from_micros(20)).await;
                }
            })
        };
        for _ in 0..10 {
            segments.writer().flush(&backend, true, roll(1 << 20)).await.expect("space");
            assert!(segments.unflushed_bytes() < 4096, "right after the flush");
            assert_eq!(segments.state().covered_index(), segments.covered().0);
            backend.sleep(std::time::Duration::from_micros(300)).await;
        }
        pusher.await;
    });
}

#[test]
fn readers_never_have_more_in_flight_than_the_budget() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move {
        let segments = Rc::new(empty());
        (0..200).for_each(|i| segments.push(batch(i + 1, i, 1, 20_000, 0)));
        segments.writer().flush(&backend, true, roll(64 << 20)).await.expect("space");
        segments.evict(usize::MAX);
        let small = ReadBudget::new(64 * 1024, 64 * 1024);
        let large = ReadBudget::new(1 << 20, 128 * 1024);
        let mut took = Vec::new();
        for budget in [small, large] {
            let before = backend.now();
            let mut tasks = Vec::new();
            for reader in 0..8 {
                let backend = backend.clone();
                let segments = segments.clone();
                let budget = budget.clone();
                tasks.push(Box::pin(backend.clone().spawn(async move {
                    let from = Offset(reader * 20);
                    segments
                        .reader()
                        .read(&backend, &budget, from, Offset(200), 400_000)
                        .await
                        .expect("intact")
                })));
            }
            for task in tasks {
                assert!(!task.await.is_empty());
            }
            took.push(backend.now().since(before));
        }
        assert!(took[0] > took[1] * 3, "one at a time takes longer: {took:?}");
    });
}

#[test]
fn a_sequential_consumer_reads_each_byte_once_and_into_one_buffer() {
    for (value_bytes, count) in [(15_000, 600), (600_000, 20), (1_000_000, 12), (2_500_000, 4)] {
        let world = MemWorld::new();
        let stored = run(&world, 1, move |backend| async move {
            let segments = empty();
            let budget = ReadBudget::new(4 << 20, 2 << 20);
            let all: Vec<_> = (0..count).map(|i| batch(i + 1, i, 1, value_bytes, 0)).collect();
            all.iter().for_each(|batch| segments.push(batch.clone()));
            segments.writer().flush(&backend, true, roll(64 << 20)).await.expect("space");
            segments.evict(usize::MAX);
            let mut from = Offset(0);
            while from.0 < count {
                let runs = segments
                    .reader()
                    .read(&backend, &budget, from, Offset(count), 1 << 20)
                    .await
                    .expect("intact");
                check_read(&all, from.0, count, 1 << 20, &runs);
                assert!(runs.len() <= 3, "the previous read's remainder, the buffer, and the tail");
                from = flumen_model::batch::Batches::new(runs.last().unwrap()).last().unwrap().next_offset();
            }
            segments.stored_bytes()
        });
        assert!(world.bytes_read() < stored * 103 / 100, "{} of {stored} bytes", world.bytes_read());
    }
}
