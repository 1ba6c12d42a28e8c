//! The I/O traits: machine, backend, tasks, cross-core channels, files, listeners and streams. The API is
//! completion-based: an operation takes ownership of a buffer and returns it with the result. Cancelling a
//! future never frees memory that the kernel may still write, and never loses data that the kernel has
//! already delivered. No trait is specific to glommio.

pub use flumen_model::Mono;

use bytes::{Bytes, BytesMut};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The contents of an unzeroed buffer in the simulator and in debug builds. They must reach no file and no
/// client.
pub const STALE_BYTE: u8 = 0xa5;

/// The index of a core, from 0. Not a CPU number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Core(pub usize);

/// Whether a write must be on stable storage when it completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// May be lost until the file's next completed [`File::sync_data`].
    Volatile,
    /// On stable storage when the operation completes. The backend chooses the method (O_DSYNC, RWF_DSYNC, or
    /// write and fdatasync). The file must have been opened with [`Access::durable`].
    Durable,
    /// Like `Durable`, but not latency-critical, so it gets no priority over the core's other work.
    Background,
}

impl Durability {
    /// Whether the write must be on stable storage when it completes.
    pub fn is_durable(self) -> bool {
        self != Durability::Volatile
    }
}

/// How a file is opened. All files use direct I/O: positions, lengths and buffers are whole blocks
/// ([`flumen_model::node::limits::BLOCK_BYTES`]), except that a read may stop at the end of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access {
    /// Writes are allowed.
    pub write: bool,
    /// Creates the file when it is missing.
    pub create: bool,
    /// Fails with `AlreadyExists` if the file exists.
    pub create_new: bool,
    /// Writes with [`Durability::Durable`] are allowed.
    pub durable: bool,
}

impl Access {
    /// Reads an existing file.
    pub const READ: Access = Access { write: false, create: false, create_new: false, durable: false };
    /// Reads and writes, creating when missing.
    pub const WRITE: Access = Access { write: true, create: true, create_new: false, durable: false };
    /// Like [`Access::WRITE`], with durable writes.
    pub const DURABLE: Access = Access { write: true, create: true, create_new: false, durable: true };
}

/// The type of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathKind {
    /// A regular file of this many bytes.
    File(u64),
    /// A directory.
    Directory,
}

/// The free and total bytes of a filesystem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The bytes available to this process.
    pub free: u64,
    /// The total size.
    pub total: u64,
}

/// A set of cores. It creates the cross-core channels, then runs one backend on each core until all return.
pub trait Machine: Sized {
    /// The I/O backend that each core's main future receives.
    type Backend: IoBackend;

    /// Creates a bounded channel between two cores, before they start.
    fn channel<T: Send + 'static>(
        &mut self,
        capacity: usize,
    ) -> (<Self::Backend as IoBackend>::TxHalf<T>, <Self::Backend as IoBackend>::RxHalf<T>);

    /// Runs `mains.len()` cores, each with its own main future, and returns when all have returned. A panic
    /// on a core aborts the process (real backends) or unwinds out of this call (simulation).
    fn run<M, F>(self, mains: Vec<M>) -> io::Result<()>
    where
        M: FnOnce(Self::Backend) -> F + Send + 'static,
        F: Future<Output = ()> + 'static;
}

/// One core's interface to the operating system. Cheap to clone, and bound to its core.
#[allow(clippy::module_name_repetitions)]
pub trait IoBackend: Clone + 'static {
    /// A file opened for direct I/O.
    type File: File<Buf = Self::Buf>;
    /// An aligned buffer for file writes.
    type Buf: Buf;
    /// A listening socket.
    type Listener: Listener<Stream = Self::Stream>;
    /// A connected stream socket.
    type Stream: Stream<Parts = Self::Parts>;
    /// A stream in transit to another core.
    type Parts: Send + 'static;
    /// A sender that is not yet bound to its core.
    type TxHalf<T: Send + 'static>: Send + 'static;
    /// A receiver that is not yet bound to its core.
    type RxHalf<T: Send + 'static>: Send + 'static;
    /// The sending end of a cross-core channel.
    type Sender<T: Send + 'static>: Sender<T>;
    /// The receiving end of a cross-core channel.
    type Receiver<T: Send + 'static>: Receiver<T>;

    /// The index of this core.
    fn core(&self) -> Core;

    /// The monotonic clock.
    fn now(&self) -> Mono;
    /// The last reading of that clock on this core, which is no older than the current poll of the task. It
    /// costs nothing, and suits metrics and timeouts, but not leases or time slices.
    fn recent(&self) -> Mono {
        self.now()
    }

    /// Wall-clock milliseconds since the Unix epoch; may jump.
    fn wall_ms(&self) -> i64;

    /// 64 random bits, derived from the seed in simulation.
    fn entropy(&self) -> u64;

    /// Spawns a task on this core. It cannot be cancelled. The returned future yields its result, and
    /// dropping that future detaches the task.
    fn spawn<T: 'static>(
        &self,
        future: impl Future<Output = T> + 'static,
    ) -> impl Future<Output = T> + 'static;

    /// Sleeps for at least `wait`, plus the timer's slack.
    fn sleep(&self, wait: Duration) -> impl Future<Output = ()> + 'static;

    /// Lets other ready tasks and the reactor run once. Long loops should yield about every 100 µs.
    fn yield_now(&self) -> impl Future<Output = ()> + 'static;

    /// Runs CPU-bound work that would stall a core, such as a signature or a password hash, on a low-priority
    /// thread. The work is queued at the first poll, or later if this core's share of the queue is full.
    /// Dropping the future discards work that has not started. In simulation the work runs on the core, after
    /// a delay.
    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + 'static;

    /// Whether this core may spin; false on shared cores and in simulation.
    fn dedicated(&self) -> bool;

    /// The CPU time of this core's thread; `None` in simulation.
    fn cpu_time(&self) -> Option<Duration> {
        None
    }

    /// The number of `io_uring_enter` calls on this core; `None` if the backend does not count them.
    fn io_uring_enters(&self) -> Option<u64> {
        None
    }

    /// Binds a sender to this core. Neither half finishes binding until both do, so bind them in separate
    /// tasks or join them.
    fn sender<T: Send + 'static>(
        &self,
        half: Self::TxHalf<T>,
    ) -> impl Future<Output = Self::Sender<T>> + 'static;

    /// Binds a receiver to this core; see [`IoBackend::sender`].
    fn receiver<T: Send + 'static>(
        &self,
        half: Self::RxHalf<T>,
    ) -> impl Future<Output = Self::Receiver<T>> + 'static;

    /// A zeroed aligned buffer of `len` bytes, a whole number of blocks.
    fn buf(&self, len: usize) -> Self::Buf;

    /// Like [`IoBackend::buf`], but not zeroed. The caller must overwrite all of it, or its previous contents
    /// reach the disk.
    fn buf_unzeroed(&self, len: usize) -> Self::Buf;

    /// Takes this much more memory for buffers from the kernel, in the background, if the backend keeps such
    /// memory.
    fn prefault(&self, _bytes: usize) {}

    /// Opens a file for direct I/O.
    fn open(&self, path: &Path, access: Access) -> impl Future<Output = io::Result<Self::File>> + 'static;

    /// Creates a directory and its missing parents. Not durable until [`IoBackend::sync_dir`] of each parent.
    fn create_dir_all(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static;

    /// Makes a directory's entries durable. Under POSIX, creations, renames and unlinks are not durable
    /// before this.
    fn sync_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static;

    /// Renames within one filesystem; replaces a file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> impl Future<Output = io::Result<()>> + 'static;

    /// Removes a file. The caller first shrinks a large file in steps.
    fn remove_file(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static;

    /// Removes an empty directory.
    fn remove_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static;

    /// The entries of a directory, sorted by path.
    fn list_dir(&self, path: &Path) -> impl Future<Output = io::Result<Vec<PathBuf>>> + 'static;

    /// The type of a path, or `NotFound`.
    fn path_kind(&self, path: &Path) -> impl Future<Output = io::Result<PathKind>> + 'static;

    /// The free and total bytes of the filesystem that contains a directory.
    fn space(&self, path: &Path) -> impl Future<Output = io::Result<Space>> + 'static;

    /// Locks a file exclusively until the guard is dropped or the process ends. `WouldBlock` if another
    /// process holds the lock.
    fn lock(&self, path: &Path) -> impl Future<Output = io::Result<Lock>> + 'static;

    /// Whether this core's latest I/O error within a directory came from a broken device or filesystem. A
    /// file that is missing or already exists does not count as an error.
    fn has_device_error(&self, _dir: &Path) -> bool {
        false
    }

    /// Listens with a backlog of 4,096. Fails if the address is in use; ports are never shared.
    fn listen(&self, address: SocketAddr) -> impl Future<Output = io::Result<Self::Listener>> + 'static;

    /// Connects, with Nagle's algorithm off.
    fn connect(&self, address: SocketAddr) -> impl Future<Output = io::Result<Self::Stream>> + 'static;

    /// Adopts a stream that another core released with [`Stream::detach`].
    fn adopt(&self, parts: Self::Parts) -> io::Result<Self::Stream>;
}

/// A guard that releases a file lock on drop.
pub struct Lock(#[allow(dead_code)] pub(crate) Box<dyn std::any::Any>);

/// An aligned buffer for file writes, filled by the caller and moved into the write.
pub trait Buf: Sized + 'static {
    /// The bytes.
    fn bytes(&self) -> &[u8];
    /// The bytes, mutably.
    fn bytes_mut(&mut self) -> &mut [u8];
    /// Shortens the buffer to fewer blocks, which leaves space for the tail of [`Buf::freeze`].
    fn truncate(&mut self, len: usize);
    /// The bytes followed by `tail`, to be shared with any core. A backend whose buffers are bound to a core
    /// copies them.
    fn freeze(self, tail: &[u8]) -> Bytes {
        [self.bytes(), tail].concat().into()
    }
}

/// A file opened for direct I/O. Clones share the descriptor, which is closed after the last clone is dropped
/// and the last operation completes.
pub trait File: Clone + 'static {
    /// The backend's aligned buffer.
    type Buf: Buf;

    /// Writes the whole buffer at a block-aligned position, and returns the buffer. The effect of a failed or
    /// cancelled write is unknown. A short write is completed or reported, never ignored.
    fn write_at(
        &self,
        buf: Self::Buf,
        position: u64,
        durability: Durability,
    ) -> impl Future<Output = (io::Result<()>, Self::Buf)> + 'static;

    /// Reads up to `len` bytes from a block-aligned position; fewer only at the end of the file.
    fn read_at(&self, position: u64, len: usize) -> impl Future<Output = io::Result<Bytes>> + 'static;

    /// Like [`File::read_at`], with idle I/O priority if the backend and the disk's scheduler support it.
    fn read_at_idle_priority(
        &self,
        position: u64,
        len: usize,
    ) -> impl Future<Output = io::Result<Bytes>> + 'static {
        self.read_at(position, len)
    }

    /// Like [`File::read_at`], into some blocks of a buffer. Returns the number of bytes read, and the
    /// buffer.
    fn read_into(
        &self,
        mut buf: Self::Buf,
        blocks: Range<usize>,
        position: u64,
    ) -> impl Future<Output = (io::Result<usize>, Self::Buf)> {
        async move {
            let read = self.read_at(position, blocks.len()).await;
            let read = read.inspect(|bytes| buf.bytes_mut()[blocks][..bytes.len()].copy_from_slice(bytes));
            (read.map(|bytes| bytes.len()), buf)
        }
    }
    /// Makes all writes durable that *completed* before this call (fdatasync). Writes in flight are not
    /// covered.
    fn sync_data(&self) -> impl Future<Output = io::Result<()>> + 'static;

    /// Makes later reads return the device's contents, except for writes that still await a flush. Without
    /// direct I/O, a failed fsync leaves its pages in the page cache, marked clean. The next process would
    /// read them and fsync successfully, and a power loss would still lose them.
    fn drop_cache(&self) -> impl Future<Output = io::Result<()>> + 'static;

    /// Preallocates `[position, position + len)` and extends the file; new bytes read as zeros. The caller
    /// must not write past the old end of the file in the meantime, because a filesystem without fallocate
    /// has zeros written there.
    fn allocate(&self, position: u64, len: u64) -> impl Future<Output = io::Result<()>> + 'static;

    /// Sets the size, truncating or extending with zeros.
    fn truncate(&self, len: u64) -> impl Future<Output = io::Result<()>> + 'static;

    /// The size in bytes.
    fn size(&self) -> io::Result<u64>;

    /// Whether `path` names this file, directly or through links and mounts. It is false after the file or a
    /// directory above it was deleted, moved or replaced. It waits for no disk while it is true, because the
    /// kernel caches the path of an open file.
    fn is_at(&self, path: &Path) -> io::Result<bool>;
}

/// A listening socket. Dropping it stops accepting.
pub trait Listener: 'static {
    /// The type of an accepted connection.
    type Stream;

    /// The next connection, with Nagle's algorithm off. Cancel-safe: no accepted connection is lost.
    fn accept(&self) -> impl Future<Output = io::Result<Self::Stream>>;

    /// The bound address, with the real port.
    fn local_addr(&self) -> SocketAddr;

    /// Makes the pending and all later `accept` calls fail, and frees the port.
    fn close(&self);
}

/// The result of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Read {
    /// This many bytes were appended to the buffer.
    Bytes(usize),
    /// The peer has shut down its sending side.
    End,
}

/// A connected stream. One task may read while another writes; two concurrent reads or writes are a bug.
pub trait Stream: Sized + 'static {
    /// The stream in transit to another core.
    type Parts: Send + 'static;

    /// Appends received bytes to `buf`, up to its capacity, and returns the buffer. The caller must reserve
    /// spare capacity. Cancel-safe: bytes that a cancelled read took from the kernel go to the next read. A
    /// cancelled read drops its buffer, including the earlier contents.
    fn read(&self, buf: BytesMut) -> impl Future<Output = (io::Result<Read>, BytesMut)>;

    /// Writes all slices in order without copying them into one buffer. Returns the emptied vector for reuse.
    /// Not cancel-safe: a cancelled write closes the stream.
    fn write(&self, slices: Vec<Bytes>) -> impl Future<Output = (io::Result<()>, Vec<Bytes>)>;

    /// Shuts down one or both directions, and wakes pending operations.
    fn shutdown(&self, how: std::net::Shutdown) -> io::Result<()>;

    /// Whether the end of the input or a reset has arrived, even behind unread bytes. It costs a system call,
    /// and never sees a dead machine.
    fn has_input_ended(&self) -> bool;

    /// The peer's address.
    fn peer_addr(&self) -> SocketAddr;

    /// Releases the stream so that another core can adopt it. No operation may be in flight. The caller
    /// transfers any bytes that it has already read.
    fn detach(self) -> Self::Parts;
}

/// The sending end of a cross-core channel.
pub trait Sender<T>: Clone + 'static {
    /// Sends without waiting. Returns the value if the channel is full or the receiver was dropped.
    fn try_send(&self, value: T) -> Result<(), TrySend<T>>;

    /// Sends, waiting for capacity. Returns the value if the receiver was dropped.
    fn send(&self, value: T) -> impl Future<Output = Result<(), T>>;
}

/// Why a value was not sent.
#[derive(Debug, PartialEq, Eq)]
pub enum TrySend<T> {
    /// The channel is full.
    Full(T),
    /// The receiver was dropped.
    Closed(T),
}

/// The receiving end of a cross-core channel.
pub trait Receiver<T>: 'static {
    /// The next value, in order. `None` once all senders are dropped and the channel is empty.
    fn recv(&self) -> impl Future<Output = Option<T>>;
}
