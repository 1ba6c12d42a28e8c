//! Tests of disk faults: I/O errors, lost and misdirected writes, bit rot, latency, and shaped power losses.

use super::{ALWAYS, BLOCK, always, errno, filled, half, open, run, world, write};
use crate::mem::{Faults, Frequency, MemWorld, Rate};
use crate::{Access, Durability, File, IoBackend};
use flumen_model::node::limits::BLOCK_BYTES;
use std::path::Path;
use std::time::Duration;

#[test]
fn a_read_error_is_transient_and_hits_only_the_named_files() {
    let world = world(|faults| faults.disk.read_error = Rate::per_million(300_000).on(&["log"]));
    filled(&world, "/log", 1);
    filled(&world, "/other", 1);
    run(&world, 2, |backend| async move {
        let log = open(&backend, "/log").await;
        let other = open(&backend, "/other").await;
        let mut failed = 0;
        for _ in 0..100 {
            other.read_at(0, BLOCK_BYTES).await.unwrap();
            let read = log.read_at(0, BLOCK_BYTES).await;
            failed += u64::from(read.is_err());
            assert!(read.map_or_else(|e| e.raw_os_error() == Some(libc::EIO), |bytes| bytes[0] == 1));
        }
        assert!((10..60).contains(&failed), "{failed} of 100");
        assert_eq!(backend.world().fault_counts()["read_error"], failed);
    });
}

#[test]
fn an_open_without_a_descriptor_changes_nothing_and_may_succeed_later() {
    let world = world(|faults| faults.disk.exhausted_open = ALWAYS.at_most(2).on(&["new"]));
    run(&world, 2, |backend| async move {
        let path = Path::new("/new");
        for _ in 0..2 {
            assert_eq!(errno(backend.open(path, Access::WRITE).await), Some(libc::EMFILE));
            assert!(backend.path_kind(path).await.is_err(), "no file was made");
        }
        open(&backend, "/new").await;
        assert_eq!(backend.world().fault_counts()["exhausted_open"], 2);
    });
}

#[test]
fn bad_sectors_stay_bad_until_they_are_written_again() {
    let world = world(|faults| faults.disk.bad_sectors = ALWAYS.at_most(1).into());
    filled(&world, "/f", 3);
    run(&world, 2, |backend| async move {
        let file = open(&backend, "/f").await;
        for _ in 0..5 {
            assert_eq!(errno(file.read_at(BLOCK, BLOCK_BYTES).await), Some(libc::EIO));
            assert_eq!(errno(file.read_at(0, 3 * BLOCK_BYTES).await), Some(libc::EIO));
        }
        file.read_at(0, BLOCK_BYTES).await.unwrap();
        write(&backend, &file, 1, 9, Durability::Durable).await.unwrap();
        assert_eq!(file.read_at(BLOCK, BLOCK_BYTES).await.unwrap(), [9; BLOCK_BYTES][..]);
    });
    let fault_counts = world.fault_counts();
    let corruptions = world.corruptions();
    assert_eq!((fault_counts["bad_sectors"], fault_counts["bad_sector_read"]), (1, 10));
    assert_eq!(
        (corruptions.len(), corruptions[0].fault, corruptions[0].path.as_path()),
        (1, "bad_sectors", Path::new("/f"))
    );
    assert!(corruptions[0].position >= BLOCK && corruptions[0].position + corruptions[0].len <= 2 * BLOCK);
}

#[test]
fn bad_sectors_survive_a_power_loss() {
    let world = world(|faults| faults.disk.bad_sectors = ALWAYS.at_most(1).into());
    filled(&world, "/f", 1);
    for seed in 2..4 {
        run(&world, seed, |backend| async move {
            let file = open(&backend, "/f").await;
            assert_eq!(errno(file.read_at(0, BLOCK_BYTES).await), Some(libc::EIO));
        });
        world.crash(seed);
    }
}

#[test]
fn a_failed_write_has_written_some_sectors_and_none_durably() {
    let (mut some, mut undone) = (0, 0);
    for seed in 0..20 {
        let world = world(|faults| faults.disk.write_error = always());
        filled(&world, "/f", 1);
        run(&world, seed, |backend| async move {
            let file = open(&backend, "/f").await;
            assert_eq!(errno(write(&backend, &file, 0, 7, Durability::Durable).await), Some(libc::EIO));
        });
        let count = |world: &MemWorld| {
            world.read_file("/f").unwrap().chunks(512).filter(|sector| sector[0] == 7).count()
        };
        let written = count(&world);
        world.crash(seed);
        some += usize::from((1..8).contains(&written));
        undone += written - count(&world);
        assert_eq!(world.fault_counts()["write_error"], 1);
    }
    assert!(some > 15 && undone > 10, "{some} writes of 20 were torn, {undone} sectors were undone");
}

#[test]
fn a_successful_fsync_does_not_repair_an_earlier_failed_one() {
    let lost = (0..40).filter(|seed| {
        let world = world(|faults| faults.disk.flush_error = ALWAYS.at_most(1).on(&["f"]));
        run(&world, *seed, |backend| async move {
            let file = open(&backend, "/f").await;
            write(&backend, &file, 0, 1, Durability::Volatile).await.unwrap();
            assert_eq!(errno(file.sync_data().await), Some(libc::EIO));
            file.sync_data().await.unwrap();
            write(&backend, &file, 1, 2, Durability::Volatile).await.unwrap();
            file.sync_data().await.unwrap();
        });
        world.crash(*seed);
        let bytes = world.read_file("/f").unwrap();
        assert!(bytes[BLOCK_BYTES..].iter().all(|b| *b == 2), "what came after is covered");
        bytes[..BLOCK_BYTES].iter().any(|b| *b != 1)
    });
    assert!(lost.count() > 10);
}

#[test]
fn after_a_failed_directory_fsync_entries_are_volatile_until_one_succeeds() {
    let gone = |again: bool| {
        (0..40).filter(move |seed| {
            let world = world(|faults| faults.disk.dir_flush_error = ALWAYS.at_most(1).into());
            run(&world, *seed, move |backend| async move {
                backend.open(Path::new("/f"), Access::WRITE).await.unwrap();
                assert_eq!(errno(backend.sync_dir(Path::new("/")).await), Some(libc::EIO));
                if again {
                    backend.sync_dir(Path::new("/")).await.unwrap();
                }
            });
            assert_eq!(world.fault_counts()["dir_flush_error"], 1);
            world.crash(*seed);
            world.read_file("/f").is_err()
        })
    };
    assert_eq!(gone(true).count(), 0);
    assert!((5..35).contains(&gone(false).count()));
}

#[test]
fn a_misdirected_write_lands_whole_elsewhere_and_is_recorded() {
    let (mut same, mut other) = (0, 0);
    for seed in 0..40 {
        let world = world(|faults| faults.disk.misdirected_write = ALWAYS.at_most(1).on(&["/J"]));
        for path in ["/J0", "/J1", "/K"] {
            filled(&world, path, 6);
        }
        run(&world, seed, |backend| async move {
            let file = open(&backend, "/J0").await;
            for n in 0..3 {
                write(&backend, &file, n, 77, Durability::Durable).await.unwrap();
            }
        });
        world.crash(seed);
        let corruptions = world.corruptions();
        assert_eq!((corruptions.len(), world.fault_counts()["misdirected_write"]), (2, 1), "seed {seed}");
        assert!(corruptions[0].path == Path::new("/J0") && corruptions[0].position < 3 * BLOCK);
        let at = (corruptions[1].position / BLOCK) as usize;
        for path in ["/J0", "/J1", "/K"] {
            let bytes = world.read_file(path).unwrap();
            for (n, block) in bytes.chunks(BLOCK_BYTES).enumerate() {
                let here = corruptions[1].path == Path::new(path) && n == at;
                let missing = path == "/J0" && corruptions[0].position == n as u64 * BLOCK;
                let asked = path == "/J0" && n < 3;
                // A victim block that is written later holds the intended data.
                let full = here || (asked && !missing);
                let byte = if full { 77 } else { n as u8 + 1 };
                assert!(block.iter().all(|b| *b == byte), "seed {seed}: block {n} of {path}");
            }
        }
        if corruptions[1].path == Path::new("/J0") { same += 1 } else { other += 1 }
    }
    assert!(same > 5 && other > 5, "{same} in the same file, {other} in another");
}

#[test]
fn a_lost_write_is_acked_and_never_happens() {
    let world = world(|faults| faults.disk.lost_write = ALWAYS.at_most(1).into());
    filled(&world, "/f", 2);
    run(&world, 3, |backend| async move {
        let file = open(&backend, "/f").await;
        write(&backend, &file, 2, 9, Durability::Durable).await.unwrap();
        write(&backend, &file, 1, 9, Durability::Durable).await.unwrap();
        write(&backend, &file, 0, 9, Durability::Durable).await.unwrap();
    });
    let firsts: Vec<u8> = world.read_file("/f").unwrap().chunks(BLOCK_BYTES).map(|b| b[0]).collect();
    assert_eq!(firsts, [9, 2, 9], "what grows the file is never lost, and only one is");
    assert_eq!((world.corruptions()[0].fault, world.corruptions()[0].position), ("lost_write", BLOCK));
}

#[test]
fn bit_rot_flips_single_durable_bits_of_the_named_files_over_time() {
    let world = world(|faults| {
        faults.disk.bit_rot = Frequency::every(Duration::from_secs(10)).at_most(20);
        faults.disk.bit_rot_paths = vec!["/log".into()];
    });
    filled(&world, "/log", 8);
    filled(&world, "/other", 8);
    let wrong_bits = |path: &str| -> u32 {
        let bytes = world.read_file(path).unwrap();
        let right = |at: usize| (at / BLOCK_BYTES) as u8 + 1;
        bytes.iter().enumerate().map(|(at, byte)| (byte ^ right(at)).count_ones()).sum()
    };
    let wait = |seconds: u64| {
        run(&world, seconds, move |backend| async move {
            backend.sleep(Duration::from_secs(seconds)).await;
            backend.path_kind(Path::new("/log")).await.unwrap();
        });
    };
    run(&world, 5, |backend| async move {
        backend.path_kind(Path::new("/log")).await.unwrap();
    });
    wait(100);
    let some = wrong_bits("/log");
    assert!((2..20).contains(&some), "{some} bits in 100 s");
    wait(10_000);
    assert_eq!(world.fault_counts()["rot"], 20, "and no more");
    assert_eq!(world.corruptions().len(), 20);
    assert!((10..=20).contains(&wrong_bits("/log")));
    assert_eq!(wrong_bits("/other"), 0);
    let spots = world.corruptions().into_iter().map(|corruptions| corruptions.position / BLOCK);
    assert!(spots.collect::<std::collections::BTreeSet<_>>().len() > 4, "it is spread over the file");
}

#[test]
fn the_hook_decides_what_may_be_corrupted() {
    let world = world(|faults| {
        faults.disk.lost_write = always();
        faults.disk.misdirected_write = always();
        faults.disk.bad_sectors = always();
        faults.disk.vanished_name = always();
        faults.disk.bit_rot = Frequency::every(Duration::from_millis(1));
    });
    filled(&world, "/f", 4);
    filled(&world, "/poor", 4);
    world.set_corruption_hook(Some(Box::new(|path, position, len| {
        path == Path::new("/poor") && position >= BLOCK && position + len <= 2 * BLOCK
    })));
    run(&world, 3, |backend| async move {
        let file = open(&backend, "/f").await;
        let poor = open(&backend, "/poor").await;
        for n in 0..4 {
            write(&backend, &file, n, n as u8 + 1, Durability::Durable).await.unwrap();
            write(&backend, &poor, n, n as u8 + 1, Durability::Durable).await.unwrap();
            backend.sleep(Duration::from_millis(100)).await;
            file.read_at(0, 4 * BLOCK_BYTES).await.unwrap();
        }
    });
    world.crash(1);
    for (n, block) in world.read_file("/f").unwrap().chunks(BLOCK_BYTES).enumerate() {
        assert!(block.iter().all(|b| *b == n as u8 + 1));
    }
    let inside = |position| (BLOCK..2 * BLOCK).contains(&position);
    assert!(
        world
            .corruptions()
            .iter()
            .all(|corruption| corruption.path == Path::new("/poor") && inside(corruption.position))
    );
    assert!(world.fault_counts()["rot"] > 0 && world.fault_counts()["lost_write"] > 0);
}

#[test]
fn a_slow_operation_takes_its_time_and_others_overtake_it() {
    let world = world(|faults| {
        faults.disk.slow = ALWAYS.on(&["slow"]);
        faults.disk.slow_max = Duration::from_secs(5);
    });
    run(&world, 3, |backend| async move {
        let fast = backend.open(Path::new("/fast"), Access::DURABLE).await.unwrap();
        let start = backend.now();
        write(&backend, &fast, 0, 1, Durability::Durable).await.unwrap();
        assert!(backend.now().since(start) < Duration::from_millis(1));
        let slow = backend.open(Path::new("/slow"), Access::DURABLE).await.unwrap();
        let mut waits = Vec::new();
        for n in 0..60 {
            let start = backend.now();
            write(&backend, &slow, n, 1, Durability::Durable).await.unwrap();
            waits.push(backend.now().since(start));
        }
        waits.sort();
        assert!(waits[0] >= Duration::from_millis(1) && waits[59] <= Duration::from_millis(5001));
        assert!(waits[30] < Duration::from_millis(300) && waits[59] > Duration::from_secs(1), "{waits:?}");
        assert_eq!(backend.world().fault_counts()["slow"], 61);
    });
}

/// The file after a power loss, following three unflushed writes to one block and one to the next.
fn left_after_crash(shaped: bool, seed: u64) -> (Vec<u8>, MemWorld) {
    let world = world(|faults| faults.disk.shaped_crashes = shaped);
    filled(&world, "/f", 2);
    run(&world, seed, |backend| async move {
        let file = open(&backend, "/f").await;
        for byte in 11..14 {
            write(&backend, &file, 0, byte, Durability::Volatile).await.unwrap();
        }
        write(&backend, &file, 1, 14, Durability::Volatile).await.unwrap();
    });
    world.crash(seed);
    (world.read_file("/f").unwrap(), world)
}

#[test]
fn shaped_crashes_keep_any_version_whole_writes_a_prefix_all_or_nothing() {
    let whole = |bytes: &[u8], byte: u8| bytes.iter().all(|b| *b == byte);
    let (mut all, mut nothing, mut prefix, mut reordered, mut torn, mut old) = (0, 0, 0, 0, 0, 0);
    for seed in 0..400 {
        let (bytes, world) = left_after_crash(true, seed);
        assert!(bytes.chunks(512).take(8).all(|sector| [1, 11, 12, 13].contains(&sector[0])));
        let (first, second) = bytes.split_at(BLOCK_BYTES);
        all += u64::from(whole(first, 13) && whole(second, 14));
        nothing += u64::from(whole(first, 1) && whole(second, 2));
        prefix += u64::from(whole(first, 12) && whole(second, 2));
        let early_lost = [1, 11, 12].iter().any(|byte| whole(first, *byte));
        reordered += u64::from(early_lost && whole(second, 14));
        let is_torn = !(1..15).any(|byte| whole(first, byte));
        torn += u64::from(is_torn);
        assert!(!is_torn || world.fault_counts()["torn_write"] > 0);
        old += u64::from(world.fault_counts()["crash_old_version"] > 0);
        assert_eq!(world.fault_counts()["crash"], 1);
    }
    let seen = [all, nothing, prefix, reordered, torn, old];
    assert!(seen.iter().all(|count| *count > 5), "{seen:?}");
}

#[test]
fn a_later_write_may_be_kept_while_an_earlier_one_of_the_file_is_lost() {
    let reordered = (0..40).filter(|seed| {
        let (bytes, world) = left_after_crash(false, *seed);
        let earlier_lost = bytes[..BLOCK_BYTES].contains(&1);
        let later_kept = bytes[BLOCK_BYTES..].contains(&14);
        assert_eq!(world.fault_counts()["crash_reordered"], u64::from(earlier_lost && later_kept));
        earlier_lost && later_kept
    });
    assert!(reordered.count() > 20);
}

#[test]
fn a_durable_name_may_vanish_at_a_power_loss_within_the_limit() {
    let world = world(|faults| faults.disk.vanished_name = half_at_most_two());
    for path in ["/a-log", "/b-log", "/c-log", "/d-log", "/other"] {
        filled(&world, path, 1);
    }
    for seed in 0..20 {
        world.crash(seed);
    }
    let names: Vec<_> = world.files().into_iter().map(|(path, _)| path).collect();
    assert_eq!(names.len(), 3, "{names:?}");
    assert!(names.contains(&"/other".into()), "not among the named");
    assert_eq!((world.fault_counts()["vanished_name"], world.corruptions().len()), (2, 2));
    run(&world, 9, |backend| async move {
        backend.open(Path::new("/a-log"), Access::WRITE).await.unwrap();
    });
}

fn half_at_most_two() -> crate::mem::FileRate {
    let mut rate = half();
    rate.rate.max = Some(2);
    rate.paths = vec!["-log".into()];
    rate
}

#[test]
fn clearing_the_faults_ends_the_errors() {
    let world = world(|faults| {
        faults.disk.read_error = always();
        faults.disk.write_error = always();
        faults.disk.flush_error = always();
    });
    run(&world, 1, |backend| async move {
        let file = backend.open(Path::new("/f"), Access::DURABLE).await.unwrap();
        assert!(write(&backend, &file, 0, 1, Durability::Durable).await.is_err());
        assert!(file.sync_data().await.is_err());
        assert!(file.read_at(0, BLOCK_BYTES).await.is_err());
        backend.world().set_faults(Faults::default());
        write(&backend, &file, 0, 1, Durability::Durable).await.unwrap();
        file.sync_data().await.unwrap();
        assert_eq!(file.read_at(0, BLOCK_BYTES).await.unwrap().len(), BLOCK_BYTES);
    });
}
