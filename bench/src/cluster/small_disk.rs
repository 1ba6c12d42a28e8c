//! A disk for one node that can be filled, frozen and broken: a loop-mounted ext4 image in a private mount
//! namespace. The mount disappears with the last process that uses it, however that exits. Needs root and
//! mkfs.ext4.

use crate::error::failed;
use crate::sys;
use flumen_model::error::{Code, Error, Result};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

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
        sys::unshare_mounts()
            .map_err(|error| failed("failed to create a mount namespace, which needs root", error))?;
        // Keep these mounts from propagating to other namespaces.
        run("mount", &["--make-rprivate".as_ref(), "/".as_ref()])?;
        mount_new_image(at).map(|()| SmallDisk { at: at.to_owned(), node })
    }

    pub(super) fn path(&self) -> &Path {
        &self.at
    }

    /// Opens the mount point. Without the mount, a fault would hit the machine's own filesystem.
    fn root(&self) -> Result<File> {
        let open = || {
            let root = File::open(&self.at)?;
            match root.metadata()?.dev() == self.at.with_extension("ext4").metadata()?.dev() {
                true => Err(std::io::Error::other("it is not mounted")),
                false => Ok(root),
            }
        };
        open().map_err(|error| failed("failed to open the small disk", error))
    }

    /// Blocks all writes for a time. Another process ends that, even if the benchmark is killed.
    pub(super) fn freeze_for(&self, time: Duration) -> Result<()> {
        let script = format!(r#"fsfreeze -f "$0" && sleep {} && fsfreeze -u "$0""#, time.as_secs_f64());
        self.root().and_then(|_root| run("sh", &["-c".as_ref(), script.as_ref(), self.at.as_ref()]))
    }

    /// Makes all further I/O fail.
    pub(super) fn fail(&self) -> Result<()> {
        sys::shut_down_filesystem(&self.root()?)
            .map_err(|error| failed("failed to break the small disk", error))
    }

    /// Mounts an empty disk in its place.
    pub(super) fn replace(&self) -> Result<()> {
        run("umount", &["--lazy".as_ref(), self.at.as_ref()])?;
        fs::remove_file(self.at.with_extension("ext4"))
            .map_err(|error| failed("failed to delete the disk image", error))?;
        mount_new_image(&self.at)
    }

    fn ballast(&self) -> PathBuf {
        self.at.join(".ballast")
    }

    /// Allocates all remaining blocks.
    pub(super) fn fill(&self) -> Result<()> {
        let at = |error| failed("failed to fill the small disk", error);
        let file = File::create(self.ballast()).map_err(at)?;
        let mut end = 0;
        let mut piece = PIECE_BYTES;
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

fn mount_new_image(at: &Path) -> Result<()> {
    let image = at.with_extension("ext4");
    let made = File::create_new(&image).and_then(|file| file.set_len(DISK_BYTES));
    made.and_then(|()| fs::create_dir_all(at))
        .map_err(|error| failed("failed to create the disk image", error))?;
    run("mkfs.ext4", &["-q".as_ref(), "-m0".as_ref(), "-Tlargefile".as_ref(), image.as_ref()])?;
    run("mount", &["-o".as_ref(), "loop".as_ref(), image.as_ref(), at.as_ref()])
}

fn run(program: &str, args: &[&OsStr]) -> Result<()> {
    let output = Command::new(program).args(args).process_group(0).stdin(Stdio::null()).output();
    let output = output.map_err(|error| failed(format!("failed to start {program}"), error))?;
    match output.status.success() {
        true => Ok(()),
        false => {
            let said = String::from_utf8_lossy(&output.stderr);
            Err(Error::new(Code::Unsupported, format!("{program} failed: {}", said.trim())))
        }
    }
}
