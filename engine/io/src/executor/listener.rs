//! The listening socket. A connection is taken from the kernel in one step, when somebody is there for it: a dropped
//! accept loses none.

use super::core::Core;
use super::reactor::{Direction, Interest};
use super::stream::CoreStream;
use crate::check;
use crate::local::{Either, Notify, select2};
use crate::real::clock::mono;
use crate::real::socket::{self, EXHAUSTED_WAIT, is_exhausted, is_per_connection_error};
use crate::traits::Listener;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};
use std::rc::Rc;

/// A listening socket.
pub struct CoreListener {
    core: Rc<Core>,
    address: SocketAddr,
    /// None once closed.
    socket: RefCell<Option<Rc<OwnedFd>>>,
    interest: Interest,
    accepting: Cell<bool>,
    closing: Notify,
}

impl CoreListener {
    pub(super) fn new(core: &Rc<Core>, address: SocketAddr) -> io::Result<CoreListener> {
        let (socket, address) = socket::listen(address)?;
        socket.set_nonblocking(true)?;
        Ok(CoreListener {
            core: Rc::clone(core),
            address,
            socket: RefCell::new(Some(Rc::new(socket.into()))),
            interest: core.reactor.interest(),
            accepting: Cell::new(false),
            closing: Notify::new(),
        })
    }

    /// The next connection, if one is there.
    fn try_accept(&self, socket: &OwnedFd) -> io::Result<CoreStream> {
        let (connection, peer) = socket2::SockRef::from(socket).accept()?;
        connection.set_tcp_nodelay(true)?;
        let peer = peer.as_socket().ok_or_else(|| io::Error::other("not an IP socket"))?;
        Ok(CoreStream::new(&self.core, connection.into(), peer))
    }
}

impl Listener for CoreListener {
    type Stream = CoreStream;

    async fn accept(&self) -> io::Result<CoreStream> {
        let _only = check::ExclusiveUse::acquire(&self.accepting, "two accepts at once on one listener");
        loop {
            let socket = self.socket.borrow().clone().ok_or_else(check::listener_closed)?;
            match self.try_accept(&socket) {
                Ok(stream) => return Ok(stream),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                    let ready = poll_fn(|cx| self.interest.poll(&socket, Direction::In, cx));
                    // First the end: a closed socket must not be waited for again.
                    let waited = select2(self.closing.notified(), ready).await;
                    if let Either::Right(Err(e)) = waited {
                        // Not at once again: the next wait may fail as fast, and nothing else would run.
                        tracing::warn!(error = %e, "cannot wait for connections for the moment");
                        self.core.sleep_until(mono().plus(EXHAUSTED_WAIT)).await;
                    }
                }
                Err(e) if is_exhausted(&e) => {
                    tracing::warn!(error = %e, "cannot accept connections for the moment: raise LimitNOFILE");
                    self.core.sleep_until(mono().plus(EXHAUSTED_WAIT)).await;
                }
                Err(e) if is_per_connection_error(&e) => {}
                Err(e) => return Err(e),
            }
        }
    }

    fn local_addr(&self) -> SocketAddr {
        self.address
    }

    fn close(&self) {
        let socket = self.socket.borrow_mut().take();
        if let Some(socket) = socket {
            // At once, while a poll still has the descriptor.
            let _ = socket::shutdown(socket.as_raw_fd(), Shutdown::Both);
            self.interest.deregister();
            self.closing.notify_all();
        }
    }
}

impl Drop for CoreListener {
    fn drop(&mut self) {
        self.close();
    }
}
