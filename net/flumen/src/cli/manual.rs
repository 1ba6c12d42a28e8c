//! Completion and man pages, made from the definitions of the command line itself.

use super::Cli;
use clap::CommandFactory;
use clap_complete::Shell;
use flumen_model::{Code, Error, Result};
use std::path::Path;

/// The script for a shell.
pub(crate) fn completion(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "flumen", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

/// Writes a page for each verb.
pub(crate) fn write_pages(directory: &Path) -> Result<()> {
    std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), directory))
        .map_err(|error| {
            Error::new(
                Code::InvalidRequest,
                format!("{} cannot be written: {error}; name another directory", directory.display()),
            )
        })
}
