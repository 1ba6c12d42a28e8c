//! The listening socket. A connection is accepted from the kernel in one step while a caller is polling, so a
//! cancelled accept loses none.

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
    /// `None` once closed.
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

    /// Accepts a pending connection without blocking.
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
                    // Check for closing first: a closed socket must not be polled again.
                    let waited = select2(self.closing.notified(), ready).await;
                    if let Either::Right(Err(e)) = waited {
                        // Back off: the next wait may fail just as fast, which would starve other tasks.
                        tracing::warn!(error = %e, "failed to poll the listener; retrying");
                        self.core.sleep_until(mono().plus(EXHAUSTED_WAIT)).await;
                    }
                }
                Err(e) if is_exhausted(&e) => {
                    tracing::warn!(
                        error = %e,
                        "failed to accept a connection: out of file descriptors or memory; raise LimitNOFILE"
                    );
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
            // Shut down now, because a pending poll may still hold the descriptor.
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
