//! Direct I/O files. Every operation owns the descriptor and its buffer until it completes, so cancellation
//! is safe. Where the filesystem or kernel lacks a feature, a fallback gives the same guarantee.

use super::buf::CoreBuf;
use super::core::Core;
use super::transfer::Transfer;
use crate::check;
use crate::real::dsync::DsyncMethod;
use crate::real::{blocking, file_errors, filesystem};
use crate::traits::{Access, Buf, Durability, File};
use bytes::Bytes;
use flumen_model::node::limits::BLOCK_BYTES;
use std::cell::Cell;
use std::future::Future;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

struct FileState {
    core: Rc<Core>,
    file: Arc<std::fs::File>,
    path: PathBuf,
    access: Access,
    /// A durable write is one operation.
    uses_dsync: Cell<bool>,
    read_only: bool,
}

/// A file opened for direct I/O.
#[derive(Clone)]
pub struct CoreFile(Rc<FileState>);

impl CoreFile {
    pub(super) async fn open(
        core: Rc<Core>,
        path: &Path,
        access: Access,
        dsync: DsyncMethod,
        read_only: bool,
    ) -> io::Result<CoreFile> {
        if access.durable {
            check::writable(access)?;
        }
        let access = if read_only { Access::READ } else { access };
        let owned_path = path.to_owned();
        // Open on a helper thread, which closes the descriptor if the caller has been cancelled.
        let opened = core.helper.call(move || {
            let file = filesystem::open_direct(&owned_path, access)?;
            let uses_dsync = access.durable && dsync.is_one_operation(file.as_raw_fd());
            io::Result::Ok((file, uses_dsync))
        });
        let (file, uses_dsync) = opened.await?;
        Ok(CoreFile(Rc::new(FileState {
            core,
            file: Arc::new(file),
            path: path.to_owned(),
            access,
            uses_dsync: Cell::new(uses_dsync),
            read_only,
        })))
    }

    /// Records the error of an operation on this file.
    #[inline]
    fn watch<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| file_errors::record(&self.0.path, error))
    }

    fn transfer(&self, buf: CoreBuf, position: u64) -> Transfer {
        Transfer { file: Arc::clone(&self.0.file), blocks: 0..buf.bytes().len(), buf, position, done: 0 }
    }

    async fn write(&self, buf: CoreBuf, position: u64, durability: Durability) -> (io::Result<()>, CoreBuf) {
        let is_urgent = durability == Durability::Durable;
        let uses_dsync = durability.is_durable() && self.0.uses_dsync.get();
        let mut flags = if uses_dsync { libc::RWF_DSYNC } else { 0 };
        let mut transfer = self.transfer(buf, position);
        while !transfer.is_done() {
            let (written, back) = self.0.core.write(transfer, flags, is_urgent).await;
            transfer = back;
            match written {
                Ok(0) => {
                    let len = transfer.next().len();
                    let at = transfer.at();
                    let message = format!(
                        "failed to write {len} bytes at {at}: no bytes were written; is the disk full?"
                    );
                    return (Err(io::Error::new(io::ErrorKind::WriteZero, message)), transfer.buf);
                }
                Ok(written) => transfer.done += written,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) if flags != 0 && blocking::is_unsupported(&e) => {
                    flags = 0;
                    self.0.uses_dsync.set(false);
                }
                Err(e) => return (self.watch(Err(e)), transfer.buf),
            }
        }
        let flushes = durability.is_durable() && flags == 0;
        let flushed = if flushes { self.0.core.sync_data(&self.0.file, is_urgent).await } else { Ok(()) };
        (self.watch(flushed), transfer.buf)
    }

    async fn read(self, position: u64, len: usize, is_idle: bool) -> io::Result<Bytes> {
        check::read(position, len)?;
        let transfer = self.transfer(self.0.core.buf(len), position);
        let (read, buf) = self.fill(transfer, is_idle).await;
        Ok(buf.freeze(&[]).slice(..read?))
    }

    async fn fill(&self, mut transfer: Transfer, is_idle: bool) -> (io::Result<usize>, CoreBuf) {
        // A read that stops within a block has reached the end of the file.
        while !transfer.is_done() && transfer.done.is_multiple_of(BLOCK_BYTES) {
            let (got, back) = self.0.core.read(transfer, is_idle).await;
            transfer = back;
            match got {
                Ok(0) => break,
                Ok(got) => transfer.done += got,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return (self.watch(Err(e)), transfer.buf),
            }
        }
        (Ok(transfer.done), transfer.buf)
    }
}

impl File for CoreFile {
    type Buf = CoreBuf;

    fn write_at(
        &self,
        buf: CoreBuf,
        position: u64,
        durability: Durability,
    ) -> impl Future<Output = (io::Result<()>, CoreBuf)> + 'static {
        let file = self.clone();
        async move {
            match check::write(file.0.access, position, buf.bytes().len(), durability) {
                Ok(()) => file.write(buf, position, durability).await,
                Err(e) => (Err(e), buf),
            }
        }
    }

    fn read_at(&self, position: u64, len: usize) -> impl Future<Output = io::Result<Bytes>> + 'static {
        self.clone().read(position, len, false)
    }

    fn read_at_idle_priority(
        &self,
        position: u64,
        len: usize,
    ) -> impl Future<Output = io::Result<Bytes>> + 'static {
        self.clone().read(position, len, true)
    }

    async fn read_into(
        &self,
        buf: CoreBuf,
        blocks: Range<usize>,
        position: u64,
    ) -> (io::Result<usize>, CoreBuf) {
        match check::read(position, blocks.len()) {
            Ok(()) => self.fill(Transfer { blocks, ..self.transfer(buf, position) }, false).await,
            Err(e) => (Err(e), buf),
        }
    }

    fn sync_data(&self) -> impl Future<Output = io::Result<()>> + 'static {
        let file = self.clone();
        async move {
            // A read-only backend has nothing to flush, and a filesystem that was remounted read-only would
            // report an error.
            if file.0.read_only {
                Ok(())
            } else {
                file.watch(file.0.core.sync_data(&file.0.file, false).await)
            }
        }
    }

    fn drop_cache(&self) -> impl Future<Output = io::Result<()>> + 'static {
        let file = self.clone();
        async move {
            let open = Arc::clone(&file.0.file);
            file.watch(file.0.core.helper.call(move || blocking::drop_cache(open.as_raw_fd())).await)
        }
    }

    fn allocate(&self, position: u64, len: u64) -> impl Future<Output = io::Result<()>> + 'static {
        let file = self.clone();
        async move {
            check::writable(file.0.access)?;
            // Use a separate task: allocation may take several calls, and must complete even if the caller is
            // cancelled.
            let core = Rc::clone(&file.0.core);
            core.spawn(async move { file.watch(file.0.core.allocate(&file.0.file, position, len).await) })
                .await
        }
    }

    fn truncate(&self, len: u64) -> impl Future<Output = io::Result<()>> + 'static {
        let file = self.clone();
        async move {
            check::writable(file.0.access)?;
            // io_uring supports ftruncate only since Linux 6.9.
            let open = Arc::clone(&file.0.file);
            file.watch(file.0.core.helper.call(move || open.set_len(len)).await)
        }
    }

    fn size(&self) -> io::Result<u64> {
        self.watch(blocking::size(self.0.file.as_raw_fd()))
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        blocking::is_at(self.0.file.as_raw_fd(), path)
    }
}
