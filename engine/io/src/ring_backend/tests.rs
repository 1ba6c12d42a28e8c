//! Ring tests beyond the contract: buffers and descriptors live exactly as long as the kernel needs them, in
//! every order of completion, drop and shutdown; and full queues.

use super::ring::Ring;
use super::slots::Kind;
use crate::executor::{Core, Helper, Reactor};
use io_uring::{IoUring, opcode, types::Fd};
use std::cell::Cell;
use std::future::Future;
use std::os::fd::{AsRawFd, OwnedFd};
use std::rc::Rc;
use std::time::Duration;

/// A ring with two submission and four completion entries.
fn tiny() -> IoUring {
    IoUring::builder().setup_cqsize(4).build(2).unwrap()
}

/// Runs a core on a tiny ring.
fn on_tiny<F: Future<Output = ()> + 'static>(main: impl FnOnce(Rc<Core>, Rc<Ring>) -> F) {
    let mut ring = None;
    let reactor = |event| {
        let tiny = ring.insert(Rc::new(Ring::new(tiny(), event)));
        Ok(Reactor::Ring(Rc::clone(tiny)))
    };
    let core = Core::new(reactor, Helper::start("helper", 1).unwrap(), Duration::ZERO).unwrap();
    core.run(main(Rc::clone(&core), ring.expect("the core has begun")));
}

/// Counts its drops.
struct Held(Rc<Cell<usize>>);

impl Drop for Held {
    fn drop(&mut self) {
        self.0.set(self.0.get() + 1);
    }
}

fn pipe() -> (OwnedFd, OwnedFd) {
    let (reader, writer) = std::io::pipe().unwrap();
    (reader.into(), writer.into())
}

#[test]
fn more_operations_than_the_queues_hold_all_complete() {
    on_tiny(|core, ring| async move {
        let ends: Vec<_> = (0..500)
            .map(|_| {
                // SAFETY: the entry has no pointers.
                let nop = unsafe { ring.begin(opcode::Nop::new().build(), (), Kind::Plain) };
                core.spawn(async move { nop.await.0.unwrap() })
            })
            .collect();
        for end in ends {
            end.await;
        }
    });
}

#[test]
fn an_abandoned_operation_keeps_its_resources_until_completion() {
    let dropped = Rc::new(Cell::new(0));
    let seen = Rc::clone(&dropped);
    on_tiny(|core, ring| async move {
        let (reader, writer) = pipe();
        let poll = opcode::PollAdd::new(Fd(reader.as_raw_fd()), libc::POLLIN as u32).build();
        let held = (Held(Rc::clone(&seen)), reader);
        // SAFETY: the entry has no pointers, and the operation owns the descriptor.
        let waiting = unsafe { ring.begin(poll, held, Kind::Plain) };
        core.yield_now().await;
        drop(waiting);
        core.yield_now().await;
        assert_eq!(seen.get(), 0, "the operation has not completed");
        // Closing the other end completes the poll.
        drop(writer);
        while seen.get() == 0 {
            core.yield_now().await;
        }
    });
    assert_eq!(dropped.get(), 1);
}

#[test]
fn an_unbounded_operation_is_cancelled_on_drop_in_every_order() {
    let dropped = Rc::new(Cell::new(0));
    let seen = Rc::clone(&dropped);
    on_tiny(|core, ring| async move {
        let (reader, _writer) = pipe();
        let reader = Rc::new(reader);
        let begin = || {
            let poll = opcode::PollAdd::new(Fd(reader.as_raw_fd()), libc::POLLIN as u32).build();
            // SAFETY: the entry has no pointers, and the operation owns the descriptor.
            unsafe { ring.begin(poll, (Held(Rc::clone(&seen)), Rc::clone(&reader)), Kind::Unbounded) }
        };
        // Dropped before submission, while in flight, and both in one iteration.
        drop(begin());
        let waiting = begin();
        core.yield_now().await;
        drop(begin());
        drop(waiting);
        while seen.get() < 3 {
            core.yield_now().await;
        }
        assert_eq!(Rc::strong_count(&reader), 1, "no descriptor is left behind");
        // One that completed without being polled, and one that is left until the core stops.
        //
        // SAFETY: the entry has no pointers.
        let nop = unsafe { ring.begin(opcode::Nop::new().build(), Held(Rc::clone(&seen)), Kind::Unbounded) };
        core.yield_now().await;
        core.yield_now().await;
        drop(nop);
        assert_eq!(seen.get(), 4);
        drop(core.spawn(begin()));
    });
    assert_eq!(dropped.get(), 5, "stopping the core waits for the kernel");
}

#[test]
fn one_yielded_task_resumes_per_iteration_after_the_ready_ones() {
    on_tiny(|core, ring| async move {
        let turns = Rc::new(Cell::new(0));
        for _ in 0..10 {
            let task = Rc::clone(&core);
            let turns = Rc::clone(&turns);
            drop(core.spawn(async move {
                loop {
                    task.yield_now().await;
                    turns.set(turns.get() + 1);
                }
            }));
        }
        core.yield_now().await;
        let before = turns.get();
        // SAFETY: the entry has no pointers.
        unsafe { ring.begin(opcode::Nop::new().build(), (), Kind::Plain) }.await.0.unwrap();
        assert!(turns.get() - before <= 2, "{} slices ran before a completion", turns.get() - before);
    });
}

#[test]
fn a_ring_without_work_is_not_busy() {
    let event = pipe().0;
    let ring = Rc::new(Ring::new(tiny(), event.as_raw_fd()));
    ring.submit();
    ring.submit();
    assert!(!ring.is_busy());
}
