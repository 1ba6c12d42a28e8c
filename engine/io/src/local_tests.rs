//! Tests of the single-core primitives, on the simulated backend or polled by hand where the exact poll
//! matters.

use crate::local::{Either, LocalQueue, Notify, Semaphore, select2, timeout};
use crate::mem::{MemBackend, MemMachine, MemWorld};
use crate::{IoBackend, Machine};
use std::cell::RefCell;
use std::future::{Future, pending, ready};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

fn simulated<F: Future<Output = ()> + 'static>(main: impl FnOnce(MemBackend) -> F + Send + Copy + 'static) {
    for seed in 0..20 {
        MemMachine::new(MemWorld::new(), seed).run(vec![main]).unwrap();
    }
}

fn poll_once<F: Future + Unpin>(future: &mut F) -> Poll<F::Output> {
    std::pin::Pin::new(future).poll(&mut Context::from_waker(Waker::noop()))
}

#[test]
fn notify_one_wakes_in_the_order_of_waiting() {
    simulated(|backend| async move {
        let notify = Rc::new(Notify::new());
        let order = Rc::new(RefCell::new(Vec::new()));
        let mut tasks = Vec::new();
        for n in 0..5 {
            let notify = Rc::clone(&notify);
            let order = Rc::clone(&order);
            tasks.push(backend.spawn(async move {
                notify.notified().await;
                order.borrow_mut().push(n);
            }));
            backend.sleep(Duration::from_millis(1)).await;
        }
        for _ in 0..5 {
            notify.notify_one();
            backend.sleep(Duration::from_millis(1)).await;
        }
        for task in tasks {
            task.await;
        }
        assert_eq!(*order.borrow(), [0, 1, 2, 3, 4]);
    });
}

#[test]
fn a_notification_without_a_waiter_stores_one_permit() {
    let notify = Notify::new();
    notify.notify_one();
    notify.notify_one();
    assert!(poll_once(&mut pin!(notify.notified())).is_ready());
    assert!(poll_once(&mut pin!(notify.notified())).is_pending());
    notify.notify_all();
    assert!(poll_once(&mut pin!(notify.notified())).is_pending(), "notify_all stores no permit");
}

#[test]
fn notify_all_wakes_earlier_waiters_only() {
    let notify = Notify::new();
    let mut polled = Box::pin(notify.notified());
    assert!(poll_once(&mut polled).is_pending());
    let mut unpolled = Box::pin(notify.notified());
    notify.notify_all();
    let mut later = Box::pin(notify.notified());
    assert!(poll_once(&mut polled).is_ready());
    assert!(poll_once(&mut unpolled).is_ready(), "created before, polled after");
    assert!(poll_once(&mut later).is_pending());
}

#[test]
fn a_dropped_waiter_passes_its_wake_up_on() {
    let notify = Notify::new();
    let (mut first, mut second) = (Box::pin(notify.notified()), Box::pin(notify.notified()));
    assert!(poll_once(&mut first).is_pending() && poll_once(&mut second).is_pending());
    notify.notify_one();
    drop(first);
    assert!(poll_once(&mut second).is_ready(), "receives the dropped waiter's notification");
    let mut third = Box::pin(notify.notified());
    assert!(poll_once(&mut third).is_pending());
    drop(third);
    notify.notify_one();
    assert!(
        poll_once(&mut pin!(notify.notified())).is_ready(),
        "a dropped waiter that was not notified consumes no permit"
    );
}

#[test]
fn a_bounded_queue_keeps_order_and_makes_writers_wait() {
    simulated(|backend| async move {
        let queue = LocalQueue::bounded(3);
        let writing = queue.clone();
        let writer = backend.spawn(async move {
            for n in 0..100 {
                writing.push(n).await.unwrap();
                assert!(writing.len() <= 3);
            }
            writing.close();
        });
        backend.sleep(Duration::from_millis(1)).await;
        assert_eq!((queue.len(), queue.try_push(7)), (3, Err(7)));
        let mut got = Vec::new();
        while let Some(n) = queue.pop().await {
            got.push(n);
        }
        assert_eq!(got, (0..100).collect::<Vec<_>>());
        writer.await;
    });
}

#[test]
fn several_readers_share_a_queue_without_losing_items() {
    simulated(|backend| async move {
        let queue = LocalQueue::unbounded();
        let got = Rc::new(RefCell::new(Vec::new()));
        let readers: Vec<_> = (0..3)
            .map(|_| {
                let queue = queue.clone();
                let got = Rc::clone(&got);
                backend.spawn(async move {
                    while let Some(n) = queue.pop().await {
                        got.borrow_mut().push(n);
                    }
                })
            })
            .collect();
        for n in 0..50 {
            queue.try_push(n).unwrap();
            if n % 7 == 0 {
                backend.yield_now().await;
            }
        }
        queue.close();
        for reader in readers {
            reader.await;
        }
        got.borrow_mut().sort_unstable();
        assert_eq!(*got.borrow(), (0..50).collect::<Vec<_>>());
    });
}

#[test]
fn closing_wakes_readers_and_writers() {
    simulated(|backend| async move {
        let full = LocalQueue::bounded(1);
        full.try_push(1).unwrap();
        let writing = full.clone();
        let empty = LocalQueue::<u8>::unbounded();
        let reading = empty.clone();
        let writer = backend.spawn(async move { writing.push(2).await });
        let reader = backend.spawn(async move { reading.pop().await });
        backend.sleep(Duration::from_millis(1)).await;
        full.close();
        empty.close();
        assert_eq!((writer.await, reader.await), (Err(2), None));
        assert_eq!((full.pop().await, full.pop().await), (Some(1), None), "queued items can still be popped");
    });
}

#[test]
fn the_first_future_wins_a_tie() {
    let mut race = pin!(select2(ready(1), ready(2)));
    assert_eq!(poll_once(&mut race), Poll::Ready(Either::Left(1)));
    let mut race = pin!(select2(pending::<()>(), ready(2)));
    assert_eq!(poll_once(&mut race), Poll::Ready(Either::Right(2)));
}

#[test]
fn a_semaphore_admits_in_arrival_order_and_survives_cancelled_waiters() {
    simulated(|backend| async move {
        let semaphore = Semaphore::new(3);
        let admitted = Rc::new(RefCell::new(Vec::new()));
        let running = Rc::new(std::cell::Cell::new(0));
        let mut tasks = Vec::new();
        for n in 0..60 {
            let task = backend.clone();
            let semaphore = semaphore.clone();
            let admitted = Rc::clone(&admitted);
            let running = Rc::clone(&running);
            tasks.push(backend.spawn(async move {
                let limit = Duration::from_millis(if n % 3 == 0 { task.entropy() % 8 } else { 60_000 });
                let Ok(_permit) = timeout(&task, limit, semaphore.acquire()).await else {
                    return assert_eq!(n % 3, 0, "a waiter was never admitted");
                };
                admitted.borrow_mut().push(n);
                assert!(running.replace(running.get() + 1) < 3);
                task.sleep(Duration::from_millis(task.entropy() % 10)).await;
                running.set(running.get() - 1);
            }));
            backend.sleep(Duration::from_millis(1)).await;
        }
        for task in tasks {
            task.await;
        }
        assert!(admitted.borrow().is_sorted(), "{admitted:?}");
        assert!(!semaphore.is_shared() && !semaphore.has_waiters());
    });
}
