//! The [`FileErrors`] of a real core, which is a thread.

use crate::file_errors::FileErrors;
use crate::local::map;
use std::io;
use std::path::{Path, PathBuf};

thread_local! {
    static ERRORS: FileErrors = FileErrors::default();
}

#[cold]
pub(crate) fn record(path: &Path, error: &io::Error) {
    ERRORS.with(|errors| errors.record(path, error));
}

/// Records the error of an operation on a path.
pub(crate) fn watch<T>(
    path: PathBuf,
    operation: impl Future<Output = io::Result<T>>,
) -> impl Future<Output = io::Result<T>> {
    map(operation, move |result: io::Result<T>| result.inspect_err(|error| record(&path, error)))
}

pub(crate) fn has_device_error(dir: &Path) -> bool {
    ERRORS.with(|errors| errors.has_device_error(dir))
}
