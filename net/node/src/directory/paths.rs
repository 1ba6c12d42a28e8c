//! The paths of a node's data directories.

use flumen_model::node::limits::DATA_DIRECTORIES_MAX;
use flumen_model::{Code, Error, Result};
use std::ops::Deref;
use std::path::{Path, PathBuf};

/// A node's data directories, one per drive. It dereferences to the first, which holds the superblock, shard
/// 0 and all files that belong to no shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataPaths(Vec<PathBuf>);

impl DataPaths {
    /// Validates a list.
    ///
    /// # Errors
    /// It is empty or too long, or one directory is the same as another or inside it.
    pub fn new(paths: Vec<PathBuf>) -> Result<DataPaths> {
        let invalid = |message| Err(Error::new(Code::InvalidSetting, message));
        if !(1..=DATA_DIRECTORIES_MAX).contains(&paths.len()) {
            return invalid(format!(
                "a node has 1 to {DATA_DIRECTORIES_MAX} data directories, not {}",
                paths.len()
            ));
        }
        for (index, path) in paths.iter().enumerate() {
            if let Some(other) =
                paths[..index].iter().find(|other| path.starts_with(other) || other.starts_with(path))
            {
                return invalid(format!(
                    "the data directories {} and {} overlap; list a separate one for each drive",
                    other.display(),
                    path.display()
                ));
            }
        }
        Ok(DataPaths(paths))
    }

    /// All directories, in their configured order.
    pub fn all(&self) -> &[PathBuf] {
        &self.0
    }

    /// All directories as text.
    pub fn texts(&self) -> Vec<String> {
        self.0.iter().map(|path| path.display().to_string()).collect()
    }
}

impl<P: Into<PathBuf>> From<P> for DataPaths {
    fn from(path: P) -> DataPaths {
        DataPaths(vec![path.into()])
    }
}

impl Deref for DataPaths {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.0[0]
    }
}
