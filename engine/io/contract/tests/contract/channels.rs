//! Contract tests for cross-core channels.

use super::{Fixture, main_of};
use flumen_io::local::join2;
use flumen_io::{IoBackend, Machine, Receiver, Sender, TrySend};
use std::time::Duration;

/// Larger than any backend's minimum channel capacity.
const CAPACITY: usize = 256;

pub(crate) fn values_arrive_in_order<M: Machine>(mut fixture: Fixture<M>) {
    let (tx, rx) = fixture.machine.channel::<u64>(CAPACITY);
    fixture.run(vec![
        main_of(move |backend: M::Backend| async move {
            let tx = backend.sender(tx).await;
            for n in 0..5000 {
                tx.send(n).await.unwrap();
            }
        }),
        main_of(move |backend: M::Backend| async move {
            let rx = backend.receiver(rx).await;
            for n in 0..5000 {
                assert_eq!(rx.recv().await, Some(n));
            }
            assert_eq!(rx.recv().await, None);
        }),
    ]);
}

pub(crate) fn a_full_channel_applies_backpressure<M: Machine>(mut fixture: Fixture<M>) {
    let (tx, rx) = fixture.machine.channel::<usize>(CAPACITY);
    let (go_tx, go_rx) = fixture.machine.channel::<()>(1);
    fixture.run(vec![
        main_of(move |backend: M::Backend| async move {
            let (tx, go) = join2(backend.sender(tx), backend.sender(go_tx)).await;
            let taken = (0..).take_while(|n| tx.try_send(*n).is_ok()).count();
            assert!((CAPACITY..2 * CAPACITY).contains(&taken), "took {taken}");
            assert_eq!(tx.try_send(taken), Err(TrySend::Full(taken)));
            go.send(()).await.unwrap();
            tx.send(taken).await.unwrap();
        }),
        main_of(move |backend: M::Backend| async move {
            let (rx, go) = join2(backend.receiver(rx), backend.receiver(go_rx)).await;
            go.recv().await.unwrap();
            backend.sleep(Duration::from_millis(5)).await;
            let mut expected = 0;
            while let Some(n) = rx.recv().await {
                assert_eq!(n, expected);
                expected += 1;
            }
            assert!(expected > CAPACITY);
        }),
    ]);
}

pub(crate) fn all_waiting_senders_complete<M: Machine>(mut fixture: Fixture<M>) {
    const TASKS: u64 = 8;
    const EACH: u64 = 400;
    let (tx, rx) = fixture.machine.channel::<(u64, u64)>(CAPACITY);
    fixture.run(vec![
        main_of(move |backend: M::Backend| async move {
            let tx = backend.sender(tx).await;
            let tasks: Vec<_> = (0..TASKS)
                .map(|task| {
                    let tx = tx.clone();
                    backend.spawn(async move {
                        for n in 0..EACH {
                            tx.send((task, n)).await.unwrap();
                        }
                    })
                })
                .collect();
            for task in tasks {
                task.await;
            }
        }),
        main_of(move |backend: M::Backend| async move {
            let rx = backend.receiver(rx).await;
            backend.sleep(Duration::from_millis(5)).await;
            let mut next = [0; TASKS as usize];
            while let Some((task, n)) = rx.recv().await {
                assert_eq!(n, next[task as usize], "each task's own order is kept");
                next[task as usize] += 1;
            }
            assert_eq!(next, [EACH; TASKS as usize]);
        }),
    ]);
}

pub(crate) fn send_returns_the_value_after_the_receiver_is_dropped<M: Machine>(mut fixture: Fixture<M>) {
    let (tx, rx) = fixture.machine.channel::<u64>(CAPACITY);
    fixture.run(vec![
        main_of(move |backend: M::Backend| async move {
            let tx = backend.sender(tx).await;
            // Fill the channel and block, so that the receiver is dropped while the channel is full.
            let mut n = 0;
            while tx.send(n).await.is_ok() {
                n += 1;
            }
            assert_eq!(tx.send(7).await, Err(7));
            assert_eq!(tx.try_send(8), Err(TrySend::Closed(8)));
        }),
        main_of(move |backend: M::Backend| async move {
            let rx = backend.receiver(rx).await;
            assert_eq!(rx.recv().await, Some(0));
            backend.sleep(Duration::from_millis(10)).await;
            drop(rx);
        }),
    ]);
}

pub(crate) fn a_closed_channel_delivers_its_remaining_values<M: Machine>(mut fixture: Fixture<M>) {
    let (tx, rx) = fixture.machine.channel::<String>(CAPACITY);
    fixture.run(vec![
        main_of(move |backend: M::Backend| async move {
            let tx = backend.sender(tx).await;
            let clone = tx.clone();
            tx.try_send("one".into()).unwrap();
            drop(tx);
            clone.try_send("two".into()).unwrap();
        }),
        main_of(move |backend: M::Backend| async move {
            let rx = backend.receiver(rx).await;
            backend.sleep(Duration::from_millis(2)).await;
            let all = [rx.recv().await, rx.recv().await, rx.recv().await, rx.recv().await];
            assert_eq!(all, [Some("one".into()), Some("two".into()), None, None]);
        }),
    ]);
}

pub(crate) fn ten_thousand_round_trips_between_cores<M: Machine>(mut fixture: Fixture<M>) {
    const ROUNDS: u64 = 10_000;
    let (there_tx, there_rx) = fixture.machine.channel::<u64>(CAPACITY);
    let (back_tx, back_rx) = fixture.machine.channel::<u64>(CAPACITY);
    fixture.run(vec![
        main_of(move |backend: M::Backend| async move {
            let (tx, rx) = join2(backend.sender(there_tx), backend.receiver(back_rx)).await;
            for n in 0..ROUNDS {
                tx.send(n).await.unwrap();
                assert_eq!(rx.recv().await, Some(n + 1));
            }
        }),
        main_of(move |backend: M::Backend| async move {
            let (rx, tx) = join2(backend.receiver(there_rx), backend.sender(back_tx)).await;
            while let Some(n) = rx.recv().await {
                tx.send(n + 1).await.unwrap();
            }
        }),
    ]);
}
