//! Who this node is, and which others it knows: what a core has to tell strangers from members. It never learns from a
//! connection, only from who owns it.

use crate::secret::Secret;
use flumen_model::{Code, Error, NodeId, Result};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use uuid::Uuid;

/// What a node says of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster that it belongs to, if any.
    pub cluster: Option<Uuid>,
    /// Its number there.
    pub node: Option<NodeId>,
    /// Its data directory: what votes and has records.
    pub directory: Uuid,
    /// Its shards.
    pub shards: u16,
    /// The largest batch that its journal takes.
    pub batch_bytes_max: u32,
    /// What the cluster has taken on that its first release could not read, a feature bit each. Whoever lacks one may not speak.
    pub features_needed: u64,
    /// What it can read, a feature bit each; the first release with clusters says 0.
    pub features_known: u64,
}

/// Another node, as the cluster knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The data directory that the number belongs to. A node that comes with another one has lost its disk.
    pub directory: Uuid,
    /// The cluster was there before the directory, which took the number of a lost one over.
    pub is_replacement: bool,
    /// Where it may listen for peers, the most likely address first.
    pub addresses: Vec<SocketAddr>,
}

/// Which of a member's addresses the links of a core use.
#[derive(Clone, Copy, Debug, Default)]
struct Route {
    /// The address for the next connection attempt.
    next: Option<SocketAddr>,
    /// The address at which the member last answered.
    confirmed: Option<SocketAddr>,
}

/// Shared by the door and the links of one core.
#[derive(Debug)]
pub struct Roster {
    me: Cell<Identity>,
    members: RefCell<BTreeMap<NodeId, Member>>,
    /// Directories without a cluster that came under a member's number.
    claims: RefCell<BTreeMap<NodeId, Identity>>,
    /// What members can read, as they said when they last connected.
    features: RefCell<BTreeMap<NodeId, u64>>,
    routes: RefCell<BTreeMap<NodeId, Route>>,
    secret: Option<Secret>,
}

impl Roster {
    /// Knows nobody yet.
    pub fn new(me: Identity, secret: Option<Secret>) -> Roster {
        let (members, claims, features) = (RefCell::default(), RefCell::default(), RefCell::default());
        Roster { me: Cell::new(me), members, claims, features, routes: RefCell::default(), secret }
    }

    /// This node.
    pub fn me(&self) -> Identity {
        self.me.get()
    }

    /// This node has joined or formed a cluster.
    pub fn set_me(&self, me: Identity) {
        self.me.set(me);
    }

    /// The cluster has taken these features on, for good. Links to and from nodes that lack them end.
    pub fn require_features(&self, features: u64) {
        let me = self.me.get();
        self.me.set(Identity { features_needed: me.features_needed | features, ..me });
    }

    /// What a member can read, as it said when it last connected. Whoever speaks to any shard of this node has done so at the
    /// [`crate::Door`], so that its roster knows all who do.
    pub fn features_of(&self, node: NodeId) -> Option<u64> {
        self.features.borrow().get(&node).copied()
    }

    pub(crate) fn note_features(&self, identity: &Identity) {
        if let Some(node) = identity.node.filter(|_| self.check_member(identity).is_ok()) {
            self.features.borrow_mut().insert(node, identity.features_known);
        }
    }

    /// Whether a node that can read these features may go on speaking.
    pub(crate) fn supports_required_features(&self, features_known: u64) -> bool {
        self.me.get().features_needed & !features_known == 0
    }

    /// Takes these members in place of all that were known. Links to and from others, or to old addresses, end.
    pub fn set_members(&self, members: impl IntoIterator<Item = (NodeId, Member)>) {
        *self.members.borrow_mut() = members.into_iter().collect();
    }

    /// A member.
    pub fn member(&self, node: NodeId) -> Option<Member> {
        self.members.borrow().get(&node).cloned()
    }

    /// A member, and the address at which to call it next.
    pub(crate) fn route(&self, node: NodeId) -> Option<(Member, SocketAddr)> {
        let member = self.member(node)?;
        let next = self.routes.borrow().get(&node).and_then(|route| route.next);
        let address =
            next.filter(|next| member.addresses.contains(next)).or(member.addresses.first().copied())?;
        Some((member, address))
    }

    /// Records that a node answered at an address.
    pub(crate) fn note_reached(&self, identity: &Identity, address: SocketAddr) {
        if let Some(node) = identity.node.filter(|_| self.is_member(identity)) {
            self.routes.borrow_mut().insert(node, Route { next: Some(address), confirmed: Some(address) });
        }
    }

    /// Moves on to a member's next address after a failed attempt. Returns whether the member is known to use the failed one.
    pub(crate) fn note_unreached(&self, node: NodeId, failed: SocketAddr) -> bool {
        let Some((Member { addresses, .. }, current)) = self.route(node) else { return false };
        let mut routes = self.routes.borrow_mut();
        let route = routes.entry(node).or_default();
        if current == failed {
            route.next = addresses.iter().skip_while(|address| **address != failed).nth(1).copied();
        }
        addresses == [failed] || route.confirmed == Some(failed)
    }

    /// Whether a node belongs to this cluster, with the directory that its number is known with.
    fn is_member(&self, identity: &Identity) -> bool {
        identity.cluster == self.me().cluster && self.check_member(identity).is_ok()
    }

    /// Who wants the number of a member whose directory he does not have, since the last call. He knows the secret, and has no
    /// other place: his disk was lost.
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

    /// Whether an address may be listened on, or called: without a secret only this machine's own.
    ///
    /// # Errors
    /// Says how to get a secret.
    pub fn check_address(&self, address: SocketAddr) -> Result<()> {
        if self.secret.is_some() || address.ip().to_canonical().is_loopback() {
            return Ok(());
        }
        let message = format!(
            "peers at {address} need a secret, because whoever speaks there can vote: put the same secret of 16 bytes or \
             more into a file on every node and name it, or use a loopback address"
        );
        Err(Error::new(Code::InvalidSetting, message))
    }

    /// The member that a node is which has proven to be of this cluster.
    pub(crate) fn check_member(&self, identity: &Identity) -> Result<Member> {
        let Some(node) = identity.node else {
            return Err(not_a_member(
                "a node without a number may not speak: let it join the cluster first".into(),
            ));
        };
        match self.member(node) {
            Some(member) if member.directory == identity.directory => Ok(member),
            Some(member) => Err(not_a_member(format!(
                "node {node} is known with data directory {}, and this one is {}: start it with its own directory; an empty one \
                 gets the number when the node has been silent for some seconds",
                member.directory, identity.directory
            ))),
            None => Err(not_a_member(format!("node {node} is no member of this cluster: let it join first"))),
        }
    }
}

fn not_a_member(message: String) -> Error {
    Error::new(Code::InvalidRequest, message)
}
