//! The timer of the idle mark. Every write postpones its deadline, but the timer is set again only after half
//! its time. That costs a busy journal little, and spares its core the wake-up of an outdated timer.

use flumen_io::{IoBackend, Mono};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

type Sleep = Pin<Box<dyn Future<Output = ()>>>;

#[derive(Default)]
pub(super) struct IdleTimer(Option<(Mono, Sleep)>);

impl IdleTimer {
    pub(super) fn cancel(&mut self) {
        self.0 = None;
    }

    /// Waits until `due`, which never decreases.
    pub(super) fn poll(&mut self, backend: &impl IoBackend, due: Mono, cx: &mut Context<'_>) -> Poll<()> {
        self.0.take_if(|(set_for, _)| due.since(*set_for) > set_for.since(backend.recent()));
        loop {
            let (_, sleep) =
                self.0.get_or_insert_with(|| (due, Box::pin(backend.sleep(due.since(backend.recent())))));
            ready!(sleep.as_mut().poll(cx));
            if self.0.take().is_some_and(|(set_for, _)| set_for == due) {
                return Poll::Ready(());
            }
        }
    }
}
