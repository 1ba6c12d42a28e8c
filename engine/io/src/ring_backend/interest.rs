//! When a socket can be tried again. One poll a direction is armed at a time; a dropped wait leaves it to the next one, so
//! that waits with time limits arm and cancel nothing.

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

/// What one socket is waited for with.
pub(crate) struct Interest {
    ring: Rc<Ring>,
    input: Armed,
    output: Armed,
}

impl Interest {
    pub(crate) fn new(ring: &Rc<Ring>) -> Interest {
        Interest { ring: Rc::clone(ring), input: Armed::default(), output: Armed::default() }
    }

    /// Waits until the socket is worth a try.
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
        // SAFETY: points to nothing, and the descriptor goes along.
        unsafe { self.ring.begin(entry, Rc::clone(socket), Kind::Unbounded) }
    }

    /// Lets the socket go; who waits must be woken by other means.
    pub(crate) fn deregister(&self) {
        let armed = (self.input.borrow_mut().take(), self.output.borrow_mut().take());
        drop(armed);
    }
}
