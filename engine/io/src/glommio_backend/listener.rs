//! The listening socket of the glommio backend. It is created here and not by glommio, to disable port
//! sharing, set the backlog and close it on exec. One task accepts for the listener's lifetime, so a
//! cancelled accept cannot lose a connection that the kernel has already accepted.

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

/// The maximum number of accepted connections in the queue. Others wait in the kernel's backlog.
const ACCEPTED_MAX: usize = 256;

/// A listening socket.
pub struct GlommioListener {
    accepted: LocalQueue<GlommioStream>,
    address: SocketAddr,
    /// A duplicate of the socket, used to interrupt the accepting task.
    socket: Cell<Option<Socket>>,
}

impl GlommioListener {
    pub(super) fn new(backend: &GlommioBackend, address: SocketAddr) -> io::Result<GlommioListener> {
        let (socket, address) = socket::listen(address)?;
        let shared = socket.try_clone()?;
        // SAFETY: the descriptor is a listening socket with no other owner.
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
                // A client that has already disconnected may have no peer address. Skip it.
                let Ok(stream) = GlommioStream::accepted(connection) else { continue };
                if accepted.push(stream).await.is_err() {
                    return;
                }
            }
            Err(_) if accepted.is_closed() => return,
            Err(e) if is_exhausted(&e) => {
                tracing::warn!(
                    error = %e,
                    "failed to accept a connection: out of file descriptors or memory; raise LimitNOFILE"
                );
                backend.sleep(EXHAUSTED_WAIT).await;
            }
            Err(e) if is_per_connection_error(&e) => {}
            Err(e) => {
                tracing::error!(error = %e, "failed to accept a connection; closing the listener");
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
            // Fails the pending accept. That task then closes the last descriptor.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

impl Drop for GlommioListener {
    fn drop(&mut self) {
        self.close();
    }
}
