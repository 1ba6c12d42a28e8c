//! Tests of disk and clock faults on one machine of a cluster, and of the durability query that checkers use.

use super::{BLOCK, ms, open, start, three, write};
use crate::mem::{Exit, MemBackend, MemCluster, MemMachine, MemWorld};
use crate::{Access, Durability, File, IoBackend, Machine};
use std::cell::{Cell, RefCell};
use std::future::pending;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

#[test]
fn one_disk_hangs_or_is_full_and_the_others_go_on() {
    let cluster = MemCluster::new();
    let machines = three(&cluster);
    cluster
        .run(1, move |backend| async move {
            let written = Rc::new([Cell::new(0), Cell::new(0), Cell::new(0)]);
            let refused = Rc::new(Cell::new(0));
            for (number, machine) in machines.iter().enumerate() {
                let written = Rc::clone(&written);
                let refused = Rc::clone(&refused);
                start(machine, move |backend| async move {
                    let file = open(&backend, "/f").await;
                    for block in 0..u64::MAX {
                        match write(&backend, &file, block, 1, Durability::Durable).await {
                            Ok(()) => written[number].set(written[number].get() + 1),
                            Err(_) => refused.set(refused.get() + 1),
                        }
                        backend.sleep(ms(1)).await;
                    }
                });
            }
            backend.sleep(ms(100)).await;
            machines[0].world().hang_disk(Duration::from_secs(1));
            machines[1].world().set_free_space(Some(2 * BLOCK));
            let before = [0, 1, 2].map(|number| written[number].get());
            backend.sleep(ms(900)).await;
            let since = [0, 1, 2].map(|number| written[number].get() - before[number]);
            assert!(since[0] <= 1 && since[1] == 2 && since[2] > 500, "{since:?}");
            assert!(refused.get() > 500);
            machines[1].world().set_free_space(None);
            backend.sleep(ms(1000)).await;
            assert!((0..3).all(|number| written[number].get() > before[number] + 500));
        })
        .unwrap();
}

#[test]
fn a_disk_is_replaced_by_an_empty_one() {
    let cluster = MemCluster::new();
    let [a, b, _] = three(&cluster);
    cluster
        .run(2, move |backend| async move {
            let main = |backend: MemBackend| async move {
                let file =
                    backend.open(Path::new("/f"), Access { create_new: true, ..Access::DURABLE }).await;
                write(&backend, &file.unwrap(), 0, 1, Durability::Durable).await.unwrap();
                pending::<()>().await;
            };
            let processes = [start(&a, main), start(&b, main)];
            backend.sleep(ms(10)).await;
            a.replace_disk();
            assert_eq!(processes.map(|process| process.exit()), [Some(Exit::Killed), None]);
            assert_eq!((a.world().files().len(), b.world().files().len()), (0, 1));
            let again = start(&a, main);
            backend.sleep(ms(10)).await;
            assert_eq!((again.exit(), a.world().files().len()), (None, 1));
        })
        .unwrap();
}

#[test]
fn each_machine_has_clocks_of_its_own() {
    let cluster = MemCluster::new();
    let [a, b, c] = three(&cluster);
    let mut faults = crate::mem::Faults::default();
    faults.clock.core_drift_ppm_max = 100_000;
    c.world().set_faults(faults);
    cluster
        .run(3, move |backend| async move {
            let read = Rc::new(RefCell::new(Vec::new()));
            a.world().set_wall_clock(-5_000, 0);
            b.world().set_wall_clock(0, 1_000);
            for machine in [&a, &b, &c] {
                let read = Rc::clone(&read);
                let process = start(machine, |backend| async move {
                    let start = backend.now();
                    let wall = backend.wall_ms();
                    backend.sleep(Duration::from_secs(1000)).await;
                    read.borrow_mut().push((
                        start,
                        backend.now().since(start),
                        wall,
                        backend.wall_ms() - wall,
                    ));
                });
                process.ended().await;
            }
            let read = read.borrow();
            let passed = |number: usize| read[number].3;
            assert_eq!((passed(0), passed(1)), (1_000_000, 1_001_000));
            assert!(
                passed(2).abs_diff(1_000_000) > 100,
                "its timers drift, so it sleeps too long or too briefly"
            );
            assert!(read[1].2 - read[0].2 > 1_004_000, "a's wall clock is 5 s late");
            assert!(
                read[1].0.0.abs_diff(read[0].0.0) > 10_000_000_000_000,
                "the monotonic clocks have different origins"
            );
            assert!(read.iter().all(|(_, slept, ..)| *slept >= Duration::from_secs(1000)));
            drop(backend);
        })
        .unwrap();
}

/// Whether a block survives a power loss at this moment, over many seeds.
fn survives(world: &MemWorld, path: &str, block: u64) -> bool {
    let range = || block * BLOCK..(block + 1) * BLOCK;
    let now = world.read_range(path, range()).unwrap();
    (0..20).all(|seed| {
        let copy = world.copy();
        copy.crash(seed);
        copy.read_range(path, range()).is_ok_and(|kept| kept == now)
    })
}

#[test]
fn a_block_being_overwritten_with_other_bytes_is_not_durable() {
    let main = |backend: MemBackend| async move {
        let file = open(&backend, "/f").await;
        write(&backend, &file, 0, 1, Durability::Durable).await.unwrap();
        let is_durable = || backend.world().is_durable("/f", 0..BLOCK).unwrap();
        for (byte, meanwhile) in [(1, true), (2, false), (2, true)] {
            let task = backend.clone();
            let same = file.clone();
            let overwrite =
                backend.spawn(async move { write(&task, &same, 0, byte, Durability::Durable).await });
            backend.sleep(Duration::from_micros(10)).await;
            assert_eq!(is_durable(), meanwhile, "while {byte} is written");
            overwrite.await.unwrap();
            assert!(is_durable());
        }
    };
    MemMachine::new(MemWorld::new(), 1).run(vec![main]).unwrap();
}

#[test]
fn durable_blocks_survive_every_power_loss() {
    let (mut sure, mut lost) = (0, 0);
    for seed in 0..12 {
        let world = MemWorld::new();
        let main = |backend: MemBackend| async move {
            let mut path = "/f0".to_owned();
            for step in 1..40 {
                let file = backend.open(Path::new(&path), Access::DURABLE).await.unwrap();
                let block = backend.entropy() % 4;
                let byte = backend.entropy() as u8;
                match backend.entropy() % 8 {
                    0 | 1 => write(&backend, &file, block, byte, Durability::Durable).await.unwrap(),
                    2 => write(&backend, &file, block, byte, Durability::Volatile).await.unwrap(),
                    3 | 4 => file.sync_data().await.unwrap(),
                    5 => backend.sync_dir(Path::new("/")).await.unwrap(),
                    6 => {
                        let from = std::mem::replace(&mut path, format!("/f{step}"));
                        backend.rename(Path::new(&from), Path::new(&path)).await.unwrap();
                    }
                    _ => file.truncate(block * BLOCK).await.unwrap(),
                }
            }
        };
        for polls in (20..200).step_by(20) {
            MemMachine::new(world.clone(), seed).stop_after_polls(polls).run(vec![main]).unwrap();
            for (path, size) in world.files() {
                let path = path.to_str().unwrap();
                for block in 0..size / BLOCK {
                    let is_sure = world.is_durable(path, block * BLOCK..(block + 1) * BLOCK).unwrap();
                    let survives = survives(&world, path, block);
                    assert!(survives || !is_sure, "seed {seed}, {polls} polls, {path}, block {block}");
                    sure += u64::from(is_sure);
                    lost += u64::from(!survives);
                }
            }
        }
    }
    assert!(sure > 50 && lost > 50, "{sure} sure, {lost} lost");
}
