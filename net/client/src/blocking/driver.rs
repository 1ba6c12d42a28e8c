//! The blocking use of the reactor. Nothing runs between two calls, so each call sends all its bytes before
//! it returns.

use crate::core::moment::Moment;
use crate::core::session::Engine;
use crate::nonblocking::reactor::Reactor;
use crate::target::Target;
use flumen_model::Result;
use std::time::Duration;

/// An engine with its sockets and its clock.
#[derive(Debug)]
pub(crate) struct Driver<E>(pub(super) Reactor<E>);

impl<E: Engine> Driver<E> {
    pub(crate) fn new(target: &Target, engine: E) -> Result<Driver<E>> {
        Reactor::blocking(target, engine).map(Driver)
    }

    pub(crate) fn engine(&mut self) -> &mut E {
        &mut self.0.engines
    }

    pub(crate) fn now(&self) -> Moment {
        self.0.now()
    }

    /// Runs until `ready` returns a value, or returns `None` at `until`.
    pub(crate) fn run<T>(
        &mut self,
        until: Option<Moment>,
        ready: impl FnMut(&mut E, Moment) -> Option<T>,
    ) -> Option<T> {
        self.0.update(|_, _| ());
        self.write();
        let found = self.0.run(until.map_or(Duration::MAX, |until| self.now().until(until)), ready);
        self.write();
        found
    }

    /// Makes as much progress as possible without waiting for a response.
    pub(crate) fn turn(&mut self) {
        self.run(Some(Moment::default()), |_, _| None::<()>);
    }

    /// Like `turn`, but reads all available data before checking timeouts: a response that is waiting in a
    /// socket is not late.
    pub(crate) fn catch_up(&mut self) {
        while self.0.handle_events(Duration::ZERO) {}
        self.turn();
    }

    pub(crate) fn write(&mut self) {
        self.0.write_all();
    }
}
