//! A disk for one node that can be filled: a loop-mounted ext4 image in a private mount namespace. The mount
//! disappears with the last process that uses it, however that exits. Needs root and mkfs.ext4.

use crate::error::failed;
use crate::sys;
use flumen_model::error::{Code, Error, Result};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// More than a day-long run writes. The image is sparse, so unwritten blocks take no space.
const DISK_BYTES: u64 = 16 << 30;
/// The ballast file is allocated in pieces of at most this size.
const PIECE_BYTES: u64 = 1 << 30;
const BLOCK_BYTES: u64 = 4096;

/// A mounted disk image. It is visible only to the thread that mounted it, and to what that thread starts
/// afterwards.
pub(super) struct SmallDisk {
    at: PathBuf,
    /// The node that uses the disk.
    pub(super) node: usize,
}

impl SmallDisk {
    /// Creates the disk and mounts it at the node's data directory.
    pub(super) fn mount(at: &Path, node: usize) -> Result<SmallDisk> {
        let image = at.with_extension("ext4");
        let made = File::create_new(&image).and_then(|file| file.set_len(DISK_BYTES));
        made.and_then(|()| fs::create_dir(at))
            .map_err(|error| failed("failed to create the disk image", error))?;
        sys::unshare_mounts()
            .map_err(|error| failed("failed to create a mount namespace, which needs root", error))?;
        // Keep these mounts from propagating to other namespaces.
        run("mount", &["--make-rprivate".as_ref(), "/".as_ref()])?;
        run("mkfs.ext4", &["-q".as_ref(), "-m0".as_ref(), "-Tlargefile".as_ref(), image.as_ref()])?;
        run("mount", &["-o".as_ref(), "loop".as_ref(), image.as_ref(), at.as_ref()])?;
        Ok(SmallDisk { at: at.to_owned(), node })
    }

    fn ballast(&self) -> PathBuf {
        self.at.join(".ballast")
    }

    /// Allocates all remaining blocks.
    pub(super) fn fill(&self) -> Result<()> {
        let at = |error| failed("failed to fill the small disk", error);
        let file = File::create(self.ballast()).map_err(at)?;
        let (mut end, mut piece) = (0, PIECE_BYTES);
        while piece >= BLOCK_BYTES {
            match sys::allocate(&file, end, piece) {
                Ok(()) => end += piece,
                Err(error) if error.kind() == std::io::ErrorKind::StorageFull => piece /= 2,
                Err(error) => return Err(at(error)),
            }
        }
        Ok(())
    }

    /// Frees the space again.
    pub(super) fn free(&self) -> Result<()> {
        fs::remove_file(self.ballast()).map_err(|error| failed("failed to free the small disk", error))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // If this fails, the mount disappears when the process exits.
        let _ = run("umount", &[self.at.as_ref()]);
    }
}

fn run(program: &str, args: &[&OsStr]) -> Result<()> {
    let output = Command::new(program).args(args).stdin(Stdio::null()).output();
    let output = output.map_err(|error| failed(format!("failed to start {program}"), error))?;
    match output.status.success() {
        true => Ok(()),
        false => {
            let said = String::from_utf8_lossy(&output.stderr);
            Err(Error::new(Code::Unsupported, format!("{program} failed: {}", said.trim())))
        }
    }
}
