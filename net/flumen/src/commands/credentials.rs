//! The security settings with which this process connects to nodes, from `--credentials`.

use crate::cli::Cli;
use flumen_client::{Security, Servers};
use flumen_model::{Code, Error, Result};
use std::path::PathBuf;
use std::sync::OnceLock;

const VARIABLE: &str = "FLUMEN_CREDENTIALS";

static SECURITY: OnceLock<Security> = OnceLock::new();

/// Reads the credentials for all later connections, and returns the nodes to connect to.
pub(crate) fn load(cli: &Cli) -> Result<Servers> {
    set(read(cli)?);
    cli.servers(security().servers())
}

/// The settings file or folder that the flag or the environment names.
pub(crate) fn path(cli: &Cli) -> Option<PathBuf> {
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

/// Sets the security of all later connections. Only the first call has an effect.
pub(crate) fn set(security: Security) {
    let _ = SECURITY.set(security);
}

/// The security of this process's connections.
pub(crate) fn security() -> Security {
    SECURITY.get().cloned().unwrap_or_else(Security::plaintext)
}

/// The remedy for a refusal of a subcommand that connected without credentials.
pub(crate) fn hint(error: &Error) -> Option<&'static str> {
    let is_anonymous = SECURITY.get().is_some_and(|security| !security.is_enabled());
    let needs_login = matches!(error.code, Code::Tls | Code::AuthenticationFailed) || is_denied(error);
    (is_anonymous && needs_login).then_some(
        "hint: pass --credentials FOLDER, or set FLUMEN_CREDENTIALS; `flumen security init` writes the folder \
         `admin`, and `flumen user add` one for each user",
    )
}

/// Whether the user lacks a right.
pub(crate) fn is_denied(error: &Error) -> bool {
    matches!(
        error.code,
        Code::TopicAuthorizationFailed
            | Code::GroupAuthorizationFailed
            | Code::ClusterAuthorizationFailed
            | Code::TransactionalIdAuthorizationFailed
    )
}
