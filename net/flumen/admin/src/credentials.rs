//! The credentials with which this process connects to nodes.

use flumen_client::Security;
use flumen_model::{Code, Error};
use std::sync::OnceLock;

static SECURITY: OnceLock<Security> = OnceLock::new();

/// Sets the security of all later connections. Only the first call has an effect.
pub fn set(security: Security) {
    let _ = SECURITY.set(security);
}

/// The security of this process's connections.
pub fn security() -> Security {
    SECURITY.get().cloned().unwrap_or_else(Security::plaintext)
}

/// The remedy for a refusal of a subcommand that connected without credentials.
pub fn hint(error: &Error) -> Option<&'static str> {
    let is_anonymous = SECURITY.get().is_some_and(|security| !security.is_enabled());
    let needs_login = matches!(error.code, Code::Tls | Code::AuthenticationFailed) || is_denied(error);
    (is_anonymous && needs_login).then_some(
        "hint: pass --credentials FOLDER, or set FLUMEN_CREDENTIALS; `flumen security init` writes the \
         folder `admin`, and `flumen user add` one for each user",
    )
}

/// Whether the user lacks a right.
pub fn is_denied(error: &Error) -> bool {
    matches!(
        error.code,
        Code::TopicAuthorizationFailed
            | Code::GroupAuthorizationFailed
            | Code::ClusterAuthorizationFailed
            | Code::TransactionalIdAuthorizationFailed
    )
}
