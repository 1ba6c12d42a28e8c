//! The task of one connection: it opens the socket, reads it when it is readable, and resumes writing when it
//! becomes writable. The engine interprets the bytes.

use crate::core::outgoing::Outgoing;
use crate::core::session::SocketId;
use crate::tokio_api::shared::{AsyncEngine, Shared};
use bytes::Buf;
use flumen_model::{Code, Error, Result};
use std::io::{ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::Notify;

/// The maximum number of slices in one vectored write.
const SLICES_MAX: usize = 64;

/// A connected socket.
pub(crate) struct Socket {
    stream: TcpStream,
    /// The last write was partial, so the task waits for the socket to become writable.
    blocked: AtomicBool,
    over: AtomicBool,
    /// Wakes the task to recheck its state.
    pub(crate) changed: Notify,
}

impl Socket {
    /// Writes as much as the socket accepts.
    pub(crate) fn write(&self, out: &mut Outgoing) -> Result<()> {
        while out.has_remaining() {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let count = out.chunks_vectored(&mut slices);
            match self.stream.try_write_vectored(&slices[..count]) {
                Ok(0) => return Err(gone()),
                Ok(sent) => out.advance(sent),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    // The task writes too, and must not wake itself forever.
                    if !self.blocked.swap(true, Ordering::Relaxed) {
                        self.changed.notify_one();
                    }
                    return Ok(());
                }
                Err(error) => return Err(failed("write to", &error)),
            }
        }
        self.blocked.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Reads the available bytes; returns 0 if there are none.
    pub(crate) fn read(&self, buffer: &mut [u8]) -> Result<usize> {
        match self.stream.try_read(buffer) {
            Ok(0) => Err(gone()),
            Ok(bytes) => Ok(bytes),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(0),
            Err(error) => Err(failed("read from", &error)),
        }
    }

    /// Stops the task.
    pub(crate) fn end(&self) {
        self.over.store(true, Ordering::Relaxed);
        self.changed.notify_one();
    }

    pub(crate) fn is_over(&self) -> bool {
        self.over.load(Ordering::Relaxed)
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.blocked.load(Ordering::Relaxed)
    }

    async fn wait(&self) -> Result<()> {
        let interest = match self.is_blocked() {
            true => Interest::READABLE | Interest::WRITABLE,
            false => Interest::READABLE,
        };
        tokio::select! {
            ready = self.stream.ready(interest) => {
                ready.map(drop).map_err(|error| failed("read from", &error))
            }
            () = self.changed.notified() => Ok(()),
        }
    }
}

/// Runs one connection from connect to close.
pub(crate) async fn run<E: AsyncEngine>(shared: Arc<Shared<E>>, socket: SocketId) {
    let open_socket = match open(&shared, socket).await {
        Ok(stream) => Arc::new(Socket {
            stream,
            blocked: AtomicBool::new(false),
            over: AtomicBool::new(false),
            changed: Notify::new(),
        }),
        Err(error) => return shared.lost(socket, error),
    };
    if !shared.connected(socket, &open_socket) {
        return;
    }
    loop {
        if let Err(error) = open_socket.wait().await {
            return shared.lost(socket, error);
        }
        if !shared.read(socket, &open_socket) {
            return;
        }
    }
}

async fn open<E: AsyncEngine>(shared: &Arc<Shared<E>>, socket: SocketId) -> Result<TcpStream> {
    let (wait, address) = {
        let mut state = shared.lock();
        let session = state.engine.session();
        (session.settings().connect_timeout, session.address(socket))
    };
    let address = address.ok_or_else(|| Error::new(Code::Closed, "the socket is no longer needed"))?;
    let late = || Error::new(Code::Timeout, format!("failed to connect to {address} within {wait:?}"));
    let stream = tokio::time::timeout(wait, connect(&address, wait)).await.map_err(|_| late())?;
    let stream = stream.map_err(|error| {
        Error::new(Code::Closed, format!("failed to connect to {address}: {error}; is the node running?"))
    })?;
    stream.set_nodelay(true).map_err(|error| failed("configure", &error))?;
    Ok(stream)
}

/// Connects to the first address of a host that accepts. Each address gets an equal share of the timeout.
async fn connect(address: &str, wait: Duration) -> std::io::Result<TcpStream> {
    let found: Vec<SocketAddr> = lookup_host(address).await?.collect();
    let mut last = std::io::Error::new(ErrorKind::NotFound, "the name resolves to no address");
    for at in &found {
        match tokio::time::timeout(wait / found.len() as u32, TcpStream::connect(at)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => last = error,
            Err(_) => last = ErrorKind::TimedOut.into(),
        }
    }
    Err(last)
}

#[cold]
fn gone() -> Error {
    Error::new(Code::Closed, "the node closed the connection")
}

#[cold]
fn failed(what: &str, error: &std::io::Error) -> Error {
    Error::new(Code::Closed, format!("failed to {what} the connection: {error}"))
}
