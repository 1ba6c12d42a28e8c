//! What some filesystems lack, direct I/O or the reservation of space, and what keeps the seam's promises there instead.
//! Each filesystem's lack is told once. Blocking, so never on a core's own thread.

use super::blocking::{self, is_unsupported};
use crate::traits::Access;
use flumen_model::node::limits::BLOCK_BYTES;
use std::collections::BTreeSet;
use std::fs::{File, OpenOptions, read_to_string};
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Mutex;

const MODE: u32 = 0o640;
/// Filesystems that make a write with `RWF_DSYNC` durable. Others may take the flag and forget it: 9p does.
const HONOR_DSYNC: [&str; 5] = ["ext2", "ext3", "ext4", "xfs", "btrfs"];
/// Zeros that one call writes.
const ZEROS_BYTES: usize = 1 << 20;

/// What a filesystem may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MissingFeature {
    DirectIo,
    Fallocate,
}

/// Opens a file for direct I/O, or through the page cache where there is none: durable writes are durable there too.
pub(crate) fn open_direct(path: &Path, access: Access) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(access.write).mode(MODE).custom_flags(libc::O_DIRECT);
    options.create(access.create && !access.create_new).create_new(access.create_new);
    match options.open(path) {
        Err(e) if e.raw_os_error() == Some(libc::EINVAL) => {}
        opened => return opened,
    }
    // The kernel refuses a new file only after it has made it.
    options.create(access.create || access.create_new).create_new(false).custom_flags(0);
    let file = options.open(path)?;
    warn_once(file.as_raw_fd(), MissingFeature::DirectIo);
    Ok(file)
}

/// Whether a write with `RWF_DSYNC` is sure to be durable in this file; else only a flush is. The caller keeps `fd` open.
pub(crate) fn honors_dsync(fd: RawFd) -> bool {
    Mount::of(fd).is_some_and(|mount| HONOR_DSYNC.contains(&mount.filesystem.as_str()))
}

/// Reserves space, growing the size; what is new reads as zeros. The caller keeps `fd` open until the end, and nobody
/// writes behind the end of the file meanwhile.
pub(crate) fn allocate(fd: RawFd, position: u64, len: u64) -> io::Result<()> {
    match blocking::allocate(fd, position, len) {
        Err(e) if is_unsupported(&e) => {}
        allocated => return allocated,
    }
    warn_once(fd, MissingFeature::Fallocate);
    let (size, end) = (blocking::size(fd)?, position.saturating_add(len));
    if end <= size {
        return Ok(());
    }
    // What is there stays: only blocks behind it are written. The size is set even when there are none.
    let begin = size.max(position - position % BLOCK_BYTES as u64);
    let written = write_zeros(fd, begin.next_multiple_of(BLOCK_BYTES as u64), end);
    let grown = written.and_then(|()| blocking::truncate(fd, end));
    if grown.is_err() {
        // On a full disk a part of it would be in the way.
        let _ = blocking::truncate(fd, size);
    }
    grown
}

/// Fills whole blocks up to `end` or a little further.
fn write_zeros(fd: RawFd, mut at: u64, end: u64) -> io::Result<()> {
    // Direct I/O wants memory at a block's boundary.
    let memory = vec![0_u8; ZEROS_BYTES + BLOCK_BYTES];
    let zeros = &memory[memory.as_ptr().align_offset(BLOCK_BYTES)..][..ZEROS_BYTES];
    while at < end {
        let len = (end - at).next_multiple_of(BLOCK_BYTES as u64).min(ZEROS_BYTES as u64);
        match blocking::write(fd, &zeros[..len as usize], at, 0) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => at += written as u64,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

/// Says once for each filesystem what it lacks. The caller keeps `fd` open.
pub(crate) fn warn_once(fd: RawFd, missing: MissingFeature) {
    static WARNED: Mutex<BTreeSet<(String, MissingFeature)>> = Mutex::new(BTreeSet::new());
    let mount = Mount::of(fd).unwrap_or_default();
    let is_new = WARNED.lock().is_ok_and(|mut warned| warned.insert((mount.id, missing)));
    if !is_new {
        return;
    }
    let (filesystem, directory) = (mount.filesystem, mount.directory);
    match missing {
        MissingFeature::DirectIo => tracing::warn!(
            filesystem,
            directory,
            "this filesystem has no direct I/O: files go through the page cache, which is as safe and slower; ext4 and \
             xfs have it"
        ),
        MissingFeature::Fallocate => tracing::warn!(
            filesystem,
            directory,
            "this filesystem cannot reserve space: zeros are written instead, which takes longer; ext4 and xfs can"
        ),
    }
}

/// Where a file is mounted.
#[derive(Debug, Default, PartialEq, Eq)]
struct Mount {
    id: String,
    filesystem: String,
    directory: String,
}

impl Mount {
    fn of(fd: RawFd) -> Option<Mount> {
        let info = read_to_string(format!("/proc/self/fdinfo/{fd}")).ok()?;
        let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim();
        let table = read_to_string("/proc/self/mountinfo").ok()?;
        table.lines().find_map(|line| Mount::parse(line).filter(|mount| mount.id == id))
    }

    /// A line of `mountinfo`: the number first, the directory fifth, the type behind a lone dash.
    fn parse(line: &str) -> Option<Mount> {
        let (place, device) = line.split_once(" - ")?;
        let mut place = place.split(' ');
        Some(Mount {
            id: place.next()?.to_owned(),
            directory: place.nth(3)?.to_owned(),
            filesystem: device.split(' ').next()?.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_the_mount_table_tells_directory_and_type() {
        let line = "36 35 98:0 /mnt1 /mnt\\0402 rw,noatime master:1 - ext3 /dev/root rw,errors=continue";
        let mount = Mount { id: "36".into(), filesystem: "ext3".into(), directory: "/mnt\\0402".into() };
        assert_eq!(Mount::parse(line), Some(mount));
        assert_eq!(Mount::parse("nothing of the kind"), None);
    }

    #[test]
    fn a_file_knows_its_filesystem() {
        let file = File::open("/proc/self/status").unwrap();
        assert_eq!(Mount::of(file.as_raw_fd()).unwrap().filesystem, "proc");
        assert!(!honors_dsync(file.as_raw_fd()), "nobody has tried it there");
    }
}
