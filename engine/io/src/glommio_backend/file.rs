//! Direct I/O files and buffers of the glommio backend. Buffers and descriptors outlive cancellation: a
//! started operation runs to completion before its memory is freed or its descriptor closed.

use super::backend::GlommioBackend;
use super::blocking::blocking;
use super::io_error;
use crate::check;
use crate::real::blocking as calls;
use crate::real::file_errors;
use crate::real::filesystem::{self, MissingFeature};
use crate::real::pool::Pool;
use crate::traits::{Access, Buf, Durability, File};
use bytes::Bytes;
use flumen_model::copy;
use glommio::io::{BufferedFile, DmaBuffer, DmaFile, OpenOptions, ReadResult};
use std::future::Future;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

const MODE: libc::mode_t = 0o640;
/// The polling interval for a cancelled write.
const ABANDONED_WAIT: Duration = Duration::from_millis(1);

/// Smaller buffers are not pooled. They come from the executor's registered memory, which is as fast.
const POOLED_BYTES_MIN: usize = 32 * 1024;

/// A core's buffer pool, with space for a few of the largest writes.
pub(super) type BufPool = Pool<DmaBuffer, { 8 << 20 }>;

/// An aligned buffer from the core's pool. It has a single owner except during a write.
pub struct GlommioBuf {
    /// `Some` until dropped.
    buffer: Option<Rc<DmaBuffer>>,
    pool: Rc<BufPool>,
}

impl GlommioBuf {
    /// A buffer that may still hold its previous contents.
    pub(super) fn unzeroed(pool: &Rc<BufPool>, len: usize) -> GlommioBuf {
        let buffer = pool.take(len).unwrap_or_else(|| glommio::allocate_dma_buffer(len));
        GlommioBuf { buffer: Some(Rc::new(buffer)), pool: Rc::clone(pool) }
    }

    fn exclusive(&mut self) -> &mut DmaBuffer {
        let buffer = self.buffer.as_mut().expect("taken only on drop");
        Rc::get_mut(buffer).expect("a buffer is returned only after the kernel is done with it")
    }

    fn shared(&self) -> &Rc<DmaBuffer> {
        self.buffer.as_ref().expect("taken only on drop")
    }
}

impl Drop for GlommioBuf {
    fn drop(&mut self) {
        // A buffer that the kernel still uses has other owners, and the last of them frees it.
        let buffer = self.buffer.take().and_then(Rc::into_inner);
        if let Some(buffer) = buffer.filter(|buffer| buffer.len() >= POOLED_BYTES_MIN) {
            self.pool.put(buffer.len(), buffer);
        }
    }
}

impl Buf for GlommioBuf {
    fn bytes(&self) -> &[u8] {
        self.shared().as_bytes()
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        self.exclusive().as_bytes_mut()
    }

    fn truncate(&mut self, len: usize) {
        self.exclusive().trim_to_size(len);
    }
}

/// A glommio file: direct, or buffered if the filesystem has no direct I/O.
enum GlommioHandle {
    Direct(DmaFile),
    Buffered(BufferedFile),
}

impl GlommioHandle {
    async fn write(&self, buffer: Rc<DmaBuffer>, position: u64) -> io::Result<usize> {
        match self {
            GlommioHandle::Direct(file) => file.write_rc_at(buffer, position).await.map_err(io_error),
            GlommioHandle::Buffered(file) => {
                file.write_at(buffer.as_bytes().to_vec(), position).await.map_err(io_error)
            }
        }
    }

    async fn read(&self, position: u64, len: usize) -> io::Result<ReadResult> {
        match self {
            GlommioHandle::Direct(file) => file.read_at_aligned(position, len).await.map_err(io_error),
            GlommioHandle::Buffered(file) => file.read_at(position, len).await.map_err(io_error),
        }
    }

    async fn sync_data(&self) -> io::Result<()> {
        match self {
            GlommioHandle::Direct(file) => file.fdatasync().await.map_err(io_error),
            GlommioHandle::Buffered(file) => file.fdatasync().await.map_err(io_error),
        }
    }

    fn fd(&self) -> RawFd {
        match self {
            GlommioHandle::Direct(file) => file.as_raw_fd(),
            GlommioHandle::Buffered(file) => file.as_raw_fd(),
        }
    }
}

struct FileState {
    backend: GlommioBackend,
    path: PathBuf,
    plain: GlommioHandle,
    /// A second handle of the file, opened with `O_DSYNC`, if durable writes use that method.
    dsync: Option<GlommioHandle>,
    access: Access,
}

/// A file opened for direct I/O.
#[derive(Clone)]
pub struct GlommioFile(Rc<FileState>);

pub(super) async fn open(backend: GlommioBackend, path: PathBuf, access: Access) -> io::Result<GlommioFile> {
    if access.durable && !access.write {
        check::writable(access)?;
    }
    let plain = open_direct(&path, access, 0).await?;
    let (method, fd) = (backend.dsync(), plain.fd());
    let dsync = if access.durable && blocking(move || method.is_one_operation(fd)).await {
        let again = Access { create: false, create_new: false, ..access };
        Some(open_direct(&path, again, libc::O_DSYNC).await?)
    } else {
        None
    };
    Ok(GlommioFile(Rc::new(FileState { backend, path, plain, dsync, access })))
}

async fn open_direct(path: &Path, access: Access, flags: libc::c_int) -> io::Result<GlommioHandle> {
    let mut options = OpenOptions::new();
    options.read(true).write(access.write).mode(MODE).custom_flags(flags);
    options.create(access.create && !access.create_new).create_new(access.create_new);
    match options.dma_open(path).await.map_err(io_error) {
        Err(e) if e.raw_os_error() == Some(libc::EINVAL) => {}
        opened => return opened.map(GlommioHandle::Direct),
    }
    // The failed direct open has already created the file.
    options.create(access.create || access.create_new).create_new(false);
    let file = options.buffered_open(path).await.map_err(io_error)?;
    filesystem::warn_once(file.as_raw_fd(), MissingFeature::DirectIo);
    Ok(GlommioHandle::Buffered(file))
}

impl FileState {
    /// Records the error of an operation on this file.
    #[inline]
    fn watch<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| file_errors::record(&self.path, error))
    }

    /// Runs a blocking call on the descriptor, on the helper thread.
    async fn call_blocking(
        self: Rc<Self>,
        call: impl FnOnce(RawFd) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let backend = self.backend.clone();
        let fd = self.plain.fd();
        // The task holds the file, so the descriptor stays open until the call returns.
        backend.spawn_uncancellable(async move { self.watch(blocking(move || call(fd)).await) }).await
    }

    async fn write(&self, buffer: Rc<DmaBuffer>, position: u64, durability: Durability) -> io::Result<()> {
        let len = buffer.len();
        let dsync = self.dsync.as_ref().filter(|_| durability.is_durable());
        let file = dsync.unwrap_or(&self.plain);
        let written = file.write(buffer, position).await?;
        if written != len {
            let message = format!(
                "short write: only {written} of {len} bytes at {position} were written; is the disk full?"
            );
            return Err(io::Error::new(io::ErrorKind::WriteZero, message));
        }
        if durability.is_durable() && self.dsync.is_none() {
            self.plain.sync_data().await?;
        }
        Ok(())
    }

    /// Reads `len` bytes, or up to the end of the file.
    async fn read(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let first = self.plain.read(position, len).await?;
        if first.len() == len || position + first.len() as u64 >= self.size()? {
            return Ok(copy::copied(&first));
        }
        let mut all = first.to_vec();
        while all.len() < len {
            let more = self.plain.read(position + all.len() as u64, len - all.len()).await?;
            if more.is_empty() {
                break;
            }
            all.extend_from_slice(&more);
        }
        Ok(Bytes::from(all))
    }

    /// Uses the descriptor. glommio uses the path, which is wrong after a rename.
    fn size(&self) -> io::Result<u64> {
        calls::size(self.plain.fd())
    }
}

/// A guard that keeps the descriptor, buffer and core alive while the kernel may still execute a cancelled
/// write. Otherwise memory that the device is reading could be reused. It costs nothing if the write
/// completes.
struct Abandoned {
    file: Rc<FileState>,
    buffer: Rc<DmaBuffer>,
    done: bool,
}

impl Drop for Abandoned {
    fn drop(&mut self) {
        if self.done {
            return;
        }
        let file = Rc::clone(&self.file);
        let buffer = Rc::clone(&self.buffer);
        // glommio holds a reference to the buffer until the kernel is done. This guard's own reference ends
        // with this drop.
        drop(self.file.backend.spawn_uncancellable(async move {
            while Rc::strong_count(&buffer) > 1 {
                glommio::timer::sleep(ABANDONED_WAIT).await;
            }
            drop(file);
        }));
    }
}

impl File for GlommioFile {
    type Buf = GlommioBuf;

    fn write_at(
        &self,
        buf: GlommioBuf,
        position: u64,
        durability: Durability,
    ) -> impl Future<Output = (io::Result<()>, GlommioBuf)> + 'static {
        let file = Rc::clone(&self.0);
        async move {
            if let Err(e) = check::write(file.access, position, buf.bytes().len(), durability) {
                return (Err(e), buf);
            }
            let mut abandoned = Abandoned { file, buffer: Rc::clone(buf.shared()), done: false };
            let result = abandoned.file.write(Rc::clone(buf.shared()), position, durability).await;
            abandoned.done = true;
            (abandoned.file.watch(result), buf)
        }
    }

    fn read_at(&self, position: u64, len: usize) -> impl Future<Output = io::Result<Bytes>> + 'static {
        let file = Rc::clone(&self.0);
        async move {
            check::read(position, len)?;
            let backend = file.backend.clone();
            backend.spawn_uncancellable(async move { file.watch(file.read(position, len).await) }).await
        }
    }

    fn sync_data(&self) -> impl Future<Output = io::Result<()>> + 'static {
        let file = Rc::clone(&self.0);
        async move { file.watch(file.plain.sync_data().await) }
    }

    fn drop_cache(&self) -> impl Future<Output = io::Result<()>> + 'static {
        Rc::clone(&self.0).call_blocking(calls::drop_cache)
    }

    fn allocate(&self, position: u64, len: u64) -> impl Future<Output = io::Result<()>> + 'static {
        let file = Rc::clone(&self.0);
        async move {
            check::writable(file.access)?;
            file.call_blocking(move |fd| filesystem::allocate(fd, position, len)).await
        }
    }

    fn truncate(&self, len: u64) -> impl Future<Output = io::Result<()>> + 'static {
        let file = Rc::clone(&self.0);
        async move {
            check::writable(file.access)?;
            file.call_blocking(move |fd| calls::truncate(fd, len)).await
        }
    }

    fn size(&self) -> io::Result<u64> {
        self.0.watch(self.0.size())
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        calls::is_at(self.0.plain.fd(), path)
    }
}
