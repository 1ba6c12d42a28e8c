//! Fallbacks for filesystems without direct I/O or fallocate, which preserve the guarantees of the I/O
//! traits. Each missing feature is logged once per filesystem. These calls block, so they never run on a
//! core's own thread.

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
/// Filesystems that make a write with `RWF_DSYNC` durable. Others, such as 9p, may accept the flag and ignore
/// it.
const HONOR_DSYNC: [&str; 5] = ["ext2", "ext3", "ext4", "xfs", "btrfs"];
/// The size of one write of zeros.
const ZEROS_BYTES: usize = 1 << 20;

/// A feature that a filesystem may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MissingFeature {
    DirectIo,
    Fallocate,
}

/// Opens a file for direct I/O, falling back to the page cache. Durable writes are durable either way.
pub(crate) fn open_direct(path: &Path, access: Access) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(access.write).mode(MODE).custom_flags(libc::O_DIRECT);
    options.create(access.create && !access.create_new).create_new(access.create_new);
    match options.open(path) {
        Err(e) if e.raw_os_error() == Some(libc::EINVAL) => {}
        opened => return opened,
    }
    // The kernel creates a new file before it rejects `O_DIRECT`.
    options.create(access.create || access.create_new).create_new(false).custom_flags(0);
    let file = options.open(path)?;
    warn_once(file.as_raw_fd(), MissingFeature::DirectIo);
    Ok(file)
}

/// Whether a write with `RWF_DSYNC` is known to be durable for this file. Otherwise it needs fdatasync. The
/// caller keeps `fd` open.
pub(crate) fn honors_dsync(fd: RawFd) -> bool {
    Mount::of(fd).is_some_and(|mount| HONOR_DSYNC.contains(&mount.filesystem.as_str()))
}

/// Preallocates space and extends the file; new bytes read as zeros. The caller keeps `fd` open, and must not
/// write past the end of the file in the meantime.
pub(crate) fn allocate(fd: RawFd, position: u64, len: u64) -> io::Result<()> {
    match blocking::allocate(fd, position, len) {
        Err(e) if is_unsupported(&e) => {}
        allocated => return allocated,
    }
    warn_once(fd, MissingFeature::Fallocate);
    let size = blocking::size(fd)?;
    let end = position.saturating_add(len);
    if end <= size {
        return Ok(());
    }
    // Preserve existing data by writing only the blocks after it. The size is set even if there are none.
    let begin = size.max(position - position % BLOCK_BYTES as u64);
    let written = write_zeros(fd, begin.next_multiple_of(BLOCK_BYTES as u64), end);
    let grown = written.and_then(|()| blocking::truncate(fd, end));
    if grown.is_err() {
        // Release a partial allocation, which would waste space on a full disk.
        let _ = blocking::truncate(fd, size);
    }
    grown
}

/// Writes whole blocks of zeros up to at least `end`.
fn write_zeros(fd: RawFd, mut at: u64, end: u64) -> io::Result<()> {
    // Direct I/O needs block-aligned memory.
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

/// Logs a missing feature once per filesystem. The caller keeps `fd` open.
pub(crate) fn warn_once(fd: RawFd, missing: MissingFeature) {
    static WARNED: Mutex<BTreeSet<(String, MissingFeature)>> = Mutex::new(BTreeSet::new());
    let mount = Mount::of(fd).unwrap_or_default();
    let is_new = WARNED.lock().is_ok_and(|mut warned| warned.insert((mount.id, missing)));
    if !is_new {
        return;
    }
    let filesystem = mount.filesystem;
    let directory = mount.directory;
    match missing {
        MissingFeature::DirectIo => tracing::warn!(
            filesystem,
            directory,
            "the filesystem does not support direct I/O; using the page cache, which is equally safe \
             but slower; ext4 and xfs support it"
        ),
        MissingFeature::Fallocate => tracing::warn!(
            filesystem,
            directory,
            "the filesystem does not support fallocate; writing zeros instead, which is slower; ext4 \
             and xfs support it"
        ),
    }
}

/// The mount that contains a file.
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

    /// Parses a line of `mountinfo`: the id is the first field, the mount point the fifth, and the type
    /// follows a lone dash.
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
    fn a_mountinfo_line_yields_directory_and_type() {
        let line = "36 35 98:0 /mnt1 /mnt\\0402 rw,noatime master:1 - ext3 /dev/root rw,errors=continue";
        let mount = Mount { id: "36".into(), filesystem: "ext3".into(), directory: "/mnt\\0402".into() };
        assert_eq!(Mount::parse(line), Some(mount));
        assert_eq!(Mount::parse("nothing of the kind"), None);
    }

    #[test]
    fn the_filesystem_of_a_file_is_detected() {
        let file = File::open("/proc/self/status").unwrap();
        assert_eq!(Mount::of(file.as_raw_fd()).unwrap().filesystem, "proc");
        assert!(!honors_dsync(file.as_raw_fd()), "procfs is not on the list");
    }
}
