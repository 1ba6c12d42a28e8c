//! Socket readiness with io_uring. At most one poll per direction is armed. A cancelled wait leaves it armed
//! for the next one, so that waits with timeouts need no extra submissions.

use super::ring::{Operation, Ring};
use super::slots::Kind;
use crate::executor::Direction;
use io_uring::{opcode, types};
use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

type Armed = RefCell<Option<Operation<Rc<OwnedFd>>>>;

/// The readiness registration of one socket.
pub(crate) struct Interest {
    ring: Rc<Ring>,
    input: Armed,
    output: Armed,
}

impl Interest {
    pub(crate) fn new(ring: &Rc<Ring>) -> Interest {
        Interest { ring: Rc::clone(ring), input: Armed::default(), output: Armed::default() }
    }

    /// Waits until the socket may be ready.
    pub(crate) fn poll(
        &self,
        socket: &Rc<OwnedFd>,
        direction: Direction,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let (armed, events) = match direction {
            Direction::In => (&self.input, libc::POLLIN),
            Direction::Out => (&self.output, libc::POLLOUT),
        };
        let mut armed = armed.borrow_mut();
        let poll = armed.get_or_insert_with(|| self.arm(socket, events));
        let (happened, _) = ready!(Pin::new(poll).poll(cx));
        *armed = None;
        Poll::Ready(happened.map(drop))
    }

    fn arm(&self, socket: &Rc<OwnedFd>, events: libc::c_short) -> Operation<Rc<OwnedFd>> {
        let entry = opcode::PollAdd::new(types::Fd(socket.as_raw_fd()), events as u32).build();
        // SAFETY: the entry has no pointers, and the operation owns the descriptor.
        unsafe { self.ring.begin(entry, Rc::clone(socket), Kind::Unbounded) }
    }

    /// Deregisters the socket. The caller must wake any waiters itself.
    pub(crate) fn deregister(&self) {
        let armed = (self.input.borrow_mut().take(), self.output.borrow_mut().take());
        drop(armed);
    }
}
