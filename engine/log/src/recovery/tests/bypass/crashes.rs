//! Tests of crashes during a bypass write, and of logs that are truncated or reset after one.

use super::*;
use crate::shard_log::SnapshotState;
use flumen_io::mem::{DiskOp, DiskTrigger};
use flumen_model::Code;

/// Writes batches 0 to 2, and crashes `polls` polls after batch 3 first changes `path`. Returns whether the
/// middle of batch 3 is on disk, whether it was acknowledged, and how many batches are recovered.
fn cut_off(path: &'static str, polls: u64, seed: u64) -> (bool, bool, u64) {
    let world = MemWorld::new();
    let (ack, acked) = mpsc::channel();
    let main = move |backend: MemBackend| async move {
        let fixture = Fixture::warm(&backend, initial_point()).await;
        fixture.produce(1, 2..3).await;
        backend.sleep(Duration::from_secs(1)).await;
        ack.send(false).expect("the test waits");
        fixture.append(1, 3..4).await;
        ack.send(true).expect("the test waits");
    };
    // Trial runs determine how many changes precede that one.
    let changes = (1..).find(|changes| {
        let aim = DiskTrigger { path: path.to_owned(), changes: *changes, polls: 0 };
        MemMachine::new(MemWorld::new(), 1).stop_at_change(aim).run(vec![main.clone()]).expect("it ends");
        acked.try_iter().count() > 0
    });
    let aim = DiskTrigger { path: path.to_owned(), changes: changes.expect("it gets there"), polls };
    MemMachine::new(world.clone(), 1).stop_at_change(aim).run(vec![main]).expect("it ends");
    world.crash(seed);
    let is_acked = acked.try_iter().any(|is_acked| is_acked);
    let batches = bytes_of(1, 0..4);
    let middle = batches.len() - 20_000..batches.len() - 10_000;
    let is_on_disk =
        world.read_file(file_of(0)).expect("there").get(middle.clone()) == Some(&batches[middle]);
    let (sender, received) = mpsc::channel();
    run(&world, 2, move |backend| async move {
        let fixture = Fixture::again(&backend).await;
        let stored = fixture.stored(0).await;
        let end = fixture.log.high_watermark().0;
        assert!(stored == bytes_of(1, 0..end));
        // The blocks after the end can be written again.
        fixture.produce(2, end..end + 3).await;
        assert!(fixture.read(end..end + 3).await == bytes_of(2, end..end + 3));
        sender.send(end).expect("the test waits");
    });
    (is_on_disk, is_acked, received.recv().expect("the run sent a result"))
}

#[test]
fn a_crash_during_the_data_write_recovers_the_log_before_it() {
    let cuts: Vec<_> = (0..6).map(|seed| cut_off(".log", 0, seed)).collect();
    assert!(cuts.iter().all(|(_, is_acked, end)| (*is_acked, *end) == (false, 3)), "{cuts:?}");
    assert!(cuts.iter().any(|(is_on_disk, ..)| !is_on_disk), "{cuts:?}");
}

#[test]
#[ignore = "slow"]
fn a_crash_between_the_data_and_its_reference_frees_the_blocks() {
    let cuts: Vec<_> = (0..6).map(|seed| cut_off("/J0", seed / 2, seed)).collect();
    let is_sound =
        |(is_on_disk, is_acked, end): &(bool, bool, u64)| *is_on_disk && *end >= 3 + u64::from(*is_acked);
    assert!(cuts.iter().all(is_sound) && cuts.contains(&(true, false, 3)), "{cuts:?}");
}

#[test]
fn a_reference_is_never_durable_before_its_files_directory_entry() {
    for seed in 0..8 {
        let world = MemWorld::new();
        incarnation(&world, seed, |backend| async move {
            let fixture = Fixture::warm(&backend, initial_point()).await;
            fixture.produce(1, 2..PER_SEGMENT + 1).await;
            let before = fixture.bypassed();
            fixture.produce(1, PER_SEGMENT + 1..PER_SEGMENT + 2).await;
            assert!(fixture.bypassed() > before && is_there(&backend.world(), PER_SEGMENT));
        });
        comes_back(&world, 0, &bytes_of(1, 0..PER_SEGMENT + 2));
    }
}

#[test]
fn recovery_reads_back_referenced_uncommitted_batches() {
    let world = MemWorld::new();
    incarnation(&world, 1, |backend| async move {
        let fixture = Fixture::warm(&backend, one_of_three()).await;
        fixture.append(1, 2..6).await;
        fixture.checkpoint().await;
        assert!(fixture.bypassed() > 4 * 24_000);
    });
    incarnation(&world, 2, |backend| async move {
        let fixture = Fixture::again(&backend).await;
        assert!(fixture.open == (2..6).map(|offset| large(1, offset)).collect::<Vec<_>>());
        assert_eq!(fixture.log.high_watermark(), Offset(2));
    });
    comes_back(&world, 0, &bytes_of(1, 0..6));
}

#[test]
fn a_replaced_tail_stays_intact_until_the_new_entries_are_durable() {
    let (mut old, mut new) = (0, 0);
    for micros in (0..400).step_by(20) {
        let world = MemWorld::new();
        incarnation(&world, micros, move |backend| async move {
            let fixture = Fixture::warm(&backend, one_of_three()).await;
            fixture.append(1, 2..6).await;
            backend.sleep(Duration::from_secs(1)).await;
            fixture.send(2, vec![large(2, 3)]);
            fixture.send(2, vec![large(2, 4)]);
            backend.sleep(Duration::from_micros(micros)).await;
        });
        let (sender, received) = mpsc::channel();
        run(&world, 2, move |backend| async move {
            sender.send(Fixture::again(&backend).await.stored(2).await).expect("the test waits");
        });
        let stored = received.recv().expect("the run sent a result");
        let is_new = (4..=5).any(|end| stored == [bytes_of(1, 2..3), bytes_of(2, 3..end)].concat());
        assert!(is_new || stored == bytes_of(1, 2..6), "after {micros} µs");
        (old, new) = (old + usize::from(!is_new), new + usize::from(is_new));
    }
    assert!(old > 0 && new > 0, "{old} old, {new} new");
}

#[test]
fn a_truncation_closes_the_segment_and_its_later_deletion_is_not_corruption() {
    let world = MemWorld::new();
    incarnation(&world, 1, |backend| async move {
        let fixture = Fixture::warm(&backend, one_of_three()).await;
        fixture.append(1, 2..8).await;
        let before = backend.world().read_range(file_of(0), 70_000..200_000).expect("there");
        fixture.produce(2, 2..4).await;
        assert!(is_there(&backend.world(), 2), "the next batch starts a new file");
        assert!(backend.world().read_range(file_of(0), 70_000..200_000).expect("there") == before);
        fixture.log.move_log_start(Offset(2));
        fixture.shard.trim(&fixture.log, Offset(2)).await.expect("deletes");
        assert!(!is_there(&backend.world(), 0));
        backend.sync_dir(file_of(0).parent().expect("it has one")).await.expect("flushed");
    });
    comes_back(&world, 2, &bytes_of(2, 2..4));
}

#[test]
fn a_snapshot_install_ends_references_and_keeps_committed_records() {
    let world = MemWorld::new();
    incarnation(&world, 1, |backend| async move {
        let fixture = Fixture::warm(&backend, one_of_three()).await;
        fixture.produce(1, 2..4).await;
        fixture.send(1, (4..8).map(|offset| large(1, offset)).collect());
        let point = SnapshotPoint { index: Index(41), term: Term(3), ..one_of_three() };
        let image = SnapshotState { next_offset: Offset(40), ..SnapshotState::default() };
        let write = Write { point: Some(point), must_sync: true, ..Write::default() };
        fixture.shard.install(&fixture.log, 99, &write, image, &NoopEngine).await.expect("space");
        fixture.shard.written().await;
        assert_eq!(fixture.segments().bypass().referenced_bytes(), 0);
        fixture.produce(3, 40..44).await;
    });
    comes_back(&world, 40, &bytes_of(3, 40..44));
    run(&world, 3, |backend| async move {
        let fixture = Fixture::again(&backend).await;
        assert_eq!(fixture.log.missing(), [(Offset(4), Offset(40))]);
        assert!(fixture.read(0..4).await == bytes_of(1, 0..4));
    });
}

#[test]
fn a_bypass_write_falls_back_to_the_journal_on_a_full_disk() {
    let world = MemWorld::new();
    incarnation(&world, 1, |backend| async move {
        let fixture = Fixture::warm(&backend, initial_point()).await;
        let before = fixture.bypassed();
        // Simulate a filesystem on which preallocation does not guarantee space.
        backend.world().cut(file_of(0), 14 * 4096).expect("there");
        backend.world().set_free_space(Some(0));
        fixture.append(1, 2..4).await;
        assert_eq!((fixture.bypassed(), fixture.failure.get()), (before, None));
        backend.world().set_free_space(None);
        fixture.commit((2..4).map(|offset| large(1, offset))).await;
        assert!(fixture.read(0..4).await == bytes_of(1, 0..4));
    });
    comes_back(&world, 0, &bytes_of(1, 0..4));
}

#[test]
fn a_failed_bypass_write_stops_all_acks() {
    let world = MemWorld::new();
    incarnation(&world, 1, |backend| async move {
        let fixture = Fixture::warm(&backend, initial_point()).await;
        let small =
            fixture.shard.create_raft_group(OTHER, TOPIC, PartitionNumber(1), REPLICA, initial_point());
        backend.sleep(Duration::from_secs(1)).await;
        backend.world().fail_next(DiskOp::Write, ".log");
        fixture.send(1, vec![large(1, 2)]);
        backend.sleep(Duration::from_secs(1)).await;
        fixture.shard.write(&small, 1, &write(0..1, 1));
        backend.sleep(Duration::from_secs(1)).await;
        assert_eq!((fixture.failure.get(), fixture.recorder.0.borrow().len()), (Some(Code::LogFailed), 2));
    });
    comes_back(&world, 0, &bytes_of(1, 0..2));
}

#[test]
fn beside_small_appends_a_large_batch_is_written_in_slices_and_survives_a_power_cut() {
    for seed in 0..4 {
        let world = MemWorld::new();
        run(&world, 1, |backend| async move {
            let fixture = Fixture::warm(&backend, initial_point()).await;
            fixture.shard.share_device(&Default::default());
            fixture.shard.open_files.scheduler.on_append(300, Duration::from_micros(200), backend.now());
            fixture.append(1, 2..22).await;
            assert!(fixture.bypassed() > 15 * VALUE_BYTES as u64);
        });
        let writes = world.written().into_iter().filter(|(path, _)| *path == file_of(0));
        assert_eq!(writes.map(|(_, at)| at.end - at.start).max(), Some(128 << 10));
        world.crash(seed);
        run(&world, 2, |backend| async move {
            assert!(Fixture::again(&backend).await.stored(0).await == bytes_of(1, 0..22));
        });
    }
}
