//! A disk for one node that can be filled: a filesystem in a file, mounted where nobody but this program and its nodes sees
//! it. With the last of them the mount is gone, however they end. Needs root and mkfs.ext4.

use crate::error::failed;
use crate::sys;
use flumen_model::error::{Code, Error, Result};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// More than a day's run writes. The file has holes: what nobody writes takes no room.
const DISK_BYTES: u64 = 16 << 30;
/// The ballast is made in pieces of at most this.
const PIECE_BYTES: u64 = 1 << 30;
const BLOCK_BYTES: u64 = 4096;

/// See the head of this file. Only what is started after it, by the thread that made it, sees it.
pub(super) struct SmallDisk {
    at: PathBuf,
    /// The node that lives there.
    pub(super) node: usize,
}

impl SmallDisk {
    /// Makes a node's disk, mounted where the node keeps its data.
    pub(super) fn mount(at: &Path, node: usize) -> Result<SmallDisk> {
        let image = at.with_extension("ext4");
        let made = File::create_new(&image).and_then(|file| file.set_len(DISK_BYTES));
        made.and_then(|()| fs::create_dir(at)).map_err(|error| failed("no file for a small disk", error))?;
        sys::unshare_mounts().map_err(|error| failed("mounting a small disk takes root", error))?;
        // What is mounted here shall not show elsewhere.
        run("mount", &["--make-rprivate".as_ref(), "/".as_ref()])?;
        run("mkfs.ext4", &["-q".as_ref(), "-m0".as_ref(), "-Tlargefile".as_ref(), image.as_ref()])?;
        run("mount", &["-o".as_ref(), "loop".as_ref(), image.as_ref(), at.as_ref()])?;
        Ok(SmallDisk { at: at.to_owned(), node })
    }

    fn ballast(&self) -> PathBuf {
        self.at.join(".ballast")
    }

    /// Takes every block that is left.
    pub(super) fn fill(&self) -> Result<()> {
        let at = |error| failed("the small disk cannot be filled", error);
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

    /// Gives the room back.
    pub(super) fn free(&self) -> Result<()> {
        fs::remove_file(self.ballast()).map_err(|error| failed("the small disk cannot be emptied", error))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // What cannot be taken down now goes with this program.
        let _ = run("umount", &[self.at.as_ref()]);
    }
}

fn run(program: &str, words: &[&OsStr]) -> Result<()> {
    let output = Command::new(program).args(words).stdin(Stdio::null()).output();
    let output = output.map_err(|error| failed(format!("{program} cannot be started"), error))?;
    match output.status.success() {
        true => Ok(()),
        false => {
            let said = String::from_utf8_lossy(&output.stderr);
            Err(Error::new(Code::Unsupported, format!("{program} failed: {}", said.trim())))
        }
    }
}
