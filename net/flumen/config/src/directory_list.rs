//! Comma-separated data directories, as in Kafka's `log.dirs`.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Replaces each list of absolute paths by its parts.
pub fn split_directories(paths: &[PathBuf]) -> Vec<PathBuf> {
    paths.iter().flat_map(|path| parts(path).unwrap_or_else(|| vec![path.clone()])).collect()
}

fn parts(path: &Path) -> Option<Vec<PathBuf>> {
    let parts = Vec::from_iter(path.to_str()?.split(',').map(|part| PathBuf::from(part.trim())));
    // Earlier releases created the literal path. Starting an empty node beside it would look like data loss.
    let is_missing = || path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound);
    (parts.len() > 1 && parts.iter().all(|part| part.is_absolute()) && is_missing()).then_some(parts)
}

/// The warning for a data directory that looks like a list.
pub fn comma_warning(path: &Path) -> Option<String> {
    path.to_string_lossy().contains(',').then(|| {
        format!(
            "{} is used as one data directory, because it exists or a part of it is not an absolute path; \
             for several drives, repeat --data, and add them to an existing node with `flumen expand`",
            path.display()
        )
    })
}
