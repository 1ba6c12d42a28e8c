//! Tests of segment replacement under crashes, corruption, I/O errors and a full disk.

use super::*;
use flumen_io::mem::{DiskOp, DiskTrigger};

#[test]
fn a_crash_at_any_step_leaves_the_old_or_the_new_segments() {
    let before = with_three_segments(|_| async {});
    let mut outcomes = Vec::new();
    for changes in 1.. {
        let world = before.copy();
        let (done, finished) = mpsc::channel();
        let main = move |backend: MemBackend| async move {
            Fixture::restarted(&backend).await.compact(0..12, &KEPT).await;
            done.send(()).expect("the test waits");
        };
        let trigger = DiskTrigger { path: String::new(), changes, polls: changes % 3 };
        MemMachine::new(world.clone(), 1).stop_at_change(trigger).run(vec![main]).expect("it ends");
        world.crash(changes);
        let (sender, received) = mpsc::channel();
        after_restart(&world, move |fixture| async move {
            fixture.clean_up().await;
            fixture.verify().await;
            let offsets = fixture.offsets().await;
            let files = fixture.files();
            let is_new = offsets == KEPT;
            assert!(is_new || offsets == ALL, "change {changes}: {offsets:?}");
            assert!(
                files.iter().all(|name| name.starts_with("1.1.") == is_new),
                "change {changes}: {files:?}"
            );
            sender.send(is_new).expect("the test waits");
        });
        outcomes.push(received.recv().expect("the run sent a result"));
        if finished.try_recv().is_ok() {
            break;
        }
    }
    assert!(outcomes.len() > 15 && !outcomes[0] && outcomes.ends_with(&[true; 3]), "{outcomes:?}");
}

/// Corrupts the newest `count` checkpoints that list the fixture's current segments.
fn corrupt_checkpoints(fixture: &Fixture, count: usize) {
    let world = fixture.backend.world();
    let state = fixture.segments().state().encode();
    let writes = world.written().into_iter().filter(|(path, _)| path.starts_with(spec().journal_spec().dir));
    let checkpoints =
        writes.filter(|(_, range)| range.end - range.start < 20_000).filter_map(|(path, range)| {
            let bytes = world.read_range(&path, range.clone()).ok()?;
            let at = bytes.windows(state.len()).position(|window| window == state)?;
            Some((path, range.start + at as u64))
        });
    let checkpoints: Vec<_> = checkpoints.take(count).collect();
    assert_eq!(checkpoints.len(), count);
    for (path, position) in checkpoints {
        world.corrupt(path, position, 0xff).expect("it exists");
    }
}

#[test]
fn corruption_of_the_newest_checkpoint_after_a_swap_loses_nothing() {
    let world = with_three_segments(|fixture| async move {
        fixture.checkpoint().await;
        fixture.compact(0..12, &KEPT).await;
        corrupt_checkpoints(&fixture, 1);
    });
    after_restart(&world, |fixture| async move {
        fixture.clean_up().await;
        assert_eq!((fixture.offsets().await, fixture.log.corrupt_range()), (KEPT.to_vec(), None));
    });
}

#[test]
fn a_restart_between_the_two_checkpoints_does_not_skip_the_second() {
    let world = with_three_segments(|fixture| async move {
        fixture.checkpoint().await;
        fixture.swap(0..12, &KEPT, cleaner(12)).await.expect("the range is valid");
        fixture.checkpoint().await;
    });
    after_restart(&world, |fixture| async move {
        fixture.clean_up().await;
        assert_eq!(fixture.files(), ["1.1.idx", "1.1.log"]);
        corrupt_checkpoints(&fixture, 1);
    });
    after_restart(&world, |fixture| async move { assert_eq!(fixture.offsets().await, KEPT) });
}

#[test]
fn the_new_files_are_kept_if_both_checkpoints_are_lost() {
    let world = with_three_segments(|fixture| async move {
        fixture.checkpoint().await;
        fixture.compact(0..12, &KEPT).await;
        corrupt_checkpoints(&fixture, 2);
    });
    after_restart(&world, |fixture| async move {
        fixture.clean_up().await;
        assert_eq!(code(fixture.read_once(0).await), Some(Code::Corrupt));
        assert!(fixture.files().contains(&"1.1.log".to_owned()));
        drop(fixture.begin(0, &[1]).await.expect("space"));
        assert!(fixture.files().contains(&"1.2.log".to_owned()), "their generation is not reused");
    });
}

#[test]
fn a_replaced_file_stays_while_it_has_an_uncommitted_batch() {
    let world = with_three_segments(|fixture| async move {
        let bypassed = fixture.bypassed();
        fixture.append(1, 12..14).await;
        assert!(fixture.bypassed() > bypassed);
        fixture.compact(0..12, &KEPT).await;
        assert_eq!(fixture.files(), ["1.1.idx", "1.1.log", "8.idx", "8.log"]);
        assert!(fixture.segments().compaction().has_files_to_delete());
    });
    after_restart(&world, |fixture| async move {
        assert_eq!(fixture.offsets().await, [1, 6, 7, 11, 12, 13]);
        fixture.checkpoint().await;
        fixture.clean_up().await;
        assert_eq!(fixture.files(), ["1.1.idx", "1.1.log", "12.log"]);
    });
}

#[test]
fn a_replacement_uses_the_reserve_of_a_full_disk() {
    with_three_segments(|fixture| async move {
        let world = fixture.backend.world();
        let reserve = spec().dir.join("reserve");
        let has_reserve = || world.files().iter().any(|(path, _)| *path == reserve);
        world.set_free_space(Some(0));
        assert_eq!(code(fixture.swap(0..12, &KEPT, cleaner(12)).await), Some(Code::DiskFull));
        fixture.delete_replaced().await;
        assert_eq!((fixture.offsets().await, fixture.files().len()), (ALL.to_vec(), 5));

        world.set_free_space(None);
        fixture.shard.check_disk_space().await.expect("the disk is healthy");
        assert!(has_reserve());
        world.set_free_space(Some(0));
        let replacement = fixture.begin(0, &KEPT).await.expect("the reserve suffices");
        world.set_free_space(None);
        fixture.shard.check_disk_space().await.expect("the disk is healthy");
        assert!(!has_reserve() && fixture.shard.is_full());
        fixture.finish(replacement, 12, cleaner(12)).await.expect("space");
        fixture.shard.check_disk_space().await.expect("the disk is healthy");
        assert!(has_reserve() && !fixture.shard.is_full());
        assert_eq!(fixture.offsets().await, KEPT);
    });
}

#[test]
fn a_failed_write_or_fsync_of_the_output_keeps_the_old_segments() {
    with_three_segments(|fixture| async move {
        for (op, file) in [(DiskOp::Write, ".1.log"), (DiskOp::Sync, ".2.log"), (DiskOp::Sync, ".3.idx")] {
            fixture.backend.world().fail_next(op, file);
            assert_eq!(code(fixture.swap(0..8, &[1, 6], cleaner(12)).await), Some(Code::LogFailed));
            fixture.delete_replaced().await;
            assert_eq!((fixture.offsets().await, fixture.files().len()), (ALL.to_vec(), 5));
        }
        fixture.compact(0..12, &KEPT).await;
        assert_eq!(fixture.offsets().await, KEPT);
    });
}

#[test]
fn the_index_of_a_replaced_segment_is_rebuilt() {
    let world = with_three_segments(|fixture| async move { fixture.compact(0..12, &KEPT).await });
    world.cut(dir().join("00000000000000000001.1.idx"), 4096).expect("it exists");
    after_restart(&world, |fixture| async move {
        assert_eq!(fixture.offsets().await, KEPT);
        fixture.verify().await;
    });
}

#[test]
fn a_corrupt_segment_is_repaired_by_a_replacement() {
    let world = with_three_segments(|fixture| async move { fixture.compact(0..12, &KEPT).await });
    world.corrupt(dir().join("00000000000000000001.1.log"), 100, 1).expect("it exists");
    after_restart(&world, |fixture| async move {
        let segments = fixture.segments();
        let budget = fixture.shard.budget();
        assert_eq!(code(fixture.read_once(0).await), Some(Code::Corrupt));
        segments.repairer().mark_for_rewrite(
            &segments.repairer().find_corruption(&fixture.backend, budget, Offset(0)).await.expect("found"),
        );
        let range = fixture.shard.next_rewrite_range(&fixture.log).await.expect("healthy").expect("marked");
        let in_place = fixture.shard.rewrite(&fixture.log, range, (&[large(1, 1).data], Offset(2))).await;
        assert_eq!(code(in_place), Some(Code::Corrupt));
        assert_eq!(code(fixture.swap(0..12, &[], cleaner(12)).await), Some(Code::NotReady));

        let corrupt = fixture.shard.segment_to_repair(&fixture.log, &NoopEngine).await.expect("healthy");
        assert_eq!(corrupt.map(|segment| (segment.base_offset.0, segment.end_offset.0)), Some((1, 12)));
        fixture.swap(1..12, &ALL[1..], Origin::Replica(source(0, 0))).await.expect("the horizon is 0");
        assert!(fixture.log.is_complete());
        assert_eq!(
            (fixture.offsets().await, segments.compaction().lowest_cleaned()),
            (ALL[1..].to_vec(), Offset(1))
        );
    });
}

#[test]
fn reads_cross_a_gap_that_is_followed_by_an_accepted_loss() {
    let world = with_three_segments(|fixture| async move { fixture.checkpoint().await });
    world.cut(dir().join("00000000000000000004.log"), 0).expect("it exists");
    after_restart(&world, |fixture| async move {
        let repaired =
            fixture.segments().repairer().repair(&fixture.backend, fixture.shard.budget(), Offset(0)).await;
        assert_eq!(repaired.expect("healthy").lost, [(Offset(4), Offset(8))]);
        fixture.compact(0..4, &[1]).await;
        assert_eq!(fixture.offsets().await, [1, 8, 9, 10, 11]);
        fixture.swap(4..8, &[6], Origin::Replica(source(8, 0))).await.expect("the range is valid");
        assert_eq!(fixture.offsets().await, [1, 6, 8, 9, 10, 11]);
    });
}

#[test]
fn files_that_were_kept_for_a_missing_segment_are_deleted_once_it_is_trimmed() {
    let world = with_three_segments(|fixture| async move {
        fixture.checkpoint().await;
        fixture.compact(0..4, &[1]).await;
        corrupt_checkpoints(&fixture, 2);
    });
    after_restart(&world, |fixture| async move {
        fixture.clean_up().await;
        let is_kept = || fixture.files().contains(&"1.1.log".to_owned());
        assert!(is_kept() && !fixture.segments().compaction().has_files_to_delete());
        fixture.log.move_log_start(Offset(4));
        fixture.shard.trim(&fixture.log, Offset(4)).await.expect("deletes");
        assert!(fixture.segments().compaction().has_files_to_delete());
        fixture.delete_replaced().await;
        assert!(!is_kept() && !fixture.segments().compaction().has_files_to_delete());
    });
}
