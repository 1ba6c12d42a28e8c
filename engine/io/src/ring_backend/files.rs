//! File and directory operations on io_uring. Each operation owns the descriptor, buffer and paths that it
//! uses.

use super::ring::{Operation, Ring};
use super::slots::Kind;
use crate::executor::Transfer;
use io_uring::opcode;
use io_uring::types::{Fd, FsyncFlags};
use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

/// The base directory of relative paths.
const CWD: Fd = Fd(libc::AT_FDCWD);
/// `IOPRIO_CLASS_IDLE`, which needs no privilege.
const IDLE_CLASS: u16 = 3 << 13;

fn kind(is_urgent: bool) -> Kind {
    if is_urgent { Kind::Urgent } else { Kind::Plain }
}

fn name(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

impl Ring {
    /// Writes some or all of the remaining buffer.
    pub(crate) fn write(
        self: &Rc<Self>,
        mut transfer: Transfer,
        flags: i32,
        is_urgent: bool,
    ) -> Operation<Transfer> {
        let fd = Fd(transfer.file.as_raw_fd());
        let position = transfer.at();
        let next = transfer.next();
        let entry = opcode::Write::new(fd, next.as_ptr(), next.len() as u32).offset(position).rw_flags(flags);
        // SAFETY: the transfer owns the file and the buffer. The buffer's memory does not move, and nothing
        // else accesses it while the operation owns it.
        unsafe { self.begin(entry.build(), transfer, kind(is_urgent)) }
    }

    /// Reads into some or all of the remaining buffer.
    pub(crate) fn read(self: &Rc<Self>, mut transfer: Transfer, is_idle: bool) -> Operation<Transfer> {
        let fd = Fd(transfer.file.as_raw_fd());
        let position = transfer.at();
        let next = transfer.next();
        let entry = opcode::Read::new(fd, next.as_mut_ptr(), next.len() as u32).offset(position);
        let entry = entry.ioprio(if is_idle { IDLE_CLASS } else { 0 });
        // SAFETY: as in `write`.
        unsafe { self.begin(entry.build(), transfer, Kind::Plain) }
    }

    /// Makes the data of a file durable.
    pub(crate) fn sync_data(self: &Rc<Self>, file: Arc<File>, is_urgent: bool) -> Operation<Arc<File>> {
        let entry = opcode::Fsync::new(Fd(file.as_raw_fd())).flags(FsyncFlags::DATASYNC).build();
        // SAFETY: the entry has no pointers, and the operation owns the descriptor.
        unsafe { self.begin(entry, file, kind(is_urgent)) }
    }

    /// Makes a file or a directory durable.
    pub(crate) fn sync_all(self: &Rc<Self>, file: File) -> Operation<File> {
        let entry = opcode::Fsync::new(Fd(file.as_raw_fd())).build();
        // SAFETY: the entry has no pointers, and the operation owns the descriptor.
        unsafe { self.begin(entry, file, Kind::Plain) }
    }

    /// Preallocates space.
    pub(crate) fn allocate(
        self: &Rc<Self>,
        file: Arc<File>,
        position: u64,
        len: u64,
    ) -> Operation<Arc<File>> {
        let entry = opcode::Fallocate::new(Fd(file.as_raw_fd()), len).offset(position).build();
        // SAFETY: the entry has no pointers, and the operation owns the descriptor.
        unsafe { self.begin(entry, file, Kind::Plain) }
    }

    /// Renames a file or directory.
    pub(crate) fn rename(
        self: &Rc<Self>,
        from: &Path,
        to: &Path,
    ) -> io::Result<Operation<(CString, CString)>> {
        let names = (name(from)?, name(to)?);
        let entry = opcode::RenameAt::new(CWD, names.0.as_ptr(), CWD, names.1.as_ptr()).build();
        // SAFETY: the operation owns the paths, whose heap memory does not move.
        Ok(unsafe { self.begin(entry, names, Kind::Plain) })
    }

    /// Removes a file, or with `AT_REMOVEDIR` a directory.
    pub(crate) fn unlink(self: &Rc<Self>, path: &Path, flags: i32) -> io::Result<Operation<CString>> {
        let name = name(path)?;
        let entry = opcode::UnlinkAt::new(CWD, name.as_ptr()).flags(flags).build();
        // SAFETY: as in `rename`.
        Ok(unsafe { self.begin(entry, name, Kind::Plain) })
    }
}
