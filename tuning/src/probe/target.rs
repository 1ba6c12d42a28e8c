//! The probe's test file, an anonymous file in the data directory. Every block is written once beforehand,
//! because a first write also costs a filesystem journal commit and a node only overwrites.

use super::buffer::Buffer;
use rustix::fs::OFlags;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

/// The write size while filling the file.
const FILL_BYTES: usize = 1024 * 1024;

/// A fully written file, with a descriptor for each kind of write.
pub(super) struct Target {
    /// Opened with O_DSYNC.
    pub(super) dsync: File,
    /// For reads, and for writes followed by fdatasync.
    pub(super) plain: File,
    /// The file size.
    pub(super) bytes: u64,
}

impl Target {
    /// Creates the file in `directory` and writes every block. `bytes` is a multiple of 1 MiB. The file
    /// disappears when the process ends, even after a crash.
    pub(super) fn create(directory: &Path, bytes: u64) -> io::Result<Target> {
        let plain = anonymous_file(directory)?;
        let again = format!("/proc/self/fd/{}", plain.as_raw_fd());
        let dsync = direct(OFlags::DSYNC).open(again)?;
        let target = Target { dsync, plain, bytes };
        target.fill()?;
        Ok(target)
    }

    fn fill(&self) -> io::Result<()> {
        for position in (0..self.bytes).step_by(FILL_BYTES) {
            let noise = Buffer::noise(FILL_BYTES, position ^ 0x9e37_79b9_7f4a_7c15);
            self.plain.write_all_at(noise.as_slice(), position)?;
        }
        self.plain.sync_all()
    }
}

fn direct(more: OFlags) -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true).custom_flags((OFlags::DIRECT | more).bits().cast_signed());
    options
}

/// Creates a file with O_TMPFILE or, where that is unsupported, unlinks it right after creation.
fn anonymous_file(directory: &Path) -> io::Result<File> {
    if let Ok(file) = direct(OFlags::TMPFILE).open(directory) {
        return Ok(file);
    }
    let path = directory.join(format!(".flumen-probe-{}", std::process::id()));
    let file = direct(OFlags::CREATE | OFlags::EXCL).open(&path)?;
    fs::remove_file(&path)?;
    Ok(file)
}
