//! The security settings with which this process connects to nodes, from `--credentials`.

pub use flumen_admin::credentials::{hint, is_denied, security, set};

use crate::args::Cli;
use flumen_client::{Security, Servers};
use flumen_model::{Error, Result};
use std::path::PathBuf;

const VARIABLE: &str = "FLUMEN_CREDENTIALS";

/// Reads the credentials for all later connections, and returns the nodes to connect to.
pub fn load(cli: &Cli) -> Result<Servers> {
    set(read(cli)?);
    cli.servers(security().servers())
}

/// The settings file or folder that the flag or the environment names.
pub fn path(cli: &Cli) -> Option<PathBuf> {
    cli.credentials
        .clone()
        .or_else(|| std::env::var_os(VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from))
}

fn read(cli: &Cli) -> Result<Security> {
    path(cli).map_or(Ok(Security::plaintext()), Security::from_file).map_err(|error| match cli.credentials {
        Some(_) => error,
        None => Error::new(error.code, format!("{VARIABLE}: {error}")),
    })
}
