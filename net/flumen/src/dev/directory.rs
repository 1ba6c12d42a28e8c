//! The directory for the data of `flumen dev`, which is deleted however the process ends.

use flumen_model::{Code, Error, Result};
use std::fs::DirBuilder;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Its input ends when this process exits, also after `kill -9`.
const CLEANER_SCRIPT: &str = r#"trap '' HUP INT TERM; read -r _; rm -rf -- "$1""#;

pub(super) struct TemporaryDirectory {
    path: PathBuf,
    /// `None` on a system without a shell.
    cleaner: Option<Child>,
}

impl TemporaryDirectory {
    pub(super) fn create() -> Result<TemporaryDirectory> {
        let created = match std::env::var_os("TMPDIR").filter(|parent| !parent.is_empty()) {
            Some(parent) => create_in(Path::new(&parent)),
            // /tmp is often a tmpfs, which has no direct I/O before Linux 6.6.
            None => create_in(Path::new("/var/tmp")).or_else(|_| create_in(Path::new("/tmp"))),
        };
        let path = created.map_err(|error| {
            let message =
                format!("failed to create a temporary directory: {error}; set TMPDIR to a writable one");
            Error::new(Code::InvalidSetting, message)
        })?;
        let cleaner = Command::new("sh")
            .args(["-c", CLEANER_SCRIPT, "flumen-cleaner"])
            .arg(&path)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn();
        Ok(TemporaryDirectory { path, cleaner: cleaner.ok() })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

fn create_in(parent: &Path) -> io::Result<PathBuf> {
    let name = format!("flumen-dev-{:08x}", RandomState::new().hash_one(()) as u32);
    let path = std::path::absolute(parent)?.join(name);
    DirBuilder::new().mode(0o700).create(&path)?;
    Ok(path)
}

impl Drop for TemporaryDirectory {
    fn drop(&mut self) {
        // After a failure, the cleaner tries again.
        let _ = std::fs::remove_dir_all(&self.path);
        if let Some(cleaner) = &mut self.cleaner {
            // This closes its input first.
            let _ = cleaner.wait();
        }
    }
}
