//! Tests of killing, pausing and restarting processes, and of power loss, while other machines keep running.

use super::{BLOCK, PORT, echo, is_silent, ms, open, receive, send, start, three, write};
use crate::mem::{DiskTrigger, Exit, MemBackend, MemCluster, MemFile, MemListener, MemStream};
use crate::{Durability, IoBackend, Listener};
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::future::pending;
use std::io;
use std::path::Path;
use std::rc::Rc;

#[test]
fn a_killed_process_keeps_its_writes_frees_its_ports_and_closes_its_connections() {
    let cluster = MemCluster::new();
    let [a, b, _] = three(&cluster);
    let script = cluster.clone();
    let main = |backend: MemBackend| async move {
        let _lock = backend.lock(Path::new("/lock")).await.unwrap();
        let file = open(&backend, "/f").await;
        write(&backend, &file, 0, 7, Durability::Volatile).await.unwrap();
        echo(backend).await;
    };
    cluster
        .run(1, move |backend| async move {
            let first = start(&a, main);
            let other = start(&b, echo);
            backend.sleep(ms(10)).await;
            let quiet = backend.connect(a.address(PORT)).await.unwrap();
            let unread = backend.connect(a.address(PORT)).await.unwrap();
            let spared = backend.connect(b.address(PORT)).await.unwrap();
            send(&quiet, b"hello").await.unwrap();
            assert_eq!(receive(&quiet, 5).await.unwrap(), b"hello");
            first.pause();
            send(&unread, b"never read").await.unwrap();
            backend.sleep(ms(10)).await;
            first.kill();
            assert_eq!((first.exit(), first.ended().await), (Some(Exit::Killed), Exit::Killed));
            assert_eq!(receive(&quiet, 1).await.unwrap(), b"", "EOF");
            assert_eq!(receive(&unread, 1).await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
            let refused = backend.connect(a.address(PORT)).await.err().map(|e| e.kind());
            assert_eq!(refused, Some(io::ErrorKind::ConnectionRefused));
            assert_eq!(a.world().read_file("/f").unwrap()[0], 7, "the kernel keeps what was written");
            let again = start(&a, main);
            assert!(script.until(ms(100), || a.world().descriptors() == 1).await);
            backend.sleep(ms(10)).await;
            backend.connect(a.address(PORT)).await.unwrap();
            send(&spared, b"still there").await.unwrap();
            assert_eq!(receive(&spared, 11).await.unwrap(), b"still there");
            assert_eq!((again.exit(), other.exit()), (None, None));
        })
        .unwrap();
}

#[test]
fn what_a_process_sent_before_it_was_killed_arrives() {
    let cluster = MemCluster::new();
    let [a, b, _] = three(&cluster);
    cluster
        .run(8, move |backend| async move {
            let server = a.address(PORT);
            let receiver = start(&a, |backend| async move {
                let listener = backend.listen(([0, 0, 0, 0], PORT).into()).await.unwrap();
                let stream = listener.accept().await.unwrap();
                assert_eq!(receive(&stream, 100).await.unwrap(), b"last words");
            });
            backend.sleep(ms(1)).await;
            let sender = start(&b, move |backend| async move {
                let stream = backend.connect(server).await.unwrap();
                send(&stream, b"last words").await.unwrap();
                backend.kill_after(0);
                pending::<()>().await;
            });
            assert_eq!((sender.ended().await, receiver.ended().await), (Exit::Killed, Exit::Done));
        })
        .unwrap();
}

/// A reference cycle that is never dropped.
type Kept = RefCell<Vec<(MemStream, MemFile, MemListener, Rc<dyn Any>)>>;

#[test]
fn a_reference_cycle_in_a_dead_process_does_not_keep_its_connections_open() {
    let cluster = MemCluster::new();
    let [a, _, _] = three(&cluster);
    cluster
        .run(2, move |backend| async move {
            let process = start(&a, |backend| async move {
                let listener = backend.listen(([0, 0, 0, 0], PORT).into()).await.unwrap();
                let kept: Rc<Kept> = Rc::default();
                let stream = listener.accept().await.unwrap();
                let file = open(&backend, "/f").await;
                kept.borrow_mut().push((stream, file, listener, Rc::clone(&kept) as Rc<dyn Any>));
                pending::<()>().await;
            });
            backend.sleep(ms(10)).await;
            let stream = backend.connect(a.address(PORT)).await.unwrap();
            backend.sleep(ms(10)).await;
            assert_eq!(a.world().descriptors(), 1);
            process.kill();
            assert_eq!(receive(&stream, 1).await.unwrap(), b"");
            assert!(backend.connect(a.address(PORT)).await.is_err());
            assert_eq!(a.world().descriptors(), 0);
        })
        .unwrap();
}

#[test]
fn each_process_counts_its_cores_from_0_and_ends_with_its_mains() {
    let cluster = MemCluster::new();
    let machines = three(&cluster);
    let cores = Rc::new(RefCell::new(Vec::new()));
    let seen = Rc::clone(&cores);
    cluster
        .run(3, move |backend| async move {
            let main = || {
                let seen = Rc::clone(&seen);
                move |backend: MemBackend| async move {
                    drop(backend.spawn(pending::<()>()));
                    backend.sleep(ms(1)).await;
                    seen.borrow_mut().push(backend.core().0);
                }
            };
            let processes = machines.map(|machine| machine.start(|_| (0..3).map(|_| main()).collect()));
            for process in processes {
                assert_eq!(process.ended().await, Exit::Done);
            }
            backend.sleep(ms(1)).await;
        })
        .unwrap();
    cores.borrow_mut().sort_unstable();
    assert_eq!(*cores.borrow(), [0, 0, 0, 1, 1, 1, 2, 2, 2]);
}

#[test]
fn a_paused_process_runs_no_task_while_its_kernel_continues() {
    let cluster = MemCluster::new();
    let [a, _, _] = three(&cluster);
    cluster
        .run(4, move |backend| async move {
            let ticks = Rc::new(Cell::new(0));
            let counted = Rc::clone(&ticks);
            let process = start(&a, |backend| async move {
                let _lock = backend.lock(Path::new("/lock")).await.unwrap();
                drop(backend.spawn(echo(backend.clone())));
                loop {
                    backend.sleep(ms(1)).await;
                    counted.set(counted.get() + 1);
                }
            });
            backend.sleep(ms(20)).await;
            let open = backend.connect(a.address(PORT)).await.unwrap();
            process.pause();
            let before = ticks.get();
            send(&open, b"taken").await.unwrap();
            let new = backend.connect(a.address(PORT)).await.unwrap();
            send(&new, b"too").await.unwrap();
            assert!(is_silent(&backend, &open).await && is_silent(&backend, &new).await);
            assert_eq!(ticks.get(), before);
            for _ in 0..2 {
                let second = start(&a, |backend| async move {
                    let refused = backend.lock(Path::new("/lock")).await.err().map(|e| e.kind());
                    assert_eq!(refused, Some(io::ErrorKind::WouldBlock), "it is paused, not gone");
                });
                assert_eq!(second.ended().await, Exit::Done);
            }
            process.resume();
            assert_eq!(receive(&open, 5).await.unwrap(), b"taken");
            assert_eq!(receive(&new, 3).await.unwrap(), b"too");
            backend.sleep(ms(20)).await;
            assert!(ticks.get() > before + 10 && ticks.get() < before + 100, "missed ticks are skipped");
        })
        .unwrap();
}

#[test]
fn a_power_loss_loses_volatile_data_on_that_machine_only() {
    let mut lost = 0;
    for seed in 0..20 {
        let cluster = MemCluster::new();
        let [a, b, _] = three(&cluster);
        let disks = [a.world().clone(), b.world().clone()];
        cluster
            .run(seed, move |backend| async move {
                let main = |backend: MemBackend| async move {
                    let file = open(&backend, "/f").await;
                    write(&backend, &file, 0, 1, Durability::Durable).await.unwrap();
                    write(&backend, &file, 0, 2, Durability::Volatile).await.unwrap();
                    pending::<()>().await;
                };
                let processes = [start(&a, main), start(&b, main)];
                backend.sleep(ms(10)).await;
                a.cut_power();
                assert_eq!(processes.map(|process| process.exit()), [Some(Exit::Killed), None]);
            })
            .unwrap();
        let [a, b] = disks.map(|disk| disk.read_file("/f").unwrap());
        assert!(a.iter().all(|byte| matches!(byte, 1 | 2)) && b.iter().all(|byte| *byte == 2));
        lost += u64::from(a.contains(&1));
    }
    assert!(lost > 10);
}

#[test]
fn peers_of_a_machine_without_power_get_silence_and_a_reset_after_its_reboot() {
    let cluster = MemCluster::new();
    let [a, _, _] = three(&cluster);
    cluster
        .run(6, move |backend| async move {
            start(&a, echo);
            backend.sleep(ms(10)).await;
            let connect = || backend.connect(a.address(PORT));
            let idle = connect().await.unwrap();
            let busy = connect().await.unwrap();
            a.cut_power();
            assert!(is_silent(&backend, &idle).await);
            send(&busy, b"hello?").await.unwrap();
            assert!(is_silent(&backend, &busy).await);
            let unreachable = connect().await.err().map(|e| e.kind());
            assert_eq!(unreachable, Some(io::ErrorKind::TimedOut));
            start(&a, echo);
            backend.sleep(ms(10)).await;
            assert_eq!(receive(&busy, 1).await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
            assert!(is_silent(&backend, &idle).await, "an idle connection gets no reset");
            assert_eq!(send(&idle, b"hello?").await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
            assert_eq!(receive(&idle, 1).await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
            let new = connect().await.unwrap();
            send(&new, b"hello").await.unwrap();
            assert_eq!(receive(&new, 5).await.unwrap(), b"hello");
        })
        .unwrap();
}

#[test]
fn triggers_fire_after_the_change_that_they_name() {
    let cluster = MemCluster::new();
    let [a, b, c] = three(&cluster);
    let disks = [a.world().clone(), b.world().clone(), c.world().clone()];
    cluster
        .run(7, move |backend| async move {
            let main = |backend: MemBackend| async move {
                let log = open(&backend, "/log").await;
                let other = open(&backend, "/other").await;
                for block in 0..6 {
                    write(&backend, &other, block, 1, Durability::Durable).await.unwrap();
                    write(&backend, &log, block, 1, Durability::Durable).await.unwrap();
                }
                pending::<()>().await;
            };
            let trigger = |changes| DiskTrigger { path: "/log".into(), changes, polls: 0 };
            let processes = [&a, &b, &c].map(|machine| start(machine, main));
            processes[0].kill_at_change(trigger(3));
            let off = b.clone();
            processes[1].at_change(trigger(5), move || off.cut_power());
            backend.sleep(ms(100)).await;
            assert_eq!(
                processes.map(|process| process.exit()),
                [Some(Exit::Killed), Some(Exit::Killed), None]
            );
        })
        .unwrap();
    assert_eq!(disks.map(|disk| disk.read_file("/other").unwrap().len() as u64 / BLOCK), [3, 5, 6]);
}
