//! The choice between one operation and two for a durable write.
//!
//! A drive with a volatile cache and no FUA needs a write and then a flush in either case. After an
//! asynchronous write with `RWF_DSYNC`, the kernel issues that flush from a worker on the CPU that took the
//! drive's interrupt. A busy process there delays the worker by a time slice or two, which is ten times the
//! write. So the core issues that flush itself.

use super::filesystem;
use std::fs;
use std::os::fd::RawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// How a write is made durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DsyncMethod {
    /// `ODsync` if the file's drive then needs no flush, and otherwise `WriteFlush`.
    ByDrive,
    /// One operation with `O_DSYNC`, or `RWF_DSYNC`.
    ODsync,
    /// A write followed by `fdatasync`.
    WriteFlush,
}

impl DsyncMethod {
    /// Whether the durable writes of a file are one operation. This blocks. The caller keeps `fd` open.
    pub(crate) fn is_one_operation(self, fd: RawFd) -> bool {
        let is_wanted = match self {
            DsyncMethod::ByDrive => block_device(fd).is_some_and(|device| needs_no_flush(&device)),
            DsyncMethod::ODsync => true,
            DsyncMethod::WriteFlush => false,
        };
        is_wanted && filesystem::honors_dsync(fd)
    }
}

/// The directory in sysfs of the device that holds a file's filesystem.
fn block_device(fd: RawFd) -> Option<PathBuf> {
    let number = fs::metadata(format!("/proc/self/fd/{fd}")).ok()?.dev();
    Some(format!("/sys/dev/block/{}:{}", libc::major(number), libc::minor(number)).into())
}

/// The filesystem goes by the same two attributes. A RAID or a logical volume derives them from its drives,
/// and a partition has the queue of its parent.
fn needs_no_flush(device: &Path) -> bool {
    ["queue", "../queue"].into_iter().any(|queue| {
        let is = |name: &str, value: &str| {
            fs::read_to_string(device.join(queue).join(name)).is_ok_and(|text| text.trim() == value)
        };
        is("fua", "1") || is("write_cache", "write through")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsRawFd;

    #[test]
    fn a_drive_and_its_partitions_need_a_flush_only_with_a_volatile_cache_and_no_fua() {
        for (fua, cache, expected) in
            [("0", "write back", false), ("1", "write back", true), ("0", "write through", true)]
        {
            let sysfs = tempfile::tempdir().unwrap();
            let drive = sysfs.path().join("block/nvme0n1");
            fs::create_dir_all(drive.join("queue")).unwrap();
            fs::create_dir(drive.join("nvme0n1p1")).unwrap();
            fs::write(drive.join("queue/fua"), format!("{fua}\n")).unwrap();
            fs::write(drive.join("queue/write_cache"), format!("{cache}\n")).unwrap();
            let partition = sysfs.path().join("259:1");
            std::os::unix::fs::symlink(drive.join("nvme0n1p1"), &partition).unwrap();
            assert_eq!(
                [&drive, &partition].map(|device| needs_no_flush(device)),
                [expected; 2],
                "{fua} {cache}"
            );
        }
    }

    #[test]
    fn a_filesystem_without_a_drive_gets_its_own_flush() {
        let file = fs::File::open("/proc/self/status").unwrap();
        assert!(!needs_no_flush(&block_device(file.as_raw_fd()).unwrap()));
        assert!(!DsyncMethod::ODsync.is_one_operation(file.as_raw_fd()));
    }
}
