//! Tests of core faults: stalls, delayed but ordered messages, and repeated kills during recovery, which must
//! not lose durable data.

use super::{ALWAYS, BLOCK, world, write};
use crate::mem::{Faults, MemBackend, MemMachine, Outcome};
use crate::{Access, Durability, File, IoBackend, Machine, Receiver, Sender};
use flumen_model::node::limits::BLOCK_BYTES;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[test]
fn a_core_that_stalls_runs_nothing_while_the_others_go_on() {
    let world = world(|faults| {
        faults.cores.stall = super::Rate::per_million(2_000);
        faults.cores.stall_max = Duration::from_secs(1);
    });
    let turns = Arc::new([AtomicU64::new(0), AtomicU64::new(0)]);
    let main = || {
        let turns = Arc::clone(&turns);
        move |backend: MemBackend| async move {
            let me = backend.core().0;
            // Two tasks each: a stall stops both.
            let task = backend.clone();
            let count = Arc::clone(&turns);
            drop(backend.spawn(async move {
                loop {
                    task.sleep(Duration::from_millis(1)).await;
                    count[me].fetch_add(1, Ordering::Relaxed);
                }
            }));
            let mut frozen = 0;
            let mut longest = Duration::ZERO;
            for _ in 0..5000 {
                let before = turns[0].load(Ordering::Relaxed);
                let start = backend.now();
                let other = turns[1 - me].load(Ordering::Relaxed);
                backend.sleep(Duration::from_millis(1)).await;
                let gap = backend.now().since(start);
                longest = longest.max(gap);
                if me == 0 && gap > Duration::from_millis(50) {
                    // This core's other task stalled too; the other core did not.
                    assert!(turns[0].load(Ordering::Relaxed) - before <= 2);
                    frozen += u64::from(turns[1 - me].load(Ordering::Relaxed) - other > 20);
                }
            }
            assert!(longest > Duration::from_millis(100) && longest < Duration::from_millis(2100));
            assert!(me == 1 || frozen > 2, "{frozen} stalls beside a core that went on");
        }
    };
    MemMachine::new(world.clone(), 5).run(vec![main(), main()]).unwrap();
    assert!(world.fault_counts()["core_stall"] > 20);
}

#[test]
fn late_messages_stay_in_order_and_none_is_lost() {
    let world = world(|faults| {
        faults.cores.late_message = super::Rate::per_million(100_000);
        faults.cores.late_message_max = Duration::from_millis(100);
    });
    let mut machine = MemMachine::new(world.clone(), 5);
    let (tx, rx) = machine.channel::<(u64, u64)>(8);
    let halves = Arc::new(Mutex::new((Some(tx), Some(rx))));
    let main = || {
        let halves = Arc::clone(&halves);
        move |backend: MemBackend| async move {
            if backend.core().0 == 0 {
                let half = halves.lock().unwrap().0.take().unwrap();
                let tx = backend.sender(half).await;
                for n in 0..500 {
                    tx.send((n, backend.now().0)).await.unwrap();
                }
                return;
            }
            let half = halves.lock().unwrap().1.take().unwrap();
            let rx = backend.receiver(half).await;
            let (mut next, mut late) = (0, 0);
            while let Some((n, sent)) = rx.recv().await {
                assert_eq!(n, next);
                next += 1;
                late += u32::from(backend.now().0 - sent >= 1_000_000);
            }
            assert_eq!(next, 500, "the end comes after the last");
            assert!(late > 20, "{late} were late");
        }
    };
    machine.run(vec![main(), main()]).unwrap();
    assert!(world.fault_counts()["late_message"] > 20);
}

#[test]
fn a_stall_of_all_cores_ends() {
    let world = world(|faults| {
        faults.cores.stall = ALWAYS.at_most(2);
        faults.cores.stall_max = Duration::from_secs(3);
    });
    let main = |backend: MemBackend| async move {
        backend.world().set_faults(Faults::default());
        backend.sleep(Duration::from_millis(1)).await;
    };
    MemMachine::new(world.clone(), 1).run(vec![main, main]).unwrap();
    assert_eq!(world.last_run().unwrap().outcome, Outcome::Finished);
    assert!(world.fault_counts()["core_stall"] >= 1);
}

/// Reads the existing blocks as a recovery would, appends after them, and records how many are durable.
async fn recover_and_append(backend: MemBackend, sure: Arc<[AtomicU64; 2]>) {
    let me = backend.core().0;
    let path = format!("/log-{me}");
    let file = backend.open(Path::new(&path), Access::DURABLE).await.unwrap();
    backend.sync_dir(Path::new("/")).await.unwrap();
    let size = file.size().unwrap();
    let mut next = 0;
    while next * BLOCK < size {
        let bytes = file.read_at(next * BLOCK, BLOCK_BYTES).await.unwrap();
        if bytes.len() < BLOCK_BYTES || bytes.iter().any(|b| *b != next as u8 + 1) {
            break;
        }
        next += 1;
    }
    assert!(next >= sure[me].load(Ordering::Relaxed), "core {me} found {next}");
    for n in next..250 {
        write(&backend, &file, n, n as u8 + 1, Durability::Durable).await.unwrap();
        sure[me].store(n + 1, Ordering::Relaxed);
    }
}

#[test]
fn repeated_power_loss_during_recovery_loses_nothing_durable() {
    for seed in 0..8 {
        let world = world(|faults| {
            faults.disk.shaped_crashes = true;
            faults.cores.stall = super::Rate::per_million(10_000);
            faults.cores.stall_max = Duration::from_millis(20);
        });
        let sure = Arc::new([AtomicU64::new(0), AtomicU64::new(0)]);
        let main = || {
            let sure = Arc::clone(&sure);
            move |backend: MemBackend| recover_and_append(backend, sure)
        };
        let mut round = 0;
        loop {
            // Each round gets more polls, or the run would never finish.
            let polls = 3 + (seed * 37 + round * 61) % 400 + round * 30;
            let machine = MemMachine::new(world.clone(), seed * 1000 + round).stop_after_polls(polls);
            machine.run(vec![main(), main()]).unwrap();
            if world.last_run().unwrap().outcome == Outcome::Finished {
                break;
            }
            world.crash(seed * 1000 + round);
            round += 1;
        }
        assert!(round > 3 && world.fault_counts()["crash"] == round, "{round} power losses");
        assert_eq!(sure[0].load(Ordering::Relaxed), 250);
    }
}
