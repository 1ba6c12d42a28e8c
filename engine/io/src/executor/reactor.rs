//! The reactor of a core: io_uring, or epoll with helper threads. It reports socket readiness and performs
//! file and directory operations. This is the only file that distinguishes the two, and it makes no
//! scheduling decisions.

use super::core::Core;
use super::transfer::Transfer;
use crate::plain_backend::{self, Poller};
use crate::real::{blocking, filesystem};
use crate::ring_backend::{self, Ring};
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// The I/O driver of a core.
pub(crate) enum Reactor {
    /// One io_uring.
    Ring(Rc<Ring>),
    /// epoll for sockets, threads for files.
    Plain(Rc<Poller>),
}

impl Reactor {
    /// Processes pending completions, and returns whether there were any. Cheap enough to call in a spin
    /// loop.
    pub(super) fn try_complete(&self) -> bool {
        match self {
            Reactor::Ring(ring) if ring.is_busy() => {
                ring.submit();
                true
            }
            Reactor::Ring(_) => false,
            Reactor::Plain(poller) => poller.poll_events() > 0,
        }
    }

    /// Submits queued operations and processes completions, without blocking.
    pub(super) fn submit(&self) {
        match self {
            Reactor::Ring(ring) => ring.submit(),
            Reactor::Plain(poller) => drop(poller.poll_events()),
        }
    }

    /// Like `submit`, but sleeps until an event arrives or `limit` expires.
    pub(super) fn wait(&self, limit: Option<Duration>) {
        match self {
            Reactor::Ring(ring) => ring.wait(limit),
            Reactor::Plain(poller) => poller.wait(limit),
        }
    }

    /// Whether an urgent durable write is in flight.
    pub(super) fn has_urgent_write(&self) -> bool {
        match self {
            Reactor::Ring(ring) => ring.has_urgent_write(),
            Reactor::Plain(poller) => poller.has_urgent_write(),
        }
    }

    /// Waits for all operations in flight. Their memory may be freed only afterwards.
    pub(super) fn drain(&self) {
        match self {
            Reactor::Ring(ring) => ring.drain(),
            Reactor::Plain(poller) => poller.drain(),
        }
    }

    /// The number of `io_uring_enter` calls.
    pub(super) fn enters(&self) -> Option<u64> {
        match self {
            Reactor::Ring(ring) => Some(ring.enters()),
            Reactor::Plain(_) => None,
        }
    }

    /// Creates the readiness registration for one socket.
    pub(super) fn interest(&self) -> Interest {
        match self {
            Reactor::Ring(ring) => Interest::Ring(ring_backend::Interest::new(ring)),
            Reactor::Plain(poller) => Interest::Plain(plain_backend::Interest::new(poller)),
        }
    }
}

/// A direction of a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    /// Readable, or a connection can be accepted.
    In,
    /// Writable, or a connect has completed.
    Out,
}

/// The readiness registration of one socket. Each direction has one waiter at a time, and a cancelled wait
/// loses no event.
pub(super) enum Interest {
    Ring(ring_backend::Interest),
    Plain(plain_backend::Interest),
}

impl Interest {
    /// Waits until the socket may be ready in this direction. Call only after an attempt returned
    /// `WouldBlock`, or a read was short.
    pub(super) fn poll(
        &self,
        socket: &Rc<OwnedFd>,
        direction: Direction,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        match self {
            Interest::Ring(interest) => interest.poll(socket, direction, cx),
            Interest::Plain(interest) => interest.poll(socket, direction, cx),
        }
    }

    /// Deregisters the socket. The caller must wake any waiters itself.
    pub(super) fn deregister(&self) {
        match self {
            Interest::Ring(interest) => interest.deregister(),
            Interest::Plain(interest) => interest.deregister(),
        }
    }
}

/// File operations. Each owns its resources until it completes, so cancellation is safe. `is_urgent` means
/// that a client is waiting for the write to be durable.
impl Core {
    /// Issues one write with these `RWF_` flags.
    pub(super) async fn write(
        &self,
        transfer: Transfer,
        flags: i32,
        is_urgent: bool,
    ) -> (io::Result<usize>, Transfer) {
        match &self.reactor {
            // A write without flags needs no kernel worker on this CPU; only the flush after it does.
            Reactor::Ring(ring) => ring.write(transfer, flags, is_urgent && flags != 0).await,
            Reactor::Plain(poller) if is_urgent => {
                poller.run_urgent(move || plain_backend::write(transfer, flags)).await
            }
            Reactor::Plain(_) => self.helper.call(move || plain_backend::write(transfer, flags)).await,
        }
    }

    /// Issues one read.
    pub(super) async fn read(&self, transfer: Transfer, is_idle: bool) -> (io::Result<usize>, Transfer) {
        match &self.reactor {
            Reactor::Ring(ring) => ring.read(transfer, is_idle).await,
            Reactor::Plain(_) => self.helper.call(move || plain_backend::read(transfer)).await,
        }
    }

    /// Makes a file's data durable.
    pub(super) async fn sync_data(&self, file: &Arc<File>, is_urgent: bool) -> io::Result<()> {
        let file = Arc::clone(file);
        match &self.reactor {
            Reactor::Ring(ring) => ring.sync_data(file, is_urgent).await.0.map(drop),
            Reactor::Plain(poller) if is_urgent => poller.run_urgent(move || file.sync_data()).await,
            Reactor::Plain(_) => self.helper.call(move || file.sync_data()).await,
        }
    }

    /// Makes a directory's entries durable.
    pub(super) async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        match &self.reactor {
            Reactor::Ring(ring) => {
                let directory = self.helper.call(move || File::open(path)).await?;
                ring.sync_all(directory).await.0.map(drop)
            }
            Reactor::Plain(_) => self.helper.call(move || blocking::sync_dir(&path)).await,
        }
    }

    /// Preallocates space in a file.
    pub(super) async fn allocate(&self, file: &Arc<File>, position: u64, len: u64) -> io::Result<()> {
        let file = Arc::clone(file);
        if let Reactor::Ring(ring) = &self.reactor {
            match ring.allocate(Arc::clone(&file), position, len).await.0 {
                Err(e) if blocking::is_unsupported(&e) => {}
                allocated => return allocated.map(drop),
            }
        }
        self.helper.call(move || filesystem::allocate(file.as_raw_fd(), position, len)).await
    }

    /// Renames a file or a directory.
    pub(super) async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (from, to) = (from.to_owned(), to.to_owned());
        match &self.reactor {
            Reactor::Ring(ring) => ring.rename(&from, &to)?.await.0.map(drop),
            Reactor::Plain(_) => self.helper.call(move || std::fs::rename(from, to)).await,
        }
    }

    /// Removes a file.
    pub(super) async fn remove_file(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        match &self.reactor {
            Reactor::Ring(ring) => ring.unlink(&path, 0)?.await.0.map(drop),
            Reactor::Plain(_) => self.helper.call(move || std::fs::remove_file(path)).await,
        }
    }

    /// Removes an empty directory.
    pub(super) async fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        match &self.reactor {
            Reactor::Ring(ring) => ring.unlink(&path, libc::AT_REMOVEDIR)?.await.0.map(drop),
            Reactor::Plain(_) => self.helper.call(move || std::fs::remove_dir(path)).await,
        }
    }
}
