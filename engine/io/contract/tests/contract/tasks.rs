//! Contract tests for tasks, timers, clocks and entropy.

use super::Fixture;
use flumen_io::local::{Elapsed, timeout};
use flumen_io::{Core, IoBackend, Machine};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

pub(crate) fn timers_fire_in_order_and_never_early<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let fired = Rc::new(RefCell::new(Vec::new()));
        let waits: Vec<_> = [600u64, 50, 350, 200, 0]
            .into_iter()
            .map(|ms| {
                let task = backend.clone();
                let fired = Rc::clone(&fired);
                backend.spawn(async move {
                    let start = task.now();
                    task.sleep(Duration::from_millis(ms)).await;
                    assert!(
                        task.now().since(start) >= Duration::from_millis(ms),
                        "the {ms} ms timer fired early"
                    );
                    fired.borrow_mut().push(ms);
                })
            })
            .collect();
        for wait in waits {
            wait.await;
        }
        assert_eq!(*fired.borrow(), [0, 50, 200, 350, 600]);
    });
}

pub(crate) fn a_task_runs_detached_or_returns_its_value<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        assert_eq!(backend.core(), Core(0));
        let ran = Rc::new(Cell::new(false));
        let task = backend.clone();
        let flag = Rc::clone(&ran);
        drop(backend.spawn(async move {
            task.sleep(Duration::from_millis(1)).await;
            flag.set(true);
        }));
        super::eventually(&backend, "the detached task", || ran.get()).await;
        assert_eq!(backend.spawn(async { 41 + 1 }).await, 42);
    });
}

pub(crate) fn spawn_does_not_run_on_the_callers_stack<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let shared = Rc::new(RefCell::new(0));
        let task = Rc::clone(&shared);
        let wait = {
            let mut borrowed = shared.borrow_mut();
            let wait = backend.spawn(async move { *task.borrow_mut() += 1 });
            *borrowed += 1;
            wait
        };
        wait.await;
        assert_eq!(*shared.borrow(), 2);
    });
}

pub(crate) fn yielding_loops_starve_no_task<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let stop = Rc::new(Cell::new(false));
        let rounds = Rc::new([Cell::new(0u64), Cell::new(0)]);
        let loops: Vec<_> = (0..2)
            .map(|n| {
                let task = backend.clone();
                let stop = Rc::clone(&stop);
                let rounds = Rc::clone(&rounds);
                backend.spawn(async move {
                    while !stop.get() {
                        rounds[n].set(rounds[n].get() + 1);
                        task.yield_now().await;
                    }
                })
            })
            .collect();
        let start = backend.now();
        backend.sleep(Duration::from_millis(20)).await;
        assert!(backend.now().since(start) < Duration::from_secs(5), "the timer fired");
        let (a, b) = (rounds[0].get(), rounds[1].get());
        assert!(a > 10 && b > 10 && a < 10 * b && b < 10 * a, "{a} and {b} rounds are not fair");
        stop.set(true);
        for wait in loops {
            wait.await;
        }
    });
}

pub(crate) fn entropy_varies_and_clocks_advance<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let draws: Vec<u64> = (0..8).map(|_| backend.entropy()).collect();
        assert!(draws.windows(2).all(|pair| pair[0] != pair[1]), "entropy repeats");
        let mono = backend.now();
        let wall = backend.wall_ms();
        backend.sleep(Duration::from_millis(30)).await;
        assert!(backend.now().since(mono) >= Duration::from_millis(30));
        // This can fail if the real wall clock is set during the test, which is very unlikely.
        assert!(backend.wall_ms() > wall && wall > 1_600_000_000_000);
    });
}

pub(crate) fn a_timeout_ends_a_wait<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let long =
            timeout(&backend, Duration::from_millis(5), backend.sleep(Duration::from_secs(3600))).await;
        assert_eq!(long, Err(Elapsed));
        let short = timeout(&backend, Duration::from_secs(3600), async { 7 }).await;
        assert_eq!(short, Ok(7));
    });
}

pub(crate) fn computations_beyond_the_queue_wait_and_return_their_values<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let tasks: Vec<_> = (0..200_u64).map(|n| backend.spawn(backend.compute(move || n * n))).collect();
        for (n, task) in (0..).zip(tasks) {
            assert_eq!(task.await, n * n);
        }
    });
}

pub(crate) fn cancelled_computations_do_not_block_later_ones<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let captured = std::sync::Arc::new(());
        for _ in 0..200 {
            let captured = captured.clone();
            super::poll_once_and_drop(backend.compute(move || drop(captured))).await;
        }
        assert_eq!(backend.compute(|| 7).await, 7);
        let is_freed = || std::sync::Arc::strong_count(&captured) == 1;
        super::eventually(&backend, "cancelled work is dropped", is_freed).await;
    });
}
