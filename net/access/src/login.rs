//! SASL logins.

use std::time::Duration;

/// The login settings of a node.
#[derive(Default)]
pub struct LoginConfig {
    /// The token that makes a client on the node's own machine a super user.
    pub local_token: Option<String>,
    /// The time after which a client must re-authenticate.
    pub session_lifetime: Option<Duration>,
}
