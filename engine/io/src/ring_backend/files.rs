//! What the ring does with files and their names. Every operation holds the descriptor, the memory and the text that it
//! names.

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

/// The directory that relative paths begin at.
const CWD: Fd = Fd(libc::AT_FDCWD);
/// `IOPRIO_CLASS_IDLE`, which needs no right.
const IDLE_CLASS: u16 = 3 << 13;

fn kind(is_urgent: bool) -> Kind {
    if is_urgent { Kind::Urgent } else { Kind::Plain }
}

fn name(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

impl Ring {
    /// Writes what is left of the buffer, or a part of it.
    pub(crate) fn write(
        self: &Rc<Self>,
        mut transfer: Transfer,
        flags: i32,
        is_urgent: bool,
    ) -> Operation<Transfer> {
        let (fd, position) = (Fd(transfer.file.as_raw_fd()), transfer.at());
        let next = transfer.next();
        let entry = opcode::Write::new(fd, next.as_ptr(), next.len() as u32).offset(position).rw_flags(flags);
        // SAFETY: the transfer owns file and buffer. The buffer's memory stays where it is, and is nobody else's while
        // the operation has it.
        unsafe { self.begin(entry.build(), transfer, kind(is_urgent)) }
    }

    /// Reads into what is left of the buffer, or a part of it.
    pub(crate) fn read(self: &Rc<Self>, mut transfer: Transfer, is_idle: bool) -> Operation<Transfer> {
        let (fd, position) = (Fd(transfer.file.as_raw_fd()), transfer.at());
        let next = transfer.next();
        let entry = opcode::Read::new(fd, next.as_mut_ptr(), next.len() as u32).offset(position);
        let entry = entry.ioprio(if is_idle { IDLE_CLASS } else { 0 });
        // SAFETY: as in `write`.
        unsafe { self.begin(entry.build(), transfer, Kind::Plain) }
    }

    /// Makes the data of a file durable.
    pub(crate) fn sync_data(self: &Rc<Self>, file: Arc<File>, is_urgent: bool) -> Operation<Arc<File>> {
        let entry = opcode::Fsync::new(Fd(file.as_raw_fd())).flags(FsyncFlags::DATASYNC).build();
        // SAFETY: points to nothing, and the descriptor goes along.
        unsafe { self.begin(entry, file, kind(is_urgent)) }
    }

    /// Makes a file or a directory durable.
    pub(crate) fn sync_all(self: &Rc<Self>, file: File) -> Operation<File> {
        let entry = opcode::Fsync::new(Fd(file.as_raw_fd())).build();
        // SAFETY: points to nothing, and the descriptor goes along.
        unsafe { self.begin(entry, file, Kind::Plain) }
    }

    /// Reserves space.
    pub(crate) fn allocate(
        self: &Rc<Self>,
        file: Arc<File>,
        position: u64,
        len: u64,
    ) -> Operation<Arc<File>> {
        let entry = opcode::Fallocate::new(Fd(file.as_raw_fd()), len).offset(position).build();
        // SAFETY: points to nothing, and the descriptor goes along.
        unsafe { self.begin(entry, file, Kind::Plain) }
    }

    /// Renames.
    pub(crate) fn rename(
        self: &Rc<Self>,
        from: &Path,
        to: &Path,
    ) -> io::Result<Operation<(CString, CString)>> {
        let names = (name(from)?, name(to)?);
        let entry = opcode::RenameAt::new(CWD, names.0.as_ptr(), CWD, names.1.as_ptr()).build();
        // SAFETY: the names go along, and their text stays where it is.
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
