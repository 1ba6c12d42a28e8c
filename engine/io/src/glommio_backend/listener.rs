//! The listening socket: our own, so that no port is shared silently, the backlog is ours and children inherit
//! nothing. One task accepts for as long as the listener lives; nobody can drop an accept half-way and lose a
//! connection that the kernel has already taken.

use super::backend::GlommioBackend;
use super::io_error;
use super::stream::GlommioStream;
use crate::check;
use crate::local::LocalQueue;
use crate::real::socket::{self, EXHAUSTED_WAIT, is_exhausted, is_per_connection_error};
use crate::traits::{IoBackend, Listener};
use glommio::net::TcpListener;
use socket2::Socket;
use std::cell::Cell;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{FromRawFd, IntoRawFd};

/// Accepted and not yet taken; the rest waits in the kernel's backlog.
const ACCEPTED_MAX: usize = 256;

/// A listening socket.
pub struct GlommioListener {
    accepted: LocalQueue<GlommioStream>,
    address: SocketAddr,
    /// Shares the socket with the accepting task, to end its wait.
    socket: Cell<Option<Socket>>,
}

impl GlommioListener {
    pub(super) fn new(backend: &GlommioBackend, address: SocketAddr) -> io::Result<GlommioListener> {
        let (socket, address) = socket::listen(address)?;
        let shared = socket.try_clone()?;
        // SAFETY: the descriptor is a listening socket that nobody else owns any more.
        let listener = unsafe { TcpListener::from_raw_fd(socket.into_raw_fd()) };
        let accepted = LocalQueue::bounded(ACCEPTED_MAX);
        drop(backend.spawn(accept_all(backend.clone(), listener, accepted.clone())));
        Ok(GlommioListener { accepted, address, socket: Cell::new(Some(shared)) })
    }
}

/// Accepts until the socket or the queue is closed.
async fn accept_all(backend: GlommioBackend, listener: TcpListener, accepted: LocalQueue<GlommioStream>) {
    while !accepted.is_closed() {
        match listener.shared_accept().await.map_err(io_error) {
            Ok(connection) => {
                // A client that is gone already may have no address any more; then there is nothing to serve.
                let Ok(stream) = GlommioStream::accepted(connection) else { continue };
                if accepted.push(stream).await.is_err() {
                    return;
                }
            }
            Err(_) if accepted.is_closed() => return,
            Err(e) if is_exhausted(&e) => {
                tracing::warn!(error = %e, "cannot accept connections for the moment: raise LimitNOFILE");
                backend.sleep(EXHAUSTED_WAIT).await;
            }
            Err(e) if is_per_connection_error(&e) => {}
            Err(e) => {
                tracing::error!(error = %e, "accepting has failed: the listener is closed");
                accepted.close();
            }
        }
    }
}

impl Listener for GlommioListener {
    type Stream = GlommioStream;

    async fn accept(&self) -> io::Result<GlommioStream> {
        self.accepted.pop().await.ok_or_else(check::listener_closed)
    }

    fn local_addr(&self) -> SocketAddr {
        self.address
    }

    fn close(&self) {
        self.accepted.close();
        while let Some(unserved) = self.accepted.try_pop() {
            drop(unserved);
        }
        if let Some(socket) = self.socket.take() {
            // Ends the pending accept with an error; that task then closes the last descriptor.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

impl Drop for GlommioListener {
    fn drop(&mut self) {
        self.close();
    }
}
