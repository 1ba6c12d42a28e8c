//! Socket readiness with epoll. A socket is registered at its first wait, for both directions, and never
//! rearmed.

use super::poller::Poller;
use crate::executor::Direction;
use std::cell::Cell;
use std::io;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::task::{Context, Poll};

/// The readiness registration of one socket.
pub(crate) struct Interest {
    poller: Rc<Poller>,
    /// `None` until the first wait.
    key: Cell<Option<usize>>,
}

impl Interest {
    pub(crate) fn new(poller: &Rc<Poller>) -> Interest {
        Interest { poller: Rc::clone(poller), key: Cell::new(None) }
    }

    /// Waits until the socket may be ready.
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

    /// Deregisters the socket. The caller must wake any waiters itself.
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
