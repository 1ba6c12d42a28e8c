//! What a core stands on, a ring or a poller with threads: it says when a socket can be tried again, and has reads, writes
//! and changes of names done. The only place that knows that there are two; it decides nothing.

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

/// What a core stands on.
pub(crate) enum Reactor {
    /// One io_uring.
    Ring(Rc<Ring>),
    /// epoll for sockets, threads for files.
    Plain(Rc<Poller>),
}

impl Reactor {
    /// Takes what has come, if anything has, and says so. Made to be asked again and again.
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

    /// Hands over what was begun and takes what has come, without waiting.
    pub(super) fn submit(&self) {
        match self {
            Reactor::Ring(ring) => ring.submit(),
            Reactor::Plain(poller) => drop(poller.poll_events()),
        }
    }

    /// The same, and sleeps until something comes or the time is over.
    pub(super) fn wait(&self, limit: Option<Duration>) {
        match self {
            Reactor::Ring(ring) => ring.wait(limit),
            Reactor::Plain(poller) => poller.wait(limit),
        }
    }

    /// Whether somebody waits for a durable write.
    pub(super) fn has_urgent_write(&self) -> bool {
        match self {
            Reactor::Ring(ring) => ring.has_urgent_write(),
            Reactor::Plain(poller) => poller.has_urgent_write(),
        }
    }

    /// Waits until everything that was begun is over: what it uses may only then be freed.
    pub(super) fn drain(&self) {
        match self {
            Reactor::Ring(ring) => ring.drain(),
            Reactor::Plain(poller) => poller.drain(),
        }
    }

    /// How often the kernel was entered for the ring.
    pub(super) fn enters(&self) -> Option<u64> {
        match self {
            Reactor::Ring(ring) => Some(ring.enters()),
            Reactor::Plain(_) => None,
        }
    }

    /// What one socket is waited for with.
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
    /// Something can be read or accepted.
    In,
    /// Something can be written, or a connect has ended.
    Out,
}

/// What one socket is waited for with. Each direction has one waiter at a time; a dropped wait loses nothing.
pub(super) enum Interest {
    Ring(ring_backend::Interest),
    Plain(plain_backend::Interest),
}

impl Interest {
    /// Waits until the socket is worth a try in this direction. Only for whom it was not ready a moment ago.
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

    /// Lets the socket go; who waits must be woken by other means.
    pub(super) fn deregister(&self) {
        match self {
            Interest::Ring(interest) => interest.deregister(),
            Interest::Plain(interest) => interest.deregister(),
        }
    }
}

/// Work on files. Each call owns what it uses until it is over, so a dropped wait is harmless. `is_hurried` when somebody
/// waits for it to be durable.
impl Core {
    /// Writes once, with these `RWF_` flags.
    pub(super) async fn write(
        &self,
        transfer: Transfer,
        flags: i32,
        is_urgent: bool,
    ) -> (io::Result<usize>, Transfer) {
        match &self.reactor {
            // Without flags the kernel needs no worker on this CPU: only the flush behind it does.
            Reactor::Ring(ring) => ring.write(transfer, flags, is_urgent && flags != 0).await,
            Reactor::Plain(poller) if is_urgent => {
                poller.run_urgent(move || plain_backend::write(transfer, flags)).await
            }
            Reactor::Plain(_) => self.helper.call(move || plain_backend::write(transfer, flags)).await,
        }
    }

    /// Reads once.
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

    /// Reserves space in a file.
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
