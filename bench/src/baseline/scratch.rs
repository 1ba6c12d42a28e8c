//! Scratch files for the baselines, in a per-run directory that is removed afterwards. Files are written in
//! full beforehand, because writing to a new or merely preallocated block costs up to twice as much. This
//! module touches only files that it created.

use super::aligned::Aligned;
use crate::error::failed;
use flumen_model::error::Result;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::thread;

/// The write size when a file is prefilled.
const STEP_BYTES: usize = 1 << 20;

/// A directory that is removed recursively on drop.
pub struct ScratchDir(PathBuf);

impl ScratchDir {
    /// A new directory inside `parent`, which is created when missing.
    pub fn create(parent: &Path) -> Result<ScratchDir> {
        let path = ScratchDir::path_in(parent);
        let at = |e| failed(format!("failed to create {} (choose another --dir)", path.display()), e);
        fs::create_dir_all(parent).map_err(at)?;
        fs::create_dir(&path).map_err(at)?;
        Ok(ScratchDir(path))
    }

    /// Removes the directory inside `parent` on SIGINT or SIGTERM, and then exits by that signal. Only for
    /// processes without their own signal handlers.
    pub fn go_with_signals(parent: &Path) -> Result<()> {
        let path = ScratchDir::path_in(parent);
        let at = |e| failed("failed to install signal handlers", e);
        let mut signals = Signals::new([SIGINT, SIGTERM]).map_err(at)?;
        let watch = move || {
            if let Some(signal) = signals.forever().next() {
                // Other threads may still be creating files, so retry.
                (0..100).find(|_| fs::remove_dir_all(&path).is_ok() || !path.exists());
                let _ = signal_hook::low_level::emulate_default_handler(signal);
            }
        };
        thread::Builder::new().name("signals".into()).spawn(watch).map(drop).map_err(at)
    }

    fn path_in(parent: &Path) -> PathBuf {
        parent.join(format!("flumen-bench-{}", std::process::id()))
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Keeps the directory for inspection and returns its path.
    pub fn keep(self) -> PathBuf {
        let path = self.0.clone();
        std::mem::forget(self);
        path
    }

    /// Writes a file of `bytes` from end to end and makes it durable. Returns its path.
    pub fn written(&self, name: &str, bytes: u64) -> Result<PathBuf> {
        let path = self.0.join(name);
        let at = |e| failed(format!("failed to write {bytes} bytes to {}", path.display()), e);
        let file = direct(&path, true, 0).map_err(at)?;
        let step = Aligned::noise(STEP_BYTES);
        assert!(bytes.is_multiple_of(STEP_BYTES as u64), "scratch files are whole steps");
        for position in (0..bytes).step_by(STEP_BYTES) {
            file.write_all_at(step.bytes(), position).map_err(at)?;
        }
        file.sync_all().map_err(at)?;
        Ok(path)
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        // A failed removal must not discard the results.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Opens a written file for durable direct writes.
pub fn open_durable(path: &Path) -> Result<File> {
    direct(path, false, libc::O_DSYNC).map_err(|e| failed(format!("failed to open {}", path.display()), e))
}

/// Creates a file for direct writes, with `O_DSYNC` if `is_durable`.
pub fn create_direct(path: &Path, is_durable: bool) -> std::io::Result<File> {
    direct(path, true, if is_durable { libc::O_DSYNC } else { 0 })
}

/// Opens a written file for direct reads.
pub fn open_read(path: &Path) -> Result<File> {
    direct(path, false, 0).map_err(|e| failed(format!("failed to open {}", path.display()), e))
}

fn direct(path: &Path, create: bool, flags: i32) -> std::io::Result<File> {
    OpenOptions::new()
        .read(true)
        .write(true)
        .create_new(create)
        .custom_flags(libc::O_DIRECT | flags)
        .open(path)
}

/// A write position that wraps around in a file, like a journal's.
#[derive(Clone, Copy, Debug)]
pub struct Ring {
    next: u64,
    bytes: u64,
}

impl Ring {
    /// For a file of `bytes`.
    pub fn new(bytes: u64) -> Ring {
        Ring { next: 0, bytes }
    }

    /// Returns the position of the next `len` bytes, wrapping around instead of passing the end.
    pub fn take(&mut self, len: u64) -> u64 {
        assert!(len <= self.bytes, "a write fits the file");
        let position = if self.next + len > self.bytes { 0 } else { self.next };
        self.next = position + len;
        position
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ring_never_writes_over_the_end() {
        let mut ring = Ring::new(10);
        assert_eq!([ring.take(4), ring.take(4), ring.take(4), ring.take(6)], [0, 4, 0, 4]);
    }

    #[test]
    fn a_scratch_directory_is_removed_with_its_contents() {
        let parent = tempfile::tempdir_in(".").unwrap();
        let scratch = ScratchDir::create(parent.path()).unwrap();
        let file = scratch.written("a", 1 << 20).unwrap();
        assert_eq!(fs::metadata(&file).unwrap().len(), 1 << 20);
        assert!(scratch.written("a", 1 << 20).is_err(), "an existing file is never overwritten");
        drop(scratch);
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);
    }
}
