//! The roster: this node's identity and the cluster's members, which a core needs to authorize peers. Members
//! are set only by the roster's owner, never learned from a connection.

use crate::secret::Secret;
use crate::security::PeerSecurity;
use flumen_model::{Code, Error, NodeId, Result};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use uuid::Uuid;

/// The identity that a node presents in its greeting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster that it belongs to, if any.
    pub cluster: Option<Uuid>,
    /// The node id in the cluster that it belongs to.
    pub node: Option<NodeId>,
    /// The id of its data directory, to which votes and records belong.
    pub directory: Uuid,
    /// Its number of shards.
    pub shards: u16,
    /// The largest batch that its journal accepts.
    pub batch_bytes_max: u32,
    /// The bit set of features that the cluster has enabled since its first release. A node that lacks one
    /// may not connect.
    pub features_needed: u64,
    /// The bit set of features that it supports; 0 in the first release with clusters.
    pub features_known: u64,
    /// It is no member yet, and the operator allows it to discard what only the directory that it replaces has.
    pub accepts_loss: bool,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The data directory that the node id belongs to. A node that presents another one has lost its disk.
    pub directory: Uuid,
    /// The directory replaced a lost one after the cluster was formed.
    pub is_replacement: bool,
    /// Where it may listen for peers, the most likely address first.
    pub addresses: Vec<SocketAddr>,
}

/// Which of a member's addresses the links of a core use.
#[derive(Clone, Copy, Debug, Default)]
struct Route {
    /// The address for the next connection attempt.
    next: Option<SocketAddr>,
    /// The address at which the member last responded.
    confirmed: Option<SocketAddr>,
}

/// The identity and member list of one core, shared by its links and the peer listener.
#[derive(Debug)]
pub struct Roster {
    me: Cell<Identity>,
    members: RefCell<BTreeMap<NodeId, Member>>,
    /// Directories without a cluster that presented a member's node id.
    claims: RefCell<BTreeMap<NodeId, Identity>>,
    /// The features that each member supported when it last connected.
    features: RefCell<BTreeMap<NodeId, u64>>,
    routes: RefCell<BTreeMap<NodeId, Route>>,
    /// The secret of plaintext connections.
    secret: Option<Secret>,
    security: Option<PeerSecurity>,
}

impl Roster {
    /// Starts without members.
    pub fn new(me: Identity, secret: Option<Secret>) -> Roster {
        let members = RefCell::default();
        let claims = RefCell::default();
        let features = RefCell::default();
        Roster {
            me: Cell::new(me),
            members,
            claims,
            features,
            routes: RefCell::default(),
            secret,
            security: None,
        }
    }

    /// Uses mutual TLS with every node that is secured too.
    #[must_use]
    pub fn with_security(self, security: PeerSecurity) -> Roster {
        Roster { security: Some(security), ..self }
    }

    /// This node's identity.
    pub fn me(&self) -> Identity {
        self.me.get()
    }

    /// Updates the identity after this node has joined or formed a cluster.
    pub fn set_me(&self, me: Identity) {
        self.me.set(me);
    }

    /// Records features that the cluster has enabled permanently. Links to and from nodes that lack them are
    /// closed.
    pub fn require_features(&self, features: u64) {
        let me = self.me.get();
        self.me.set(Identity { features_needed: me.features_needed | features, ..me });
    }

    /// The features that a member supported when it last connected. Every inbound connection passes the
    /// [`crate::PeerListener`], so that core's roster knows all connected members.
    pub fn features_of(&self, node: NodeId) -> Option<u64> {
        self.features.borrow().get(&node).copied()
    }

    pub(crate) fn note_features(&self, identity: &Identity) {
        if let Some(node) = identity.node.filter(|_| self.check_member(identity).is_ok()) {
            self.features.borrow_mut().insert(node, identity.features_known);
        }
    }

    /// Whether a node with these features may stay connected.
    pub fn supports_required_features(&self, features_known: u64) -> bool {
        self.me.get().features_needed & !features_known == 0
    }

    /// Replaces all members. Links to and from other nodes, or to old addresses, are closed.
    pub fn set_members(&self, members: impl IntoIterator<Item = (NodeId, Member)>) {
        *self.members.borrow_mut() = members.into_iter().collect();
    }

    /// The ids of the other members.
    pub fn peers(&self) -> Vec<NodeId> {
        self.members.borrow().keys().copied().filter(|node| Some(*node) != self.me().node).collect()
    }

    /// Looks up a member.
    pub fn member(&self, node: NodeId) -> Option<Member> {
        self.members.borrow().get(&node).cloned()
    }

    /// A member, and the address for the next connection attempt.
    pub(crate) fn route(&self, node: NodeId) -> Option<(Member, SocketAddr)> {
        let member = self.member(node)?;
        let next = self.routes.borrow().get(&node).and_then(|route| route.next);
        let address =
            next.filter(|next| member.addresses.contains(next)).or(member.addresses.first().copied())?;
        Some((member, address))
    }

    /// Records that a node responded at an address.
    pub(crate) fn note_reached(&self, identity: &Identity, address: SocketAddr) {
        if let Some(node) = identity.node.filter(|_| self.is_member(identity)) {
            self.routes.borrow_mut().insert(node, Route { next: Some(address), confirmed: Some(address) });
        }
    }

    /// Moves on to a member's next address after a failed attempt. Returns whether the member is known to use
    /// the failed one.
    pub(crate) fn note_unreached(&self, node: NodeId, failed: SocketAddr) -> bool {
        let Some((Member { addresses, .. }, current)) = self.route(node) else { return false };
        let mut routes = self.routes.borrow_mut();
        let route = routes.entry(node).or_default();
        if current == failed {
            route.next = addresses.iter().skip_while(|address| **address != failed).nth(1).copied();
        }
        addresses == [failed] || route.confirmed == Some(failed)
    }

    /// Whether a node belongs to this cluster and has the directory that is registered for its id.
    fn is_member(&self, identity: &Identity) -> bool {
        identity.cluster == self.me().cluster && self.check_member(identity).is_ok()
    }

    /// The nodes that have claimed a member's id with another directory since the last call. They know the
    /// secret and belong to no cluster, so they have lost their disks.
    pub fn take_claims(&self) -> BTreeMap<NodeId, Identity> {
        self.claims.take()
    }

    pub(crate) fn note_claim(&self, identity: Identity) {
        let known = identity
            .node
            .filter(|_| identity.node != self.me().node)
            .and_then(|node| Some((node, self.member(node)?)));
        if let Some((node, _)) =
            known.filter(|(_, member)| identity.cluster.is_none() && member.directory != identity.directory)
        {
            self.claims.borrow_mut().insert(node, identity);
        }
    }

    pub(crate) fn secret(&self) -> Option<&Secret> {
        self.secret.as_ref()
    }

    pub(crate) fn security(&self) -> Option<&PeerSecurity> {
        self.security.as_ref()
    }

    pub(crate) fn is_tls_required(&self) -> bool {
        self.security().is_some_and(PeerSecurity::is_required)
    }

    /// Whether other hosts are kept out of plaintext connections at this address, by a secret or by loopback.
    pub(crate) fn is_plaintext_protected(&self, address: SocketAddr) -> bool {
        self.secret.is_some() || address.ip().to_canonical().is_loopback()
    }

    /// Checks that an address may be bound or connected to. Without a secret or TLS, only loopback is
    /// allowed.
    ///
    /// # Errors
    /// The message explains how to set up a secret.
    pub fn check_address(&self, address: SocketAddr) -> Result<()> {
        if self.security.is_some() || self.is_plaintext_protected(address) {
            return Ok(());
        }
        let message = format!(
            "peers at {address} need a secret, because any node that connects can vote; configure a \
             secret file of at least 16 bytes, the same on every node, or use a loopback address"
        );
        Err(Error::new(Code::InvalidSetting, message))
    }

    /// Looks up the member for an authenticated node of this cluster.
    pub(crate) fn check_member(&self, identity: &Identity) -> Result<Member> {
        let Some(node) = identity.node else {
            return Err(not_a_member(
                "a node without an id may not connect; join it to the cluster first".into(),
            ));
        };
        match self.member(node) {
            Some(member) if member.directory == identity.directory => Ok(member),
            Some(member) => Err(not_a_member(format!(
                "node {node} is registered with data directory {}, but this one is {}: start it with \
                 its own directory, or see \"Replace a lost disk\" in docs/recovery.md",
                member.directory, identity.directory
            ))),
            None => Err(not_a_member(format!("node {node} is not a member of this cluster; join it first"))),
        }
    }
}

fn not_a_member(message: String) -> Error {
    Error::new(Code::InvalidRequest, message)
}
