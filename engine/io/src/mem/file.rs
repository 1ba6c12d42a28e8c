//! Files and buffers of the simulated backend. They enforce the direct I/O rules of the I/O traits as
//! strictly as a real device.

use super::backend::{FLUSH_NANOS, MemBackend};
use super::disk_faults::Target;
use super::names::{Inode, Node};
use super::trace::EventKind;
use crate::check;
use crate::traits::{Access, Buf, Durability, File};
use bytes::Bytes;
use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

const READ_NANOS: u64 = 50_000;
const WRITE_NANOS: u64 = 40_000;
const DURABLE_WRITE_NANOS: u64 = 80_000;
const META_NANOS: u64 = 30_000;

/// A buffer of the simulated backend.
pub struct MemBuf(Vec<u8>);

impl MemBuf {
    pub(super) fn of(len: usize, byte: u8) -> MemBuf {
        MemBuf(vec![byte; len])
    }
}

impl Buf for MemBuf {
    fn bytes(&self) -> &[u8] {
        &self.0
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.0
    }

    fn truncate(&mut self, len: usize) {
        self.0.truncate(len);
    }

    fn freeze(mut self, tail: &[u8]) -> Bytes {
        assert!(self.0.len() + tail.len() <= self.0.capacity(), "the caller has left space for the tail");
        self.0.extend_from_slice(tail);
        self.0.into()
    }
}

struct Open {
    backend: MemBackend,
    path: PathBuf,
    inode: Inode,
    access: Access,
}

impl Open {
    /// Records the error of an operation on this file.
    #[inline]
    fn watch<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| self.backend.0.file_errors.record(&self.path, error))
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.backend.disk().close(self.inode, self.backend.0.process.id);
    }
}

/// A file of the simulated backend.
#[derive(Clone)]
pub struct MemFile(Rc<Open>);

impl MemFile {
    pub(super) fn new(backend: MemBackend, path: PathBuf, inode: Inode, access: Access) -> MemFile {
        MemFile(Rc::new(Open { backend, path, inode, access }))
    }

    fn begin_write(
        &self,
        buf: MemBuf,
        position: u64,
        durability: Durability,
    ) -> Result<impl Future<Output = (io::Result<()>, MemBuf)>, (io::Error, MemBuf)> {
        if let Err(e) = check::write(self.0.access, position, buf.0.len(), durability) {
            return Err((e, buf));
        }
        let durable = durability.is_durable();
        let backend = &self.0.backend;
        backend.0.process.trace.event(EventKind::Write, self.0.inode, position);
        backend.0.process.trace.bytes(EventKind::Write, &buf.0);
        backend.changes(Target::File(self.0.inode));
        let len = buf.0.len();
        let id = backend.disk().begin_write(self.0.inode, position, buf.0, durable, backend.0.process.id);
        // The descriptor stays open until the operation completes, even if the caller drops the future.
        let open = Rc::clone(&self.0);
        let nanos = if durable { DURABLE_WRITE_NANOS } else { WRITE_NANOS };
        Ok(backend.disk_op(Target::File(self.0.inode), nanos, len, move |disk| {
            let (result, bytes) = disk.finish_write(id);
            let result = open.watch(result);
            (open, (result, MemBuf(bytes)))
        }))
        .map(|wait| async move { wait.await.1 })
    }
}

impl File for MemFile {
    type Buf = MemBuf;

    fn write_at(
        &self,
        buf: MemBuf,
        position: u64,
        durability: Durability,
    ) -> impl Future<Output = (io::Result<()>, MemBuf)> + 'static {
        let file = self.clone();
        async move {
            match file.begin_write(buf, position, durability) {
                Ok(wait) => wait.await,
                Err((e, buf)) => (Err(e), buf),
            }
        }
    }

    fn read_at(&self, position: u64, len: usize) -> impl Future<Output = io::Result<Bytes>> + 'static {
        let open = Rc::clone(&self.0);
        async move {
            check::read(position, len)?;
            let inode = open.inode;
            open.backend.0.process.trace.event(EventKind::Read, inode, position);
            let held = Rc::clone(&open);
            let read = move |disk: &mut super::disk::Disk| (held, disk.read(inode, position, len));
            let (_, bytes) = open.backend.disk_op(Target::File(inode), READ_NANOS, len, read).await;
            open.watch(bytes).map(Bytes::from)
        }
    }

    fn sync_data(&self) -> impl Future<Output = io::Result<()>> + 'static {
        let open = Rc::clone(&self.0);
        async move {
            open.backend.0.process.trace.event(EventKind::Sync, open.inode, 0);
            open.backend.changes(Target::File(open.inode));
            let flush = open.backend.disk().begin_flush(open.inode, open.backend.0.process.id);
            let held = Rc::clone(&open);
            let finish = move |disk: &mut super::disk::Disk| (held, disk.finish_flush(flush));
            open.watch(open.backend.disk_op(Target::File(open.inode), FLUSH_NANOS, 0, finish).await.1)
        }
    }

    fn drop_cache(&self) -> impl Future<Output = io::Result<()>> + 'static {
        let open = Rc::clone(&self.0);
        async move {
            open.backend.disk().content(open.inode).drop_cache();
            Ok(())
        }
    }

    fn allocate(&self, position: u64, len: u64) -> impl Future<Output = io::Result<()>> + 'static {
        let open = Rc::clone(&self.0);
        async move {
            check::writable(open.access)?;
            let inode = open.inode;
            let held = Rc::clone(&open);
            let allocate = move |disk: &mut super::disk::Disk| (held, disk.allocate(inode, position, len));
            open.watch(open.backend.disk_op(Target::File(inode), META_NANOS, 0, allocate).await.1)
        }
    }

    fn truncate(&self, len: u64) -> impl Future<Output = io::Result<()>> + 'static {
        let open = Rc::clone(&self.0);
        async move {
            check::writable(open.access)?;
            let inode = open.inode;
            let held = Rc::clone(&open);
            let truncate = move |disk: &mut super::disk::Disk| (held, disk.truncate(inode, len));
            open.backend.disk_op(Target::File(inode), META_NANOS, 0, truncate).await;
            Ok(())
        }
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.0.backend.disk().size(self.0.inode))
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        Ok(matches!(self.0.backend.disk().tree().find(path), Ok(Node::File(inode)) if inode == self.0.inode))
    }
}
