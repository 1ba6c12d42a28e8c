//! One core's links to the other nodes. Raft messages use the links of its shards, and RPC uses links of the
//! core's own. The first core resolves the members' addresses and publishes them to all cores.

use crate::addresses::DiscoveredAddresses;
use crate::assembly::NodeContext;
use crate::cluster::{ClusterConfig, identity};
use crate::core_message::{Channels, CoreMessage};
use crate::heartbeats::NodeHeartbeats;
use crate::join::{ListedNode, MemberList};
use bytes::Bytes;
use flumen_engine::metadata::{Address, MetadataView};
use flumen_engine::{CatchUpSource, CompactedChunk, Peers, Records, ResponseFuture, Shard};
use flumen_io::IoBackend;
use flumen_log::superblock::{FEATURES_OF_MEMBERS, Superblock};
use flumen_model::{Code, Error, NodeId, Offset, RaftGroupId, Result, ShardId};
use flumen_peers::{
    Handoff, Heartbeat, Identity, LinkHandler, Links, Member, PeerListener, PeerSecurity, Responder, Roster,
};
use flumen_replication::{Message, ReplicaId};
use flumen_rpc::{CompactedRecords, FetchSnapshot, MissingRecords, Request, Router};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::{Rc, Weak};
use std::time::Duration;

/// How often the members' addresses are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The links of one core and its shards.
pub(crate) struct PeerLinks<B: IoBackend> {
    roster: Rc<Roster>,
    links: RefCell<BTreeMap<ShardId, Rc<Links<B>>>>,
    /// The links for this core's RPC requests.
    own: RefCell<Option<Rc<Links<B>>>>,
    /// The newest member list received from another node.
    latest_member_list: RefCell<MemberList>,
    discovered: RefCell<DiscoveredAddresses>,
}

impl<B: IoBackend> PeerLinks<B> {
    /// Starts with this node's identity and no members.
    pub(crate) fn new(
        context: &NodeContext,
        cluster: &ClusterConfig,
        superblock: &Superblock,
    ) -> PeerLinks<B> {
        let mut roster = Roster::new(identity(cluster, superblock), cluster.secret.clone());
        if let Some(security) = &context.config.security
            && let Some(tls) = security.node.tls()
        {
            let secrets = security.peer_secrets.clone();
            let is_required = context.is_peer_tls_required.clone();
            roster = roster.with_security(PeerSecurity { tls: tls.clone(), secrets, is_required });
        }
        let (links, own, latest_member_list, discovered) = Default::default();
        PeerLinks { roster: Rc::new(roster), links, own, latest_member_list, discovered }
    }

    pub(crate) fn roster(&self) -> &Rc<Roster> {
        &self.roster
    }

    /// Enables RPC from this core to the shards of other nodes.
    pub(crate) fn connect_core(&self, backend: &B, router: &Rc<Router<B>>) {
        let inbound = Rc::new(RpcInbound { router: Rc::downgrade(router) });
        let links = Links::new(backend.clone(), self.roster.clone(), inbound);
        *self.own.borrow_mut() = Some(links.clone());
        let me = self.roster.me().node.unwrap_or_default();
        router.connect_nodes(me, move |(node, shard), frame| links.send_request(node, shard, frame));
    }

    /// Connects a shard of this core with those of other nodes. The links of shard 0 also carry the node's
    /// heartbeats.
    pub(crate) fn connect(
        &self,
        backend: &B,
        router: &Rc<Router<B>>,
        shard: &Rc<Shard<B>>,
        heartbeats: Option<Rc<NodeHeartbeats<B>>>,
    ) {
        let inbound = Rc::new(ShardInbound {
            shard: Rc::downgrade(shard),
            router: Rc::downgrade(router),
            heartbeats: heartbeats.clone(),
        });
        let links = Links::new(backend.clone(), self.roster.clone(), inbound);
        links.keep_idle_links_open();
        if let Some(heartbeats) = heartbeats {
            drop(backend.spawn(heartbeats.run(links.clone(), self.roster.clone())));
        }
        shard.connect_peers(Rc::new(ShardOutbound { links: links.clone() }));
        shard.jobs().catch_up.connect_sources(Rc::new(ReplicaSource { router: Rc::downgrade(router) }));
        self.links.borrow_mut().insert(shard.id(), links);
    }

    /// Serves a connection that another node has opened to a shard of this core.
    pub(crate) fn serve(&self, handoff: Handoff<B::Parts>) {
        if let Some(links) = self.links.borrow().get(&handoff.shard) {
            links.serve(handoff);
        }
    }

    /// Sets the members with their addresses, and the cluster's finalized features, which all of them must
    /// support.
    pub(crate) fn set_members(&self, members: &[(NodeId, Member)], finalized: u64) {
        self.roster.set_members(members.iter().cloned());
        self.roster.require_features(finalized & !FEATURES_OF_MEMBERS);
    }

    /// Stores a member list, which is used until the local metadata reaches its version.
    pub(crate) fn update_member_list(&self, member_list: MemberList) {
        if member_list.version > self.latest_member_list.borrow().version {
            self.latest_member_list.replace(member_list);
        }
    }

    /// Records the address of a node that has just proven its identity, if it is a member and the metadata
    /// has another one.
    pub(crate) fn discover(
        &self,
        cluster: &ClusterConfig,
        view: &MetadataView,
        identity: &Identity,
        at: Address,
    ) {
        let me = self.roster.me();
        let node = identity.node.filter(|_| identity.cluster == me.cluster && identity.node != me.node);
        if let Some(node) =
            node.and_then(|id| view.node(id)).filter(|node| node.directory == identity.directory)
        {
            self.discovered.borrow_mut().note(&*cluster.resolver, node, at);
        }
    }

    /// The member list, with the addresses that this node has discovered.
    pub(crate) fn member_list_with_discovered(&self, view: &MetadataView) -> MemberList {
        let mut member_list = MemberList::of(view);
        let discovered = self.discovered.borrow();
        for listed in &mut member_list.nodes {
            listed.address = discovered.get(listed.node).cloned().or(listed.address.take());
        }
        member_list
    }

    /// The members and their addresses. This node is included, since a partition may be reassigned between
    /// two of its shards.
    pub(crate) fn members(
        &self,
        cluster: &ClusterConfig,
        superblock: &Superblock,
        view: &MetadataView,
    ) -> Vec<(NodeId, Member)> {
        let latest_member_list = self.latest_member_list.borrow();
        let mut nodes = if latest_member_list.version > view.version() {
            latest_member_list.nodes.clone()
        } else {
            MemberList::of(view).nodes
        };
        if nodes.is_empty() {
            let first = superblock.member.iter().flat_map(|member| &member.known);
            nodes.extend(first.map(|&(node, directory)| ListedNode {
                node,
                directory,
                is_replacement: false,
                address: None,
            }));
        }
        let mut discovered = self.discovered.borrow_mut();
        discovered.prune(view);
        let found =
            nodes.into_iter().filter_map(|ListedNode { node, directory, is_replacement, address }| {
                let addresses = match (Some(node) == self.roster.me().node, cluster.listen) {
                    (true, any) if any.ip().is_unspecified() => {
                        vec![SocketAddr::new(Ipv4Addr::LOCALHOST.into(), any.port())]
                    }
                    (true, own) => vec![own],
                    (false, _) => {
                        // The current configuration may be newer than the address that the peer announced at
                        // its last start, or older.
                        let known = cluster.members.get(&node).into_iter().chain(&address);
                        let candidates = discovered.get(node).into_iter().chain(known);
                        let mut all = Vec::new();
                        for address in
                            candidates.flat_map(|at| cluster.resolver.resolve_all(&at.host, at.port))
                        {
                            if !all.contains(&address) {
                                all.push(address);
                            }
                        }
                        all
                    }
                };
                (!addresses.is_empty()).then_some((node, Member { directory, is_replacement, addresses }))
            });
        found.collect()
    }

    /// Closes all links.
    pub(crate) fn close(&self) {
        self.links.borrow().values().chain(&*self.own.borrow()).for_each(|links| links.close());
    }
}

/// Inbound traffic for a shard: Raft messages go to the shard, and RPC requests to the router.
struct ShardInbound<B: IoBackend> {
    shard: Weak<Shard<B>>,
    router: Weak<Router<B>>,
    heartbeats: Option<Rc<NodeHeartbeats<B>>>,
}

impl<B: IoBackend> LinkHandler for ShardInbound<B> {
    fn on_message(&self, raft_group: RaftGroupId, message: Message) {
        if let Some(shard) = self.shard.upgrade() {
            shard.receive(raft_group, message);
        }
    }

    fn on_heartbeat(&self, node: NodeId, heartbeat: Heartbeat) {
        self.heartbeats.iter().for_each(|heartbeats| heartbeats.on_heartbeat(node, &heartbeat));
    }

    fn on_batch_end(&self) {
        self.shard.upgrade().iter().for_each(|shard| shard.flush());
    }

    fn on_message_dropped(&self, raft_group: RaftGroupId, to: ReplicaId, was_snapshot: bool) {
        self.shard.upgrade().iter().for_each(|shard| shard.on_send_failed(raft_group, to, was_snapshot));
    }

    fn on_disconnect(&self, node: NodeId, peer_shard: ShardId, _: bool) {
        self.shard.upgrade().iter().for_each(|shard| shard.peer_events().on_link_down(node, peer_shard));
        if peer_shard == ShardId(0) {
            self.heartbeats.iter().for_each(|heartbeats| heartbeats.on_disconnect(node));
        }
    }

    fn on_process_exit(&self, node: NodeId) {
        self.shard.upgrade().iter().for_each(|shard| shard.peer_events().on_connection_refused(node));
        self.heartbeats.iter().for_each(|heartbeats| heartbeats.on_process_exit(node));
    }

    fn on_request(&self, frame: Bytes, responder: Responder) -> Result<()> {
        match (self.shard.upgrade(), self.router.upgrade()) {
            (Some(shard), Some(router)) => {
                router.serve_remote(shard.id(), frame, move |response| responder.respond(response))
            }
            _ => Err(Error::new(Code::Closed, "the node is shutting down")),
        }
    }
}

/// Inbound RPC responses for this core.
struct RpcInbound<B: IoBackend> {
    router: Weak<Router<B>>,
}

impl<B: IoBackend> LinkHandler for RpcInbound<B> {
    fn on_message(&self, _: RaftGroupId, _: Message) {}

    fn on_message_dropped(&self, _: RaftGroupId, _: ReplicaId, _: bool) {}

    fn on_disconnect(&self, node: NodeId, shard: ShardId, was_sent: bool) {
        self.router.upgrade().iter().for_each(|router| router.fail_calls_to((node, shard), was_sent));
    }

    fn on_response(&self, node: NodeId, shard: ShardId, frame: Bytes) -> Result<()> {
        self.router.upgrade().map_or(Ok(()), |router| router.receive_response((node, shard), frame))
    }
}

/// Passes a shard's outbound Raft messages to its links.
struct ShardOutbound<B: IoBackend> {
    links: Rc<Links<B>>,
}

impl<B: IoBackend> Peers for ShardOutbound<B> {
    fn send(&self, (node, shard): (NodeId, ShardId), raft_group: RaftGroupId, message: Message) {
        self.links.send(node, shard, raft_group, [message]);
    }

    fn send_deferred(&self) {
        self.links.send_deferred();
    }
}

/// Fetches snapshots and missing records from other nodes for a local replica.
struct ReplicaSource<B: IoBackend> {
    router: Weak<Router<B>>,
}

impl<B: IoBackend> ReplicaSource<B> {
    fn call<R: Request>(&self, (node, shard): (NodeId, ShardId), request: R) -> ResponseFuture<R::Response> {
        match self.router.upgrade() {
            Some(router) => Box::pin(router.call_node(node, shard, request)),
            None => Box::pin(async { Err(Error::new(Code::Closed, "the node is shutting down")) }),
        }
    }
}

impl<B: IoBackend> CatchUpSource for ReplicaSource<B> {
    fn snapshot(&self, at: (NodeId, ShardId), raft_group: RaftGroupId) -> ResponseFuture<Bytes> {
        self.call(at, FetchSnapshot(raft_group))
    }

    fn records(
        &self,
        at: (NodeId, ShardId),
        raft_group: RaftGroupId,
        range: (Offset, Offset),
    ) -> ResponseFuture<Records> {
        self.call(at, MissingRecords(raft_group, range))
    }

    fn compacted_records(
        &self,
        at: (NodeId, ShardId),
        raft_group: RaftGroupId,
        range: (Offset, Offset),
    ) -> ResponseFuture<CompactedChunk> {
        self.call(at, CompactedRecords { raft_group, range, is_backup: false })
    }
}

/// Opens the peer listener, on the first core.
pub(crate) async fn open_peer_listener<B: IoBackend>(
    backend: &B,
    context: &NodeContext,
    cluster: &ClusterConfig,
    roster: &Rc<Roster>,
    channels: &Channels<B>,
) -> Result<Rc<PeerListener<B>>> {
    let cores = context.cores;
    let to = channels.clone();
    let send = move |handoff: Handoff<B::Parts>| {
        to.send(usize::from(handoff.shard.0) % cores, CoreMessage::ServePeer(handoff));
    };
    let listener = PeerListener::open(backend.clone(), roster.clone(), cluster.listen, send).await?;
    drop(backend.spawn(listener.clone().run()));
    Ok(listener)
}

/// Publishes the members' addresses and the required features to all cores whenever they change, until the
/// node stops.
pub(crate) async fn publish_members<B: IoBackend>(
    backend: B,
    context: NodeContext,
    (superblock, peers): (Superblock, Rc<PeerLinks<B>>),
    shard: Weak<Shard<B>>,
    channels: Channels<B>,
) {
    let Some(cluster) = &context.config.cluster else { return };
    let mut published = (Vec::new(), 0);
    while let Some(shard) = shard.upgrade().filter(|_| !context.handle.is_stopped()) {
        let view = shard.controller().map(|controller| controller.metadata.with(|metadata| metadata.view()));
        drop(shard);
        let view = view.unwrap_or_default();
        let now = (peers.members(cluster, &superblock, &view), view.features());
        if now != published {
            (0..context.cores)
                .for_each(|core| channels.send(core, CoreMessage::Members(now.0.clone(), now.1)));
            published = now;
        }
        backend.sleep(POLL_INTERVAL).await;
    }
}
