//! When a socket can be tried again. It is watched from the first wait on, both directions at once, and never armed again.

use super::poller::Poller;
use crate::executor::Direction;
use std::cell::Cell;
use std::io;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::task::{Context, Poll};

/// What one socket is waited for with.
pub(crate) struct Interest {
    poller: Rc<Poller>,
    /// None until the first wait.
    key: Cell<Option<usize>>,
}

impl Interest {
    pub(crate) fn new(poller: &Rc<Poller>) -> Interest {
        Interest { poller: Rc::clone(poller), key: Cell::new(None) }
    }

    /// Waits until the socket is worth a try.
    pub(crate) fn poll(
        &self,
        socket: &Rc<OwnedFd>,
        direction: Direction,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let key = match self.key.get() {
            Some(key) => key,
            None => match self.poller.register(socket) {
                Ok(key) => key,
                Err(e) => return Poll::Ready(Err(e)),
            },
        };
        self.key.set(Some(key));
        self.poller.poll(key, direction, cx).map(Ok)
    }

    /// Lets the socket go; who waits must be woken by other means.
    pub(crate) fn deregister(&self) {
        if let Some(key) = self.key.take() {
            self.poller.deregister(key);
        }
    }
}

impl Drop for Interest {
    fn drop(&mut self) {
        self.deregister();
    }
}
