//! The durable record of the values that `apply` replaced. It is not in the data directory, because root
//! writes back what it says, and the node's user must not control that.

use crate::root::Root;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};

const DIRECTORY: &str = "/var/lib/flumen-tune";
pub(super) const FILE: &str = "/var/lib/flumen-tune/undo.json";

/// The changed settings, by path.
pub(super) type Entries = BTreeMap<String, Entry>;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) original: String,
    /// The values that the tuner may have left there: one, unless it was killed.
    pub(super) written: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct Contents {
    boot_id: Option<String>,
    entries: Entries,
}

fn boot_id(root: &Root) -> Option<String> {
    root.text("/proc/sys/kernel/random/boot_id")
}

/// The entries of this boot. A reboot resets all settings.
pub(super) fn read(root: &Root) -> io::Result<Entries> {
    let contents: Contents = match fs::read(root.path(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Entries::new()),
        bytes => serde_json::from_slice(&bytes?)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?,
    };
    Ok(if contents.boot_id == boot_id(root) { contents.entries } else { Entries::new() })
}

/// The log, locked against other tuners.
pub(super) struct UndoLog<'a> {
    pub(super) root: &'a Root,
    pub(super) entries: Entries,
    _lock: File,
}

impl UndoLog<'_> {
    pub(super) fn lock(root: &Root) -> io::Result<UndoLog<'_>> {
        DirBuilder::new().recursive(true).mode(0o755).create(root.path(DIRECTORY))?;
        let lock =
            File::options().create(true).append(true).mode(0o600).open(root.path(DIRECTORY).join("lock"))?;
        flock(&lock, FlockOperation::NonBlockingLockExclusive)?;
        Ok(UndoLog { root, entries: read(root)?, _lock: lock })
    }

    /// Replaces the file atomically and durably.
    pub(super) fn save(&self) -> io::Result<()> {
        let path = self.root.path(FILE);
        if !self.entries.is_empty() {
            let contents = Contents { boot_id: boot_id(self.root), entries: self.entries.clone() };
            let new = path.with_extension("new");
            let mut file = File::options().create(true).write(true).truncate(true).mode(0o644).open(&new)?;
            file.write_all(&serde_json::to_vec_pretty(&contents)?)?;
            file.sync_all()?;
            fs::rename(new, &path)?;
        } else if path.exists() {
            fs::remove_file(&path)?;
        }
        path.ancestors().skip(1).take(2).try_for_each(|directory| File::open(directory)?.sync_all())
    }
}
