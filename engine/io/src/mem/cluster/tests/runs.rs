//! Tests of whole cluster runs: determinism, the event log, and the cost of idle machines.

use super::{PORT, echo, ms, receive, send, start, three};
use crate::local::{join2, timeout};
use crate::mem::{Faults, MemBackend, MemCluster, MemMachine, Outcome, Rate};
use crate::{IoBackend, Machine, Receiver, Sender};
use std::assert_matches;
use std::cell::Cell;
use std::future::{Future, pending};
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// The trace of a run on three machines with kills and random faults.
fn trace(seed: u64) -> u64 {
    let cluster = MemCluster::new();
    let machines = three(&cluster);
    let mut faults = Faults::default();
    faults.net.hit_per_million = 500_000;
    faults.net.broken_send = Rate::per_million(100_000);
    faults.net.stall = Rate::per_million(100_000);
    faults.net.stall_max = ms(20);
    machines[1].world().set_faults(faults);
    let wire = cluster.clone();
    cluster
        .run(seed, move |backend| async move {
            for round in 0..10 {
                let processes = machines.each_ref().map(|machine| start(machine, echo));
                backend.sleep(ms(5)).await;
                for machine in &machines {
                    if let Ok(stream) = backend.connect(machine.address(PORT)).await {
                        let _ = send(&stream, b"hello").await;
                        let _ = timeout(&backend, ms(50), receive(&stream, 5)).await;
                    }
                }
                let hit = (backend.entropy() % 3) as usize;
                if round % 2 == 0 {
                    machines[hit].cut_power()
                } else {
                    wire.isolate(&machines[hit])
                }
                processes.iter().for_each(|process| process.kill());
                wire.heal_links();
            }
        })
        .unwrap();
    cluster.last_run().unwrap().trace
}

#[test]
fn one_seed_gives_one_trace() {
    let traces: Vec<u64> = (0..8).map(trace).collect();
    assert_eq!(traces, (0..8).map(trace).collect::<Vec<_>>());
    assert!((1..8).all(|n| !traces[..n].contains(&traces[n])), "another seed is another run");
}

#[test]
fn the_event_log_names_machine_process_and_core() {
    let cluster = MemCluster::new();
    let [a, b, _] = three(&cluster);
    cluster.set_event_log(true);
    let wire = cluster.clone();
    cluster
        .run(1, move |backend| async move {
            start(&a, echo).kill();
            start(&a, echo);
            backend.sleep(ms(1)).await;
            let stream = backend.connect(a.address(PORT)).await.unwrap();
            send(&stream, b"hello").await.unwrap();
            receive(&stream, 5).await.unwrap();
            wire.isolate(&b);
            b.cut_power();
        })
        .unwrap();
    let event_log = cluster.take_event_log().join("\n");
    for part in [
        "process a/1 is killed",
        "process a/2 starts",
        "a/2 core 0",
        "script core 0",
        "b to a: Link { cut: true",
    ] {
        assert!(event_log.contains(part), "no {part} in\n{event_log}");
    }
    let crash = event_log.lines().find(|line| line.contains("CRASH")).unwrap();
    assert!(crash.contains(" b "), "{crash}");
}

type Main = Box<dyn FnOnce(MemBackend) -> Pin<Box<dyn Future<Output = ()>>>>;

/// Three cores that listen and send the next core one message per second.
fn idle(machine: &mut MemMachine) -> Vec<Main> {
    let (senders, mut receivers): (Vec<_>, Vec<_>) = (0..3).map(|_| machine.channel::<u64>(4)).unzip();
    receivers.rotate_left(1);
    let main = |(tx, rx)| -> Main {
        Box::new(move |backend| {
            Box::pin(async move {
                let (tx, rx) = join2(backend.sender(tx), backend.receiver(rx)).await;
                let port = PORT + backend.core().0 as u16;
                let _listener = backend.listen(([0, 0, 0, 0], port).into()).await.unwrap();
                let ticks = backend.clone();
                drop(backend.spawn(async move {
                    loop {
                        ticks.sleep(Duration::from_secs(1)).await;
                        tx.send(1).await.unwrap();
                    }
                }));
                while rx.recv().await.is_some() {}
            })
        })
    };
    senders.into_iter().zip(receivers).map(main).collect()
}

#[test]
fn machines_that_are_idle_cost_no_more_than_their_timers() {
    let cluster = MemCluster::new();
    let machines = three(&cluster);
    cluster
        .run(1, move |backend| async move {
            let processes = machines.map(|machine| machine.start(idle));
            backend.sleep(Duration::from_secs(3600)).await;
            assert!(processes.iter().all(|process| process.exit().is_none()));
        })
        .unwrap();
    let events = cluster.last_run().unwrap().events;
    assert!(events < 9 * 3600 * 4, "{events} events for 9 timers a second");
}

#[test]
fn a_deadlock_or_livelock_is_an_error_that_names_the_tasks() {
    let cluster = MemCluster::new();
    let [a, _, _] = three(&cluster);
    let error = cluster.run(1, move |_| async move {
        start(&a, |_| pending::<()>()).ended().await;
    });
    let error = error.unwrap_err().to_string();
    assert!(error.contains("a/1 core 0") && error.contains("script core 0"), "{error}");
    assert_matches!(cluster.last_run().unwrap().outcome, Outcome::Deadlock(_));
    cluster.set_poll_budget(Some(1000));
    let endless = cluster.run(2, |backend| async move {
        loop {
            backend.yield_now().await;
        }
    });
    assert!(endless.unwrap_err().to_string().contains("1000 polls"));
}

#[test]
fn disks_and_time_carry_over_to_the_next_run() {
    let cluster = MemCluster::new();
    let [a, _, _] = three(&cluster);
    let mut walls = Vec::new();
    for seed in 0..2 {
        let machine = a.clone();
        let wall = Rc::new(Cell::new(0));
        let shared = Rc::clone(&wall);
        cluster
            .run(seed, move |backend| async move {
                shared.set(backend.wall_ms());
                let main = move |backend: MemBackend| async move {
                    assert_eq!(backend.list_dir(Path::new("/")).await.unwrap().len() as u64, seed);
                    super::open(&backend, &format!("/f{seed}")).await;
                };
                start(&machine, main).ended().await;
            })
            .unwrap();
        walls.push(wall.get());
    }
    assert!(walls[1] > walls[0]);
    assert_eq!(a.world().files().len(), 2);
}
