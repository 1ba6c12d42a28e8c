//! The files in a node's security folder.

/// The trusted CAs.
pub const CA: &str = "ca.pem";
/// The certificate chain.
pub const CERTIFICATE: &str = "cert.pem";
/// Its private key.
pub const KEY: &str = "key.pem";
/// The secret that a node proves to its peers.
pub const PEER_SECRET: &str = "peer-secret";
/// The secrets that a node also accepts, one per line.
pub const ACCEPTED_SECRETS: &str = "peer-secrets-accepted";
/// The password verifiers of the first super user.
pub const ADMIN_VERIFIERS: &str = "admin-verifiers";
