//! Mutual TLS between nodes, and the plaintext connections that a secured node still allows while its cluster
//! is being secured one node at a time.

use crate::connection::{LinkError, LinkResult, closed};
use crate::greeting::refused;
use crate::roster::Roster;
use crate::secret::Secret;
use arc_swap::ArcSwap;
use bytes::BytesMut;
use flumen_connection::{Link, accept_tls, connect_tls, read_first_bytes, starts_tls};
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Result};
use flumen_tls::NodeTls;
use std::fmt;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The secret that a node proves inside TLS, and those that it also accepts during a rotation.
pub struct PeerSecrets {
    /// Its own comes first.
    all: ArcSwap<Vec<Secret>>,
    retirements: AtomicU64,
}

impl PeerSecrets {
    /// Accepts only the node's own secret.
    pub fn new(own: Secret) -> Arc<PeerSecrets> {
        Arc::new(PeerSecrets { all: ArcSwap::from_pointee(vec![own]), retirements: AtomicU64::new(0) })
    }

    /// Uses other secrets from now on. The end of a rotation closes the open links, which may rest on the old
    /// secret.
    pub fn replace(&self, own: Secret, accepted: Vec<Secret>) {
        let (old, new) = (self.all.load_full(), [vec![own], accepted].concat());
        let ends_rotation = old[0] == new[0] && old.iter().any(|secret| !new.contains(secret));
        self.all.store(Arc::new(new));
        self.retirements.fetch_add(ends_rotation.into(), Ordering::Release);
    }
}

/// The conditions under which an authenticated link may stay open.
pub(crate) struct LinkTrust {
    retirements: Option<u64>,
}

impl LinkTrust {
    pub(crate) fn now(roster: &Roster) -> LinkTrust {
        LinkTrust {
            retirements: roster
                .security()
                .map(|security| security.secrets.retirements.load(Ordering::Acquire)),
        }
    }

    pub(crate) fn holds<B: IoBackend>(&self, roster: &Roster, link: &Link<B>) -> bool {
        match roster.security().filter(|_| link.is_tls()) {
            Some(security) => {
                self.retirements == LinkTrust::now(roster).retirements && !link.is_revoked(&security.tls)
            }
            None => !roster.is_tls_required(),
        }
    }
}

/// The credentials of a secured node for its connections to other nodes.
#[derive(Clone)]
pub struct PeerSecurity {
    /// The node's certificate and the cluster's CA.
    pub tls: Arc<NodeTls>,
    /// Proven inside TLS, so that a client with a certificate of the same CA cannot pass as a node.
    pub secrets: Arc<PeerSecrets>,
    /// Whether plaintext is refused. Setting it closes the open plaintext links within a second.
    pub is_required: Arc<AtomicBool>,
}

impl PeerSecurity {
    pub(crate) fn is_required(&self) -> bool {
        self.is_required.load(Ordering::Relaxed)
    }
}

impl fmt::Debug for PeerSecurity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerSecurity").field("is_required", &self.is_required()).finish_non_exhaustive()
    }
}

/// Connects to a node. A secured node tries TLS first. A node without security closes that connection at its
/// first byte; only then, and never after a rejected certificate, does plaintext follow.
pub(crate) async fn connect<B: IoBackend>(
    backend: &B,
    roster: &Roster,
    address: SocketAddr,
) -> LinkResult<Link<B>> {
    if let Some(security) = roster.security() {
        let socket = connect_socket(backend, address).await?;
        // Boxed to keep its state out of the tasks of plain links.
        match Box::pin(connect_tls(backend, socket, security.tls.peer_client_config())).await {
            Err(error) if error.code == Code::Closed => {
                check_plaintext(roster, address).map_err(|reason| {
                    closed(format!("the node at {address} closed a TLS connection; {}", reason.message))
                })?
            }
            result => return Ok(result.map_err(explain)?),
        }
    }
    Ok(Link::plain(connect_socket(backend, address).await?))
}

async fn connect_socket<B: IoBackend>(backend: &B, address: SocketAddr) -> LinkResult<B::Stream> {
    backend.connect(address).await.map_err(|error| match error.kind() {
        ErrorKind::ConnectionRefused => LinkError::ProcessExited(address),
        _ => closed(format!("{address}: {error}")).into(),
    })
}

/// Runs the TLS handshake of an accepted connection, if this node is secured and the caller starts one. Also
/// returns the plaintext that was read to find that out.
pub(crate) async fn accept<B: IoBackend>(
    backend: &B,
    roster: &Roster,
    socket: B::Stream,
) -> Result<(Link<B>, Option<BytesMut>)> {
    let Some(security) = roster.security() else { return Ok((Link::plain(socket), None)) };
    let first_bytes = read_first_bytes(&socket).await;
    let first_bytes =
        first_bytes.ok_or_else(|| closed("the peer closed the connection during the handshake"))?;
    if !starts_tls(&first_bytes) {
        return Ok((Link::plain(socket), Some(first_bytes)));
    }
    let link = Box::pin(accept_tls(backend, socket, security.tls.peer_server_config(), first_bytes)).await;
    Ok((link.map_err(explain)?, None))
}

/// Checks that a plaintext connection is allowed. `address` is the one that was dialed or is listened on.
pub(crate) fn check_plaintext(roster: &Roster, address: SocketAddr) -> Result<()> {
    if roster.is_tls_required() {
        return Err(refused("the cluster requires TLS between nodes; start every node with --security"));
    }
    if roster.security().is_some() && !roster.is_plaintext_protected(address) {
        return Err(refused(
            "plaintext between nodes needs a cluster secret; start every node with --security, or keep the \
             cluster's secret file configured until all are secured",
        ));
    }
    Ok(())
}

/// The keys of the proofs on a link, this node's own first. Over TLS they depend on the session, so that the
/// holder of some certificate of the CA cannot relay the proofs between two nodes.
pub(crate) fn secrets_of<B: IoBackend>(roster: &Roster, link: &Link<B>) -> Vec<Option<Secret>> {
    match roster.security().zip(link.channel_binding()) {
        Some((security, binding)) => {
            security.secrets.all.load().iter().map(|secret| Some(secret.bound_to(&binding))).collect()
        }
        None => vec![roster.secret().cloned()],
    }
}

fn explain(error: Error) -> Error {
    Error::new(
        error.code,
        format!("failed to complete the TLS handshake with the other node: {}", error.message),
    )
}
