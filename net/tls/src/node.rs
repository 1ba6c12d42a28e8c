//! The TLS configurations of a node, which are validated as a set and replaced without a restart.

mod peer_verifier;
mod validation;

use crate::certificate::CertificateInfo;
use crate::identity::{Identity, TrustedCas};
use crate::pem::Pem;
use crate::provider::{provider, server_provider};
use arc_swap::ArcSwap;
use flumen_model::{Result, UnixMillis};
use peer_verifier::PeerVerifier;
use rustls::client::Resumption;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};
use std::fmt;
use std::sync::Arc;

/// A node's certificate, key and trusted CAs. A connection keeps the configuration that it started with.
pub struct NodeTls {
    current: ArcSwap<Configs>,
}

struct Configs {
    server: Arc<ServerConfig>,
    peer_server: Arc<ServerConfig>,
    peer_client: Arc<ClientConfig>,
    identity: Identity,
    info: Arc<CertificateInfo>,
    certificate_file: String,
    peer_use: Result<()>,
}

impl NodeTls {
    /// Loads the files, and verifies the certificate as a client would at the time `now`.
    pub fn new(ca: &Pem, certificate: &Pem, key: &Pem, now: UnixMillis) -> Result<NodeTls> {
        Ok(NodeTls { current: ArcSwap::from_pointee(Configs::load(ca, certificate, key, now)?) })
    }

    /// Uses these files for new connections. After an error the previous ones stay in use.
    pub fn reload(&self, ca: &Pem, certificate: &Pem, key: &Pem, now: UnixMillis) -> Result<()> {
        self.current.store(Arc::new(Configs::load(ca, certificate, key, now)?));
        Ok(())
    }

    /// For the client ports: TLS 1.2 or 1.3, with an optional client certificate.
    pub fn server_config(&self) -> Arc<ServerConfig> {
        self.current.load().server.clone()
    }

    /// For the peer port: TLS 1.3, with a required client certificate.
    pub fn peer_server_config(&self) -> Arc<ServerConfig> {
        self.current.load().peer_server.clone()
    }

    /// For connections to peers. It accepts any server name, so the caller must authenticate the peer further.
    pub fn peer_client_config(&self) -> Arc<ClientConfig> {
        self.current.load().peer_client.clone()
    }

    /// The node's certificate.
    pub fn certificate(&self) -> Arc<CertificateInfo> {
        self.current.load().info.clone()
    }

    /// The earliest expiry among the CAs in the certificate's chain. Unrelated CAs of a bundle do not count.
    pub fn ca_expiry(&self) -> UnixMillis {
        let identity = &self.current.load().identity;
        let expiries = identity.issuers.iter().map(|issuer| issuer.info.not_after);
        expiries.min().unwrap_or(identity.leaf.info.not_after)
    }

    /// Checks that clients accept the certificate for each of these host names and IP addresses.
    pub fn check_names(&self, hosts: &[&str]) -> Result<()> {
        let current = self.current.load();
        validation::check_names(&current.identity.leaf, &current.certificate_file, hosts)
    }

    /// Checks that peers accept the certificate when this node connects to them. A single node does not need that.
    pub fn check_peer_use(&self) -> Result<()> {
        self.current.load().peer_use.clone()
    }
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeTls").field("certificate", &self.certificate()).finish_non_exhaustive()
    }
}

impl Configs {
    fn load(ca: &Pem, certificate: &Pem, key: &Pem, now: UnixMillis) -> Result<Configs> {
        let cas = TrustedCas::load(ca)?;
        let identity = Identity::load(certificate, key, &cas)?;
        let peer_verifier = PeerVerifier::new(cas.roots.clone());
        validation::check_server_use(&identity, &peer_verifier, ca, certificate, now)?;

        let verifier = WebPkiClientVerifier::builder_with_provider(cas.roots, provider().clone());
        let required = verifier.clone().build().map_err(|error| ca.error(error))?;
        let optional = verifier.allow_unauthenticated().build().map_err(|error| ca.error(error))?;
        let mut peer_client = ClientConfig::builder_with_provider(provider().clone())
            .with_protocol_versions(&[&TLS13])
            .expect("ring supports TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(peer_verifier))
            .with_client_cert_resolver(identity.resolver());
        peer_client.resumption = Resumption::disabled();
        Ok(Configs {
            peer_use: validation::check_client_use(&identity, &*required, certificate, now),
            server: server_config(rustls::DEFAULT_VERSIONS, optional, &identity),
            peer_server: server_config(&[&TLS13], required, &identity),
            peer_client: Arc::new(peer_client),
            info: Arc::new(identity.leaf.info.clone()),
            certificate_file: certificate.name.clone(),
            identity,
        })
    }
}

fn server_config(
    versions: &[&'static SupportedProtocolVersion],
    verifier: Arc<dyn ClientCertVerifier>,
    identity: &Identity,
) -> Arc<ServerConfig> {
    // An operator who needs P-384 has such a key too.
    let mut config = ServerConfig::builder_with_provider(server_provider(identity.has_p384_key()))
        .with_protocol_versions(versions)
        .expect("ring supports TLS 1.2 and 1.3")
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(identity.resolver());
    config.ignore_client_order = true;
    // The session cache is behind one lock for all cores, and a resumed session skips certificate verification.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config)
}
