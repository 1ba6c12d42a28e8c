//! System calls that only exist in blocking form. They must never run on a core's own thread.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::traits::{PathKind, Space};

fn check(result: libc::c_int) -> io::Result<()> {
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

pub(crate) fn sync_dir(path: &Path) -> io::Result<()> {
    std::fs::File::open(path)?.sync_all()
}

pub(crate) fn list_dir(path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut entries =
        std::fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    entries.sort();
    Ok(entries)
}

pub(crate) fn path_kind(path: &Path) -> io::Result<PathKind> {
    let meta = std::fs::metadata(path)?;
    Ok(if meta.is_dir() { PathKind::Directory } else { PathKind::File(meta.len()) })
}

pub(crate) fn space(path: &Path) -> io::Result<Space> {
    let name = CString::new(path.as_os_str().as_bytes())?;
    // SAFETY: all zeros is a valid `statvfs`.
    let mut stat: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: the name is NUL-terminated and `stat` is valid for writes; both outlive the call.
    check(unsafe { libc::statvfs(name.as_ptr(), &mut stat) })?;
    Ok(Space { free: stat.f_bavail * stat.f_frsize, total: stat.f_blocks * stat.f_frsize })
}

/// Opens or creates the file and locks it. Closing the descriptor releases the lock.
pub(crate) fn lock(path: &Path) -> io::Result<OwnedFd> {
    let file = std::fs::OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path);
    match file {
        // The lock cannot be taken, but check whether another process holds it: the files may be writable
        // through another mount.
        Err(e) if e.kind() == io::ErrorKind::ReadOnlyFilesystem => {
            std::fs::File::open(path).map_or(Ok(()), |there| flock(&there))?;
            Err(e)
        }
        file => {
            let file = file?;
            flock(&file)?;
            Ok(file.into())
        }
    }
}

fn flock(file: &std::fs::File) -> io::Result<()> {
    // SAFETY: takes no pointers, and the descriptor is open: `file` owns it.
    check(unsafe { libc::flock(file.as_raw_fd(), libc::LOCK_EX | libc::LOCK_NB) })
}

/// Whether the kernel or filesystem does not support the operation, which then had no effect.
pub(crate) fn is_unsupported(e: &io::Error) -> bool {
    matches!(e.raw_os_error(), Some(libc::EOPNOTSUPP | libc::ENOSYS))
}

/// Issues one write with these `RWF_` flags. The caller keeps `fd` open.
pub(crate) fn write(fd: RawFd, bytes: &[u8], position: u64, flags: libc::c_int) -> io::Result<usize> {
    let vector = libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
    // SAFETY: the kernel only reads the bytes, which outlive the calls, as does the vector. An invalid
    // descriptor is an error, not undefined behaviour.
    let written = unsafe {
        match flags {
            // Without flags, use the older call, which is supported everywhere.
            0 => libc::pwrite(fd, vector.iov_base, vector.iov_len, position as i64),
            flags => libc::pwritev2(fd, &raw const vector, 1, position as i64, flags),
        }
    };
    usize::try_from(written).map_err(|_| io::Error::last_os_error())
}

/// Calls `fallocate`. The caller keeps `fd` open.
pub(crate) fn allocate(fd: RawFd, position: u64, len: u64) -> io::Result<()> {
    let too_large = |_| io::Error::new(io::ErrorKind::InvalidInput, "the file size is out of range");
    let position = position.try_into().map_err(too_large)?;
    let len = len.try_into().map_err(too_large)?;
    // SAFETY: takes no pointers; an invalid descriptor is an error, not undefined behaviour.
    check(unsafe { libc::fallocate(fd, 0, position, len) })
}

/// Evicts the file's clean pages from the page cache. The caller keeps `fd` open.
pub(crate) fn drop_cache(fd: RawFd) -> io::Result<()> {
    // SAFETY: takes no pointers; an invalid descriptor is an error, not undefined behaviour.
    match unsafe { libc::posix_fadvise(fd, 0, 0, libc::POSIX_FADV_DONTNEED) } {
        0 => Ok(()),
        errno => Err(io::Error::from_raw_os_error(errno)),
    }
}

/// Sets the file size. The caller keeps `fd` open.
pub(crate) fn truncate(fd: RawFd, len: u64) -> io::Result<()> {
    let len = len
        .try_into()
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "the file size is out of range"))?;
    // SAFETY: takes no pointers; an invalid descriptor is an error, not undefined behaviour.
    check(unsafe { libc::ftruncate(fd, len) })
}

/// The size of an open file. Never blocks for long.
pub(crate) fn size(fd: RawFd) -> io::Result<u64> {
    Ok(stat(fd)?.st_size as u64)
}

/// Whether a path names an open file. Never blocks for long.
pub(crate) fn is_at(fd: RawFd, path: &Path) -> io::Result<bool> {
    match std::fs::metadata(path) {
        Ok(named) => stat(fd).map(|own| (own.st_dev, own.st_ino) == (named.dev(), named.ino())),
        Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(false),
        Err(e) => Err(e),
    }
}

fn stat(fd: RawFd) -> io::Result<libc::stat> {
    // SAFETY: all zeros is a valid `stat`.
    let mut stat: libc::stat = unsafe { std::mem::zeroed() };
    // SAFETY: `stat` is valid for writes; an invalid descriptor is an error, not undefined behaviour.
    check(unsafe { libc::fstat(fd, &mut stat) })?;
    Ok(stat)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    /// Whether the first page of a file is in the page cache.
    fn is_cached(fd: RawFd) -> bool {
        let mut state = 0_u8;
        // SAFETY: maps one byte of an open file, queries that one page into one byte, and unmaps it without
        // reading it.
        unsafe {
            let page = libc::mmap(std::ptr::null_mut(), 1, libc::PROT_READ, libc::MAP_SHARED, fd, 0);
            assert_eq!(libc::mincore(page, 1, &raw mut state), 0);
            libc::munmap(page, 1);
        }
        state & 1 == 1
    }

    #[test]
    fn clean_pages_leave_the_page_cache() {
        // Next to the test binary, since /tmp may be a tmpfs, whose pages cannot be evicted.
        let mut file = tempfile::tempfile_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        file.write_all(&[7; 4096]).and_then(|()| file.sync_data()).unwrap();
        assert!(is_cached(file.as_raw_fd()));
        drop_cache(file.as_raw_fd()).unwrap();
        assert!(!is_cached(file.as_raw_fd()));
    }
}
