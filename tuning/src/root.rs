//! The root directory for all reads of `/proc` and `/sys`, so that a fixture tree can stand in for a machine.
//! Read-only. It distinguishes missing files from unreadable ones.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The result of reading one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    /// The contents, trimmed.
    Value(String),
    /// The file does not exist.
    Absent,
    /// The file exists, but reading it failed or is not permitted.
    Unreadable,
}

impl Fact {
    /// The contents, if the file was read.
    pub fn value(&self) -> Option<&str> {
        match self {
            Fact::Value(text) => Some(text),
            _ => None,
        }
    }
}

/// The directory that is treated as `/`.
#[derive(Clone, Debug)]
pub struct Root {
    directory: PathBuf,
}

impl Root {
    /// This machine's real root.
    pub fn system() -> Root {
        Root::at("/")
    }

    /// A tree that stands in for a machine.
    pub fn at(directory: impl Into<PathBuf>) -> Root {
        Root { directory: directory.into() }
    }

    /// Whether this is the real root, so that system calls describe the same machine.
    pub fn is_system(&self) -> bool {
        self.directory == Path::new("/")
    }

    /// Maps an absolute path into the root.
    pub fn path(&self, absolute: impl AsRef<Path>) -> PathBuf {
        let path = absolute.as_ref();
        self.directory.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Reads a small file.
    pub fn read(&self, absolute: impl AsRef<Path>) -> Fact {
        match fs::read_to_string(self.path(absolute)) {
            Ok(text) => Fact::Value(text.trim().to_owned()),
            Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                Fact::Absent
            }
            Err(_) => Fact::Unreadable,
        }
    }

    /// Reads a small file, if it exists and is readable.
    pub fn text(&self, absolute: impl AsRef<Path>) -> Option<String> {
        match self.read(absolute) {
            Fact::Value(text) => Some(text),
            _ => None,
        }
    }

    /// Reads a small file that contains an integer.
    pub fn number(&self, absolute: impl AsRef<Path>) -> Option<i64> {
        self.text(absolute)?.parse().ok()
    }

    /// The machine's memory.
    pub fn memory_bytes(&self) -> Option<u64> {
        let table = self.text("/proc/meminfo")?;
        let kib = table.lines().find_map(|line| line.strip_prefix("MemTotal:"))?.split_whitespace().next()?;
        kib.parse::<u64>().ok()?.checked_mul(1024)
    }

    /// The sorted names in a directory; empty if it does not exist.
    pub fn list(&self, absolute: impl AsRef<Path>) -> Vec<String> {
        let Ok(entries) = fs::read_dir(self.path(absolute)) else { return Vec::new() };
        let mut names: Vec<String> =
            entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort();
        names
    }

    /// Whether the path exists.
    pub fn exists(&self, absolute: impl AsRef<Path>) -> bool {
        self.path(absolute).exists()
    }

    /// Canonicalizes an absolute path within the root.
    pub fn resolve(&self, absolute: impl AsRef<Path>) -> Option<PathBuf> {
        let real = fs::canonicalize(self.path(absolute)).ok()?;
        let base = fs::canonicalize(&self.directory).ok()?;
        Some(Path::new("/").join(real.strip_prefix(base).ok()?))
    }

    /// The canonical path of the nearest existing directory at or above `path`, since a data directory will
    /// be created on its nearest ancestor's filesystem. A copy of another machine's `/proc` and `/sys` has no
    /// data directory, so there `path` is returned unchanged.
    pub fn nearest_existing(&self, path: &Path) -> PathBuf {
        if !self.is_system() {
            return Path::new("/").join(path);
        }
        let absolute = std::env::current_dir().unwrap_or_else(|_| PathBuf::from("/")).join(path);
        absolute.ancestors().find_map(|ancestor| self.resolve(ancestor)).unwrap_or_else(|| PathBuf::from("/"))
    }
}
