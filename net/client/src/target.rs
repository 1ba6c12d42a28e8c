//! What a client connects to and how: the part of its configuration that each session receives.

use crate::core::session::Session;
use crate::security::Security;
use crate::servers::Servers;

#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) servers: Servers,
    pub(crate) security: Security,
}

impl Target {
    pub(crate) fn plaintext(servers: Servers) -> Target {
        Target { servers, security: Security::plaintext() }
    }

    pub(crate) fn apply_to(&self, session: &mut Session) {
        session.set_servers(&self.servers);
        session.set_security(&self.security);
    }
}
