//! The timer of the idle mark. Every write postpones its deadline, but the timer is set again only after half
//! its time. That costs a busy journal little, and spares its core the wake-up of an outdated timer.

use flumen_io::Mono;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// On a slow drive every write sets it again, so it keeps its allocation.
pub(super) struct IdleTimer<S, F> {
    start_sleep: S,
    sleep: Pin<Box<Option<F>>>,
    set_for: Mono,
}

impl<S: Fn(Duration) -> F, F: Future<Output = ()>> IdleTimer<S, F> {
    pub(super) fn new(start_sleep: S) -> Self {
        IdleTimer { start_sleep, sleep: Box::pin(None), set_for: Mono::default() }
    }

    pub(super) fn cancel(&mut self) {
        self.sleep.set(None);
    }

    /// Waits until `due`, which never decreases.
    pub(super) fn poll(&mut self, now: Mono, due: Mono, cx: &mut Context<'_>) -> Poll<()> {
        if due.since(self.set_for) > self.set_for.since(now) {
            self.cancel();
        }
        loop {
            let Some(sleep) = self.sleep.as_mut().as_pin_mut() else {
                self.sleep.set(Some((self.start_sleep)(due.since(now))));
                self.set_for = due;
                continue;
            };
            ready!(sleep.poll(cx));
            self.cancel();
            if self.set_for == due {
                return Poll::Ready(());
            }
        }
    }
}
