//! The security settings of a client: TLS, and the credentials with which it logs in.

mod profile;
pub(crate) mod secret_file;
pub(crate) mod tls;

use crate::servers::Servers;
use flumen_model::security::ScramMechanism;
use flumen_model::{Code, Error, Result};
use flumen_sasl::Credentials;
use flumen_tls::Pem;
use flumen_tls::rustls::ClientConfig;
use flumen_tls::rustls::pki_types::ServerName;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng};
use std::fmt;
use std::net::IpAddr;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tls::TlsStream;

/// The SASL mechanism for a password.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum PasswordMechanism {
    /// SCRAM-SHA-256. The node never sees the password.
    #[default]
    ScramSha256,
    /// SCRAM-SHA-512.
    ScramSha512,
    /// PLAIN, which sends the password to the node.
    Plain,
}

#[derive(Clone)]
enum CredentialSource {
    Fixed(Credentials),
    /// An OAuth token, which is read again for each login.
    TokenFile(PathBuf),
    /// A node's local admin token, which changes when the node restarts.
    LocalTokenFile(PathBuf),
}

/// How a client protects its connections and proves its identity.
///
/// `flumen security init` and `flumen user add` write a folder for [`Security::from_file`]:
///
/// ```no_run
/// use flumen_client::{Client, Security, Settings};
///
/// let security = Security::from_file("/etc/app/flumen")?;
/// let client = Client::new("one.example:9644", Settings::default()).with_security(security);
///
/// // The same without a settings file.
/// let security = Security::tls("ca.pem")?.with_password("app", "its password");
/// # Ok::<(), flumen_client::model::Error>(())
/// ```
#[derive(Clone)]
pub struct Security {
    tls: Option<Arc<ClientConfig>>,
    server_name: Option<ServerName<'static>>,
    credentials: Option<CredentialSource>,
    /// The password starts or ends with white space.
    is_password_padded: bool,
    servers: Option<Servers>,
    next_nonce_seed: Option<Arc<AtomicU64>>,
}

// The settings are immutable, apart from caches that a panic leaves valid.
impl UnwindSafe for Security {}
impl RefUnwindSafe for Security {}

impl Security {
    /// No TLS. Credentials that are added to these settings cross the network unencrypted, and a node that
    /// enforces security refuses the connection.
    pub fn plaintext() -> Security {
        Security {
            tls: None,
            server_name: None,
            credentials: None,
            is_password_padded: false,
            servers: None,
            next_nonce_seed: None,
        }
    }

    /// TLS to nodes whose certificates were issued by a CA in this PEM file.
    pub fn tls(ca: impl AsRef<Path>) -> Result<Security> {
        Security::with_tls(&Pem::read(ca.as_ref())?, None)
    }

    /// TLS with a client certificate, whose subject is the client's principal. The files are read once.
    pub fn mutual_tls(
        ca: impl AsRef<Path>,
        certificate: impl AsRef<Path>,
        key: impl AsRef<Path>,
    ) -> Result<Security> {
        let certificate = Pem::read(certificate.as_ref())?;
        let key = Pem::read(key.as_ref())?;
        Security::with_tls(&Pem::read(ca.as_ref())?, Some((&certificate, &key)))
    }

    /// TLS from PEM text in memory: the CA, and optionally a client certificate and its key.
    pub fn tls_from_pem(ca: &[u8], identity: Option<(&[u8], &[u8])>) -> Result<Security> {
        let pem = |name: &str, bytes: &[u8]| Pem { name: name.to_owned(), bytes: bytes.to_vec() };
        let identity = identity.map(|(certificate, key)| {
            (pem("the client certificate", certificate), pem("the client key", key))
        });
        let identity = identity.as_ref().map(|(certificate, key)| (certificate, key));
        Security::with_tls(&pem("the CA certificate", ca), identity)
    }

    fn with_tls(ca: &Pem, identity: Option<(&Pem, &Pem)>) -> Result<Security> {
        Ok(Security { tls: Some(flumen_tls::client_config(ca, identity)?), ..Security::plaintext() })
    }

    /// Reads a `client.toml`, or the one in a folder. All keys are optional, and paths are relative to the
    /// file.
    ///
    /// | Key | Meaning |
    /// |---|---|
    /// | `servers` | bootstrap addresses, for [`Security::servers`] |
    /// | `ca` | the CA's certificate; `ca.pem` by default |
    /// | `certificate`, `key` | a client certificate and its private key |
    /// | `server_name` | see [`Security::with_server_name`] |
    /// | `username`, `password_file` | a user, and the file with its password |
    /// | `token_file` | see [`Security::with_token_file`] |
    /// | `mechanism` | `SCRAM-SHA-256` (the default), `SCRAM-SHA-512`, `PLAIN`, `OAUTHBEARER` or `LOCAL-TOKEN` |
    /// | `tls` | `false` connects without TLS |
    pub fn from_file(path: impl AsRef<Path>) -> Result<Security> {
        profile::read(path.as_ref(), None)
    }

    /// Like [`Security::from_file`], with TLS and this CA file instead of the one in the settings.
    pub fn from_file_with_ca(path: impl AsRef<Path>, ca: impl AsRef<Path>) -> Result<Security> {
        profile::read(path.as_ref(), Some(ca.as_ref()))
    }

    /// Logs in with SCRAM-SHA-256.
    pub fn with_password(self, user: &str, password: &str) -> Security {
        self.with_password_using(PasswordMechanism::default(), user, password)
    }

    /// Logs in with a password and the given mechanism.
    pub fn with_password_using(self, mechanism: PasswordMechanism, user: &str, password: &str) -> Security {
        let security = self.with_credentials(CredentialSource::Fixed(match mechanism {
            PasswordMechanism::ScramSha256 => Credentials::scram(ScramMechanism::Sha256, user, password),
            PasswordMechanism::ScramSha512 => Credentials::scram(ScramMechanism::Sha512, user, password),
            PasswordMechanism::Plain => Credentials::plain(user, password),
        }));
        Security { is_password_padded: password.trim() != password, ..security }
    }

    /// Logs in with an OAuth bearer token. The client cannot outlive the token; see
    /// [`Security::with_token_file`].
    pub fn with_token(self, token: &str) -> Security {
        self.with_credentials(CredentialSource::Fixed(Credentials::bearer(token)))
    }

    /// Logs in with the OAuth bearer token in a file. The file is read for each login, and open connections
    /// log in again before their session ends, so another process can renew the token.
    pub fn with_token_file(self, path: impl Into<PathBuf>) -> Security {
        self.with_credentials(CredentialSource::TokenFile(path.into()))
    }

    /// Logs in with the token from a node's `local-admin` folder, which is valid only on that node's machine.
    pub fn with_local_token(self, token: &str) -> Security {
        self.with_credentials(CredentialSource::Fixed(Credentials::local_token(token)))
    }

    fn with_credentials(self, credentials: CredentialSource) -> Security {
        Security { credentials: Some(credentials), is_password_padded: false, ..self }
    }

    /// Expects this name in every node's certificate, instead of the host that the client connects to. For
    /// tunnels and port forwarding.
    pub fn with_server_name(self, name: &str) -> Result<Security> {
        Ok(Security { server_name: Some(server_name(name)?), ..self })
    }

    /// Derives login nonces from a seed, for deterministic simulation. Predictable nonces are insecure.
    #[doc(hidden)]
    pub fn with_nonce_seed(self, seed: u64) -> Security {
        Security { next_nonce_seed: Some(Arc::new(AtomicU64::new(seed))), ..self }
    }

    /// The bootstrap addresses in the settings file, if it has any.
    pub fn servers(&self) -> Option<&Servers> {
        self.servers.as_ref()
    }

    /// Whether the client uses TLS or logs in.
    pub fn is_enabled(&self) -> bool {
        self.tls.is_some() || self.has_credentials()
    }

    /// Whether the client uses TLS.
    pub fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Whether the client logs in with a password or a token.
    pub fn has_credentials(&self) -> bool {
        self.credentials.is_some()
    }

    /// The TLS configuration and the server name, for a mirror's connection to its source.
    #[doc(hidden)]
    pub fn source_tls(&self) -> (Option<Arc<ClientConfig>>, Option<ServerName<'static>>) {
        (self.tls.clone(), self.server_name.clone())
    }

    /// The login for a Kafka connection to `address`. A local admin token never leaves its node.
    #[doc(hidden)]
    pub fn credentials_for(&self, address: &str) -> Result<Option<Credentials>> {
        self.check_destination(address)?;
        self.has_credentials().then(|| self.credentials()).transpose()
    }

    /// The credentials for a login that starts now.
    pub(crate) fn credentials(&self) -> Result<Credentials> {
        match self.credentials.as_ref().expect("only a client with credentials logs in") {
            CredentialSource::Fixed(credentials) => Ok(credentials.clone()),
            CredentialSource::TokenFile(path) => Ok(Credentials::bearer(&secret_file::token(path)?)),
            CredentialSource::LocalTokenFile(path) => {
                Ok(Credentials::local_token(&secret_file::token(path)?))
            }
        }
    }

    /// Adds a likely cause to a refused login.
    pub(crate) fn explain(&self, mut error: Error) -> Error {
        if self.is_password_padded && error.code == Code::AuthenticationFailed {
            error.message += "; the password starts or ends with a space: remove it unless it belongs there";
        }
        error
    }

    pub(crate) fn nonce(&self) -> [u8; 24] {
        let Some(seed) = &self.next_nonce_seed else { return flumen_tls::random_bytes() };
        let mut nonce = [0; 24];
        SplitMix64::seed_from_u64(seed.fetch_add(1, Ordering::Relaxed)).fill_bytes(&mut nonce);
        nonce
    }

    /// Keeps a local admin token, which may travel without TLS, away from the other nodes of its cluster.
    pub(crate) fn check_destination(&self, address: &str) -> Result<()> {
        let host = host_of(address);
        let mut listed = self.servers.iter().flat_map(Servers::addresses);
        if !matches!(self.credentials, Some(CredentialSource::LocalTokenFile(_)))
            || host == "localhost"
            || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
            || listed.any(|server| host_of(server) == host)
        {
            return Ok(());
        }
        let message = format!(
            "failed to log in at {address}: a local admin token is valid only on its own node; connect to \
             the address in its client.toml, or use a user's credentials"
        );
        Err(Error::new(Code::AuthenticationFailed, message))
    }

    /// Starts a TLS handshake with the node at `host:port`, unless TLS is off.
    pub(crate) fn start_tls(&self, address: Option<&str>) -> Result<Option<TlsStream>> {
        let Some((config, name)) = self.tls_for(address)? else { return Ok(None) };
        TlsStream::connect(config, name, address.unwrap_or("the node")).map(Some)
    }

    /// The TLS configuration, and the name that the certificate at `host:port` must have, unless TLS is off.
    #[doc(hidden)]
    pub fn tls_for(&self, address: Option<&str>) -> Result<Option<(Arc<ClientConfig>, ServerName<'static>)>> {
        let Some(config) = &self.tls else { return Ok(None) };
        let name = match (&self.server_name, address) {
            (Some(name), _) => name.clone(),
            (None, Some(address)) => server_name(host_of(address))?,
            (None, None) => {
                let message =
                    "failed to start TLS: the node's name is unknown; set the servers or a server name";
                return Err(Error::new(Code::Tls, message));
            }
        };
        Ok(Some((config.clone(), name)))
    }
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Security")
            .field("tls", &self.tls.is_some())
            .field("server_name", &self.server_name)
            .field("has_credentials", &self.has_credentials())
            .finish_non_exhaustive()
    }
}

/// Whether an error means that this client and a node disagree about TLS or the client's identity.
pub(crate) fn is_security_refusal(error: &Error) -> bool {
    matches!(error.code, Code::Tls | Code::AuthenticationFailed | Code::SecurityDisabled)
}

/// The host of `host:port` as a certificate has it: without IPv6 brackets and zone, or a final dot.
fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches([']', '.']);
    host.split_once('%').map_or(host, |(host, _)| host)
}

fn server_name(name: &str) -> Result<ServerName<'static>> {
    ServerName::try_from(name.to_owned()).map_err(|_| {
        let message =
            format!("invalid TLS server name {name:?}; use a host name or an IP address, without a port");
        Error::new(Code::Tls, message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_name_is_the_bare_host() {
        for (address, host) in [
            ("one.example:9644", "one.example"),
            ("one.example.:9644", "one.example"),
            ("10.0.0.3:1", "10.0.0.3"),
            ("[2001:db8::1]:9644", "2001:db8::1"),
            ("[fe80::1%2]:9644", "fe80::1"),
        ] {
            assert_eq!(host_of(address), host);
            assert!(server_name(host).is_ok(), "{host}");
        }
        assert!(server_name("one.example:9644").unwrap_err().message.contains("without a port"));
    }

    #[test]
    fn debug_output_has_no_secret() {
        let security = Security::plaintext();
        for security in [security.clone().with_password("app", "hunter2"), security.with_token("hunter2")] {
            let client = crate::Client::new("a:1", crate::Settings::default()).with_security(security);
            assert!(!format!("{client:?}").contains("hunter2"));
        }
    }

    #[test]
    fn nonces_never_repeat_and_only_a_seed_makes_them_reproducible() {
        let nonces = |security: Security| [security.nonce(), security.clone().nonce()];
        let seeded = nonces(Security::plaintext().with_nonce_seed(7));
        assert_eq!(seeded, nonces(Security::plaintext().with_nonce_seed(7)));
        assert_ne!(seeded[0], seeded[1]);
        assert_ne!(nonces(Security::plaintext()), nonces(Security::plaintext()));
    }

    #[test]
    fn a_local_admin_token_is_not_sent_to_other_hosts() {
        let security = Security {
            servers: Some("one.example:9644".parse().unwrap()),
            ..Security::plaintext().with_credentials(CredentialSource::LocalTokenFile("token".into()))
        };
        for own in ["one.example:9644", "127.0.0.1:1", "[::1]:1", "localhost:1"] {
            assert_eq!(security.check_destination(own), Ok(()));
        }
        assert_eq!(
            security.check_destination("two.example:9644").unwrap_err().code,
            Code::AuthenticationFailed
        );
    }
}
