//! The TLS configurations of a node, which are validated as a set and replaced without a restart.

mod caller_verifier;
mod peer_verifier;
mod revocation;
mod validation;

use crate::certificate::{Certificate, CertificateId, CertificateInfo};
use crate::identity::{Identity, TrustedCas};
use crate::pem::Pem;
use crate::provider::{provider, server_provider};
use arc_swap::ArcSwap;
use caller_verifier::CallerVerifier;
use flumen_model::{Result, UnixMillis};
use peer_verifier::PeerVerifier;
use revocation::Revocations;
use rustls::client::Resumption;
use rustls::pki_types::CertificateDer;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};
use std::fmt;
use std::sync::Arc;

/// The inputs of a [`NodeTls`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeFiles {
    /// The CAs of the nodes' certificates.
    pub ca: Pem,
    /// The node's certificate chain.
    pub certificate: Pem,
    /// Its private key.
    pub key: Pem,
    /// The CAs of client certificates. With `None`, the node requests none.
    pub client_ca: Option<Pem>,
    /// The revocation lists.
    pub crl: Option<Pem>,
}

/// A client's verified certificate.
#[derive(Debug)]
pub struct ClientCertificate {
    /// Its names.
    pub info: CertificateInfo,
    chain: Vec<CertificateId>,
}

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
    revocations: Arc<Revocations>,
    ca_count: usize,
}

impl NodeTls {
    /// Loads the files, and verifies the certificate as a client would at the time `now`.
    pub fn load(files: &NodeFiles, now: UnixMillis) -> Result<NodeTls> {
        Ok(NodeTls { current: ArcSwap::from_pointee(Configs::load(files, now)?) })
    }

    /// Like [`NodeTls::load`], with the same CAs for nodes and clients.
    pub fn new(ca: &Pem, certificate: &Pem, key: &Pem, now: UnixMillis) -> Result<NodeTls> {
        let certificate = certificate.clone();
        let key = key.clone();
        NodeTls::load(
            &NodeFiles { ca: ca.clone(), certificate, key, client_ca: Some(ca.clone()), crl: None },
            now,
        )
    }

    /// Uses other files from now on.
    pub fn replace(&self, next: NodeTls) {
        self.current.store(next.current.into_inner());
    }

    /// For the client ports: TLS 1.2 or 1.3. The handshake never requires a client certificate.
    pub fn server_config(&self) -> Arc<ServerConfig> {
        self.current.load().server.clone()
    }

    /// For the peer port: TLS 1.3, and the initiator must present a node's certificate.
    pub fn peer_server_config(&self) -> Arc<ServerConfig> {
        self.current.load().peer_server.clone()
    }

    /// For connections to peers. It accepts any server name, so the caller must authenticate the peer
    /// further.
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

    /// The number of certificates in the CA file.
    pub fn ca_count(&self) -> usize {
        self.current.load().ca_count
    }

    /// Reads the chain of a completed handshake with a client.
    pub fn client_certificate(&self, chain: &[CertificateDer<'static>]) -> Option<Arc<ClientCertificate>> {
        let info = Certificate::parse(chain.first()?.clone())?.info;
        Some(Arc::new(ClientCertificate { info, chain: self.current.load().revocations.ids_of(chain) }))
    }

    /// Whether a client's certificate, or a CA above it, has been revoked. This is only a lookup.
    pub fn is_revoked(&self, certificate: &ClientCertificate) -> bool {
        self.current.load().revocations.lists_any(&certificate.chain)
    }

    /// Like [`NodeTls::is_revoked`], for the chain of a handshake.
    pub fn is_chain_revoked(&self, chain: &[CertificateDer<'_>]) -> bool {
        self.current.load().revocations.check(chain).is_err()
    }

    /// The time after which a revocation list is outdated. It stays in effect.
    pub fn crl_expiry(&self) -> Option<UnixMillis> {
        self.current.load().revocations.next_update()
    }
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeTls").field("certificate", &self.certificate()).finish_non_exhaustive()
    }
}

impl Configs {
    fn load(files: &NodeFiles, now: UnixMillis) -> Result<Configs> {
        let NodeFiles { ca, certificate, key, client_ca, crl } = files;
        let cas = TrustedCas::load(ca)?;
        let client_cas = client_ca.as_ref().map(TrustedCas::load).transpose()?;
        let identity = Identity::load(certificate, key, &cas)?;
        let known =
            client_cas.iter().chain([&cas]).flat_map(|cas| &cas.certificates).chain(&identity.issuers);
        let revocations = Arc::new(Revocations::load(crl.as_ref(), known.cloned().collect())?);
        let peer_verifier = Arc::new(PeerVerifier::new(cas.roots, revocations.clone()));
        validation::check_server_use(&identity, &peer_verifier, ca, certificate, now)?;

        let client_verifier = match client_cas {
            Some(cas) => {
                let verifier =
                    WebPkiClientVerifier::builder_with_provider(cas.roots, provider().clone()).build();
                Arc::new(CallerVerifier::Client(verifier.expect("there is a CA"), revocations.clone()))
            }
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let mut peer_client = ClientConfig::builder_with_provider(provider().clone())
            .with_protocol_versions(&[&TLS13])
            .expect("ring supports TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(peer_verifier.clone())
            .with_client_cert_resolver(identity.resolver());
        peer_client.resumption = Resumption::disabled();
        Ok(Configs {
            revocations,
            ca_count: cas.certificates.len(),
            server: server_config(rustls::DEFAULT_VERSIONS, client_verifier, &identity),
            peer_server: server_config(&[&TLS13], Arc::new(CallerVerifier::Peer(peer_verifier)), &identity),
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
    // The session cache is behind one lock for all cores, and a resumed session skips certificate
    // verification.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config)
}
