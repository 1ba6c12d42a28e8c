//! The corpus on disk: one folder per target, one file per input. The real encoders generate the seeds. Files
//! named `found-*` are regression inputs.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The root folder of the corpus.
pub fn folder() -> PathBuf {
    // Cargo gives the crate's current location; a binary that is run directly falls back to its build
    // location.
    let here = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    Path::new(&here).join("corpus")
}

/// Loads a target's inputs with their file names, sorted by name. Empty if the target has no folder.
///
/// # Errors
/// Filesystem errors.
pub fn load(target: &str) -> io::Result<Vec<(String, Vec<u8>)>> {
    let folder = folder().join(target);
    if !folder.exists() {
        return Ok(Vec::new());
    }
    let mut inputs = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        inputs.push((entry.file_name().to_string_lossy().into_owned(), fs::read(entry.path())?));
    }
    inputs.sort();
    Ok(inputs)
}

/// Writes an input and returns its path.
///
/// # Errors
/// Filesystem errors.
pub fn save(target: &str, name: &str, input: &[u8]) -> io::Result<PathBuf> {
    let folder = folder().join(target);
    fs::create_dir_all(&folder)?;
    let path = folder.join(name);
    fs::write(&path, input)?;
    Ok(path)
}
