//! The security settings and credentials of simulated nodes.

use flumen_access::{LoginConfig, NodeSecurity};
use flumen_model::security::{ScramCredential, ScramMechanism};
use flumen_node::{InitialMode, PeerSecrets, Secret, SecurityConfig};
use std::sync::{Arc, LazyLock};

/// The admin's password on nodes with [`security`].
pub const ADMIN_PASSWORD: &str = "password of admin";

/// Security without TLS, whose random keys would make runs irreproducible; plain links count as TLS instead.
/// Each start of a node needs its own.
///
/// # Panics
/// Never: the peer secret is long enough.
pub fn security(login: LoginConfig) -> SecurityConfig {
    static ADMIN_CREDENTIALS: LazyLock<Vec<ScramCredential>> = LazyLock::new(|| credentials(ADMIN_PASSWORD));
    SecurityConfig {
        node: Arc::new(NodeSecurity::new(None, login)),
        peer_secrets: PeerSecrets::new(
            Secret::from_file(b"the secret inside TLS").expect("it is long enough"),
        ),
        admin_credentials: ADMIN_CREDENTIALS.clone(),
        initial_secret: [7; 32],
        initial_mode: InitialMode::EnforceOrRefuse,
    }
}

/// The verifiers of a password for all SCRAM mechanisms, with a fixed salt.
pub fn credentials(password: &str) -> Vec<ScramCredential> {
    let iterations = *ScramCredential::ITERATIONS.start();
    let derive = |mechanism: &ScramMechanism| {
        flumen_sasl::credential_from_password(
            *mechanism,
            password.as_bytes(),
            b"a simulated salt",
            iterations,
        )
    };
    ScramMechanism::ALL.iter().map(derive).collect()
}
