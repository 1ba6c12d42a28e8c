//! Tests of fault mixes: the same seed and settings give the same run, even across power losses; the event
//! log reports the faults; a disabled fault draws nothing.

use super::{ALWAYS, BLOCK, always, filled, open, run, world, write};
use crate::local::{join2, timeout};
use crate::mem::unchanged_tests::{disk_hash, three_runs};
use crate::mem::{Faults, FileRate, Frequency, MemBackend, MemMachine, MemWorld, Outcome, Rate};
use crate::{Access, Durability, File, IoBackend, Listener, Machine, Read, Stream};
use bytes::{Bytes, BytesMut};
use flumen_model::node::limits::BLOCK_BYTES;
use std::path::{Path, PathBuf};
use std::time::Duration;

fn often() -> FileRate {
    Rate::per_million(50_000).into()
}

fn disk(faults: &mut Faults) {
    let disk = &mut faults.disk;
    disk.shaped_crashes = true;
    disk.vanished_name = Rate::per_million(100_000).at_most(2).into();
    disk.misdirected_write = Rate::per_million(50_000).at_most(5).into();
    disk.lost_write = Rate::per_million(50_000).at_most(5).into();
    disk.bit_rot = Frequency::every(Duration::from_millis(5)).at_most(50);
    disk.read_error = often();
    disk.write_error = often();
    disk.flush_error = often();
    disk.dir_flush_error = often();
    disk.bad_sectors = Rate::per_million(50_000).at_most(3).into();
    disk.slow = often();
    disk.slow_max = Duration::from_millis(500);
    disk.squeeze = Frequency::every(Duration::from_millis(20));
    disk.squeeze_free_max = 2 * BLOCK;
}

fn net(faults: &mut Faults) {
    let net = &mut faults.net;
    net.hit_per_million = 700_000;
    let often = Rate::per_million(20_000);
    net.refused_connect = often;
    net.lost_connect = often;
    net.stall = often;
    net.reset = often;
    net.half_close = often;
    net.one_way_cut = often;
    net.black_hole = often;
    net.dead = often;
    net.stall_max = Duration::from_millis(200);
}

fn clock(faults: &mut Faults) {
    let clock = &mut faults.clock;
    clock.wall_jump = Frequency::every(Duration::from_millis(50));
    clock.wall_error_max = Duration::from_secs(9000);
    clock.core_ahead_max = Duration::from_millis(3);
    clock.core_drift_ppm_max = 300;
    clock.late_timer = Rate::per_million(100_000);
    clock.late_timer_max = Duration::from_millis(300);
}

fn cores(faults: &mut Faults) {
    let cores = &mut faults.cores;
    cores.stall = Rate::per_million(5_000);
    cores.stall_max = Duration::from_millis(100);
    cores.late_message = Rate::per_million(50_000);
    cores.late_message_max = Duration::from_millis(50);
}

fn everything(faults: &mut Faults) {
    disk(faults);
    net(faults);
    clock(faults);
    cores(faults);
}

/// Uses files and connections, ignoring all errors.
async fn ignore_errors_workload(backend: MemBackend) {
    let path = PathBuf::from(format!("/log-{}", backend.core().0));
    let address = ([127, 0, 0, 1], 9000 + backend.core().0 as u16).into();
    let listener = backend.listen(address).await.unwrap();
    let server = backend.clone();
    drop(backend.spawn(async move {
        while let Ok(stream) = listener.accept().await {
            drop(server.spawn(async move {
                while let (Ok(Read::Bytes(_)), back) = stream.read(BytesMut::with_capacity(128)).await {
                    let _ = stream.write(vec![back.freeze()]).await;
                }
            }));
        }
    }));
    for round in 0..40u64 {
        let file = backend.open(&path, Access::DURABLE).await;
        if round % 4 == 1 {
            let _ = backend.sync_dir(Path::new("/")).await;
        }
        if let Ok(file) = file {
            for n in 0..8 {
                let how = if n % 2 == 0 { Durability::Durable } else { Durability::Volatile };
                let block = (round + n) % 20;
                let _ = write(&backend, &file, block, backend.wall_ms() as u8, how).await;
                let _ = write(&backend, &file, block / 2, n as u8, Durability::Volatile).await;
                let _ = file.read_at(n % 20 * BLOCK, 2 * BLOCK_BYTES).await;
            }
            if round % 4 == 0 {
                let _ = file.sync_data().await;
            }
        }
        let _ = backend.open(&path.with_extension(round.to_string()), Access::WRITE).await;
        if let Ok(client) = backend.connect(address).await {
            for _ in 0..5 {
                let sent = client.write(vec![Bytes::from_static(b"hello, is there anybody?")]).await.0;
                let answer = client.read(BytesMut::with_capacity(64));
                let _ = timeout(&backend, Duration::from_millis(50), answer).await;
                if sent.is_err() {
                    break;
                }
            }
        }
    }
}

/// Three runs with power losses in between. Returns their traces and disk hashes, and the world.
fn run_three_times(seed: u64, set: fn(&mut Faults)) -> (Vec<u64>, MemWorld) {
    let world = world(set);
    let mut prints = Vec::new();
    for run in 0..3 {
        let machine = MemMachine::new(world.clone(), seed * 10 + run).poll_budget(1_000_000);
        let machine = if run < 2 { machine.stop_after_polls(1500 + seed * 50) } else { machine };
        machine.run(vec![ignore_errors_workload, ignore_errors_workload]).unwrap();
        let report = world.last_run().unwrap();
        prints.extend([report.trace, report.polls, report.events, report.elapsed.as_nanos() as u64]);
        world.crash(seed * 10 + run);
        prints.push(disk_hash(&world));
    }
    (prints, world)
}

#[test]
fn the_same_seed_and_the_same_faults_are_the_same_run() {
    for set in [disk, net, clock, cores, everything] {
        for seed in 0..2 {
            let (first, one) = run_three_times(seed, set);
            let (second, other) = run_three_times(seed, set);
            assert_eq!(first, second, "seed {seed}");
            assert_eq!(one.fault_counts(), other.fault_counts());
            assert_eq!(one.corruptions(), other.corruptions());
            assert_ne!(first, run_three_times(seed + 100, set).0);
            assert_ne!(first, run_three_times(seed, |_| {}).0, "the faults were there");
        }
    }
}

/// A golden value for all builds. Update it when a fault's draws or effects change, which also invalidates
/// every recorded seed.
#[test]
fn a_mix_of_faults_has_the_golden_hash() {
    let (prints, world) = run_three_times(7, everything);
    let mut counts = world.fault_counts();
    // This fault is newer than the golden value, and disabled here.
    assert_eq!(counts.remove("broken_send"), Some(0));
    let all = prints.into_iter().chain(counts.into_values()).fold(0u64, |sum, n| sum.rotate_left(7) ^ n);
    assert_eq!(all, 0xad81_318a_8ebb_1f2c, "{all:#x}");
}

#[test]
fn a_mix_of_everything_fires_everything() {
    let mut sum = crate::mem::FaultCounts::new();
    for seed in 0..12 {
        for (name, count) in run_three_times(seed, everything).1.fault_counts() {
            *sum.entry(name).or_default() += count;
        }
    }
    // This workload sends nothing between cores and ignores failed opens; see the core and disk tests.
    let elsewhere = ["late_message", "exhausted_open", "broken_send"];
    let never: Vec<_> = sum.iter().filter(|(name, n)| **n == 0 && !elsewhere.contains(name)).collect();
    assert!(never.is_empty(), "{never:?} of {sum:?}");
}

#[test]
fn faults_that_never_hit_leave_trace_and_disk_as_they_were() {
    let bounds_only = |faults: &mut Faults| {
        faults.disk.slow_max = Duration::from_secs(1);
        faults.disk.bit_rot = Frequency { every: Duration::ZERO, max: Some(9) };
        faults.disk.read_error = FileRate { rate: Rate::default().at_most(7), paths: vec!["log".into()] };
        faults.clock.wall_error_max = Duration::from_secs(1);
        faults.cores.stall_max = Duration::from_secs(1);
        faults.net.hit_per_million = 0;
        faults.net.reset = ALWAYS;
    };
    let elsewhere = |faults: &mut Faults| {
        faults.disk.read_error = ALWAYS.on(&["/nowhere"]);
        faults.disk.write_error = ALWAYS.on(&["/nowhere"]);
        faults.disk.flush_error = ALWAYS.on(&["/nowhere"]);
        faults.disk.slow = ALWAYS.on(&["/nowhere"]);
        faults.disk.slow_max = Duration::from_secs(1);
        faults.cores.stall = ALWAYS.at_most(0);
    };
    for seed in 0..3 {
        let quiet = three_runs(&MemWorld::new(), seed);
        assert_eq!(quiet, three_runs(&world(bounds_only), seed));
        assert_eq!(
            quiet,
            three_runs(&world(elsewhere), seed),
            "draws that do not hit leave the run unchanged"
        );
    }
}

#[test]
fn enabling_one_fault_does_not_shift_the_draws_of_another() {
    let failed = |set: fn(&mut Faults)| {
        let world = world(set);
        filled(&world, "/f", 1);
        let shared = std::sync::Arc::new(std::sync::Mutex::new(Vec::new()));
        let list = std::sync::Arc::clone(&shared);
        run(&world, 7, move |backend| async move {
            let file = open(&backend, "/f").await;
            for n in 0..100 {
                if file.read_at(0, BLOCK_BYTES).await.is_err() {
                    list.lock().unwrap().push(n);
                }
            }
        });
        shared.lock().unwrap().clone()
    };
    let alone = failed(|faults| faults.disk.read_error = often());
    let beside = failed(|faults| {
        faults.disk.read_error = often();
        faults.disk.slow = always();
        faults.disk.slow_max = Duration::from_millis(3);
        clock(faults);
        cores(faults);
    });
    assert!(!alone.is_empty());
    assert_eq!(alone, beside);
}

#[test]
fn the_event_log_reports_events_and_does_not_affect_the_run() {
    let world = world(|faults| faults.disk.flush_error = ALWAYS.at_most(1).into());
    world.set_event_log(true);
    let main = |backend: MemBackend| async move {
        let file = backend.open(Path::new("/log"), Access::DURABLE).await.unwrap();
        let _ = write(&backend, &file, 2, 1, Durability::Durable).await;
        let _ = file.sync_data().await;
        let listener = backend.listen(([127, 0, 0, 1], 9000).into()).await.unwrap();
        let (near, far) = join2(backend.connect(listener.local_addr()), listener.accept()).await;
        near.unwrap().write(vec![Bytes::from_static(b"four")]).await.0.unwrap();
        far.unwrap().read(BytesMut::with_capacity(1)).await.0.unwrap();
    };
    run(&world, 1, main);
    let shared = world.last_run();
    world.crash(1);
    let event_log = world.take_event_log();
    let has = |parts: &[&str]| event_log.iter().any(|line| parts.iter().all(|part| line.contains(part)));
    assert!(has(&["core 0", "/log", "write 4096 at 8192", "durable"]), "{event_log:#?}");
    assert!(has(&["/log", "failed"]) && has(&["FAULT flush_error", "/log"]), "{event_log:#?}");
    assert!(has(&["connection 1", "sends 4 bytes"]) && has(&["connection 1", "reads"]), "{event_log:#?}");
    assert!(has(&["CRASH"]) && world.take_event_log().is_empty());

    let silent = super::world(|faults| faults.disk.flush_error = ALWAYS.at_most(1).into());
    run(&silent, 1, main);
    assert_eq!(shared, silent.last_run());
    assert!(silent.take_event_log().is_empty());
}

#[test]
fn the_event_log_keeps_the_last_four_hundred_lines() {
    let world = MemWorld::new();
    world.set_event_log(true);
    run(&world, 1, |backend| async move {
        let file = open(&backend, "/f").await;
        for n in 0..500 {
            write(&backend, &file, n, 1, Durability::Durable).await.unwrap();
        }
    });
    let event_log = world.take_event_log();
    assert_eq!(event_log.len(), 400);
    assert!(event_log[398].contains(&format!("at {}", 499 * BLOCK)), "{}", event_log[398]);
}

#[test]
fn events_count_polls_and_everything_that_came_due() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move {
        for _ in 0..10 {
            backend.sleep(Duration::from_millis(1)).await;
        }
    });
    let report = world.last_run().unwrap();
    assert_eq!((report.polls, report.events, report.outcome), (11, 21, Outcome::Finished));
}
