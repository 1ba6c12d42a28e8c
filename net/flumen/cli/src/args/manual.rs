//! Shell completion scripts and man pages, generated from the command-line definition.

use super::Cli;
use clap::CommandFactory;
use clap_complete::Shell;
use flumen_model::{Code, Error, Result};
use std::path::Path;

/// The completion script for a shell.
pub fn completion(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "flumen", &mut script);
    String::from_utf8_lossy_owned(script)
}

/// Writes one man page per subcommand.
pub fn write_pages(directory: &Path) -> Result<()> {
    std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), directory))
        .map_err(|error| {
            Error::new(
                Code::InvalidRequest,
                format!(
                    "failed to write man pages to {}: {error}; choose another directory",
                    directory.display()
                ),
            )
        })
}
