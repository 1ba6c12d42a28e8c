//! Membership inquiries, which return a node's id and the cluster's member list. An empty directory joins
//! with one. A member sends one when it knows no controller, since all nodes that it knew may have been
//! replaced while it was offline; this is also how it learns that it was removed. Both sides of an inquiry
//! learn each other's current address.

use crate::addresses::try_each;
use crate::assembly::NodeContext;
use crate::cluster::ClusterConfig;
use crate::peers::PeerLinks;
use bytes::Bytes;
use flumen_engine::Shard;
use flumen_engine::metadata::{Address, JoinNode, Member, MetadataView, NodeState, TopologyChange};
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Kind, NodeId, RaftGroupId, Result};
use flumen_peers::{Identity, Roster, inquire};
use flumen_rpc::{ChangeMetadata, Router};
use rkyv::rancor::Failure;
use rkyv::{Archive, Deserialize, Serialize};
use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;
use uuid::Uuid;

/// The delay between attempts to join.
const JOIN_RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// One in this many failed attempts is logged.
const LOG_EVERY_ATTEMPTS: usize = 40;
/// How often a member checks whether it needs to send an inquiry.
const INQUIRY_INTERVAL: Duration = Duration::from_secs(1);
/// A non-voter sends an inquiry once in this many checks, even if it knows a controller.
const NON_VOTER_CHECK_EVERY: usize = 5;

/// The members of a cluster, as one node knows them.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default)]
pub(crate) struct MemberList {
    pub(crate) cluster: Uuid,
    /// The metadata version; 0 before the bootstrap.
    pub(crate) version: u64,
    pub(crate) nodes: Vec<ListedNode>,
}

/// A node that is allowed to connect.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub(crate) struct ListedNode {
    pub(crate) node: NodeId,
    pub(crate) directory: Uuid,
    pub(crate) is_replacement: bool,
    pub(crate) address: Option<Address>,
}

impl MemberList {
    pub(crate) fn of(view: &MetadataView) -> MemberList {
        let nodes = view.nodes().iter().filter(|node| node.state != NodeState::Lost);
        let nodes = nodes.map(|node| ListedNode {
            node: node.id,
            directory: node.directory,
            is_replacement: node.joined_later,
            address: node.peer_address().cloned(),
        });
        MemberList {
            cluster: view.identity().map(|identity| identity.cluster).unwrap_or_default(),
            version: view.version(),
            nodes: nodes.collect(),
        }
    }

    fn number_of(&self, directory: Uuid) -> Option<NodeId> {
        self.nodes.iter().find(|listed| listed.directory == directory).map(|listed| listed.node)
    }
}

/// The response to an inquiry. The request is the sender's advertised peer address.
#[derive(Archive, Serialize, Deserialize, Debug)]
enum InquiryResponse {
    Nodes(MemberList),
    /// The sender was removed from this cluster.
    Removed,
    Refused(Error),
}

fn is_removed_or_lost(view: &MetadataView, node: NodeId) -> bool {
    view.is_removed(node) || view.node(node).is_some_and(|node| node.state == NodeState::Lost)
}

fn unreadable(_: Failure) -> Error {
    Error::new(
        Code::InvalidRequest,
        "failed to decode a membership inquiry or its response; run the same release on all nodes",
    )
}

/// Handles the inquiries of other nodes.
pub(crate) struct InquiryHandler<B: IoBackend> {
    pub(crate) cluster: ClusterConfig,
    pub(crate) peers: Weak<PeerLinks<B>>,
    pub(crate) shard: Weak<Shard<B>>,
    pub(crate) router: Weak<Router<B>>,
}

impl<B: IoBackend> InquiryHandler<B> {
    pub(crate) async fn handle(self: Rc<Self>, identity: Identity, request: Bytes) -> Vec<u8> {
        let response = match rkyv::from_bytes::<Address, Failure>(&request) {
            Ok(address) => self.admit(identity, address).await,
            Err(failure) => Err(unreadable(failure)),
        };
        rkyv::to_bytes::<Failure>(&response.unwrap_or_else(InquiryResponse::Refused))
            .expect("serializing to memory cannot fail")
            .to_vec()
    }

    async fn admit(&self, identity: Identity, address: Address) -> Result<InquiryResponse> {
        let (Some(peers), Some(shard), Some(router)) =
            (self.peers.upgrade(), self.shard.upgrade(), self.router.upgrade())
        else {
            return Err(Error::new(Code::Closed, "the node is shutting down"));
        };
        let controller = shard.require_controller()?;
        let view = controller.view();
        let id = identity.node.unwrap_or_default();
        peers.discover(&self.cluster, &view, &identity, address.clone());
        if !view.is_cluster() || view.node(shard.node()).is_none_or(|own| own.peer_address().is_none()) {
            return Err(Error::new(Code::NotReady, "the node at that address is still starting"));
        }
        let has_new_address = view.node(id).is_some_and(|node| {
            node.directory == identity.directory && node.offline && node.peer_address() != Some(&address)
        });
        let member = Member {
            id,
            directory: identity.directory,
            shards: identity.shards,
            batch_bytes_max: identity.batch_bytes_max,
        };
        let join = TopologyChange::Join(JoinNode {
            member,
            peers: address,
            rebalances: shard.live().limits.auto_balance,
        });
        let join = async move { router.call_controller(ChangeMetadata(Box::new(join.into()))).await };
        match identity.cluster {
            None => join.await?,
            Some(cluster) if Some(cluster) != view.identity().map(|identity| identity.cluster) => {}
            Some(_) if is_removed_or_lost(&view, id) => return Ok(InquiryResponse::Removed),
            // The sender cannot announce its new address before the controller reaches it. The response must
            // not wait for a controller.
            Some(_) if has_new_address && view.has_reassignments() => drop(shard.backend().spawn(join)),
            Some(_) => {}
        }
        // A controller soon records all addresses. Until there is one, nodes that only know this one learn of
        // each other here.
        Ok(InquiryResponse::Nodes(match shard.leader_of(RaftGroupId::METADATA) {
            Some(_) => MemberList::of(&controller.view()),
            None => peers.member_list_with_discovered(&controller.view()),
        }))
    }
}

async fn send_inquiry<B: IoBackend>(
    backend: &B,
    cluster: &ClusterConfig,
    roster: &Roster,
    address: SocketAddr,
) -> Result<(Identity, InquiryResponse)> {
    let request =
        rkyv::to_bytes::<Failure>(&cluster.own_address()).expect("serializing to memory cannot fail");
    let (identity, bytes) = inquire(backend, roster, address, &request).await?;
    Ok((identity, rkyv::from_bytes::<InquiryResponse, Failure>(&bytes).map_err(unreadable)?))
}

/// Requests admission to the cluster until this node has an id.
///
/// # Errors
/// The cluster rejects the node permanently, or `is_stopping` returns true.
pub(crate) async fn request_admission<B: IoBackend>(
    backend: &B,
    cluster: &ClusterConfig,
    roster: &Roster,
    is_stopping: impl Fn() -> bool,
) -> Result<(NodeId, MemberList)> {
    for (attempt, at) in cluster.join.iter().cycle().enumerate().take_while(|_| !is_stopping()) {
        // A name may stand for several nodes, of which only some can admit this one yet.
        let request_at = async |address| match send_inquiry(backend, cluster, roster, address).await?.1 {
            InquiryResponse::Refused(error) => Err(error),
            response => Ok(response),
        };
        match try_each(&*cluster.resolver, at, request_at).await {
            Ok(InquiryResponse::Nodes(member_list))
                if let Some(node) = member_list.number_of(roster.me().directory) =>
            {
                return Ok((node, member_list));
            }
            Err(error) if error.kind() == Kind::Invalid || error.code == Code::LimitReached => {
                return Err(Error::new(
                    Code::InvalidSetting,
                    format!("failed to join the cluster at {at}: {}", error.message),
                ));
            }
            Err(error) if attempt % LOG_EVERY_ATTEMPTS < cluster.join.len() => {
                tracing::warn!(
                    %at,
                    %error,
                    "failed to join the cluster, retrying; --join needs the --peer address of a running node"
                );
            }
            _ => {}
        }
        backend.sleep(JOIN_RETRY_INTERVAL).await;
    }
    Err(Error::new(Code::Closed, "the node is shutting down"))
}

/// Sends inquiries whenever this node's member list may be stale. Stops the node if it is no longer a member.
pub(crate) struct Inquirer<B: IoBackend> {
    backend: B,
    context: NodeContext,
    peers: Rc<PeerLinks<B>>,
    shard: Weak<Shard<B>>,
    /// Addresses from the latest response that are not in the local metadata. They count only once a node
    /// responds there.
    hints: RefCell<Vec<Address>>,
    /// Why the node must stop, once a response has shown it.
    fatal: RefCell<Option<String>>,
}

impl<B: IoBackend> Inquirer<B> {
    pub(crate) fn new(
        backend: B,
        context: NodeContext,
        peers: Rc<PeerLinks<B>>,
        shard: Weak<Shard<B>>,
    ) -> Rc<Self> {
        Rc::new(Inquirer {
            backend,
            context,
            peers,
            shard,
            hints: RefCell::default(),
            fatal: RefCell::default(),
        })
    }

    /// Sends at most one periodic inquiry per second, to each candidate in turn, until the node stops.
    pub(crate) async fn run(self: Rc<Self>) {
        let Some(cluster) = &self.context.config.cluster else { return };
        let mut sent = 0;
        for turn in 0.. {
            let Some(shard) = self.shard.upgrade().filter(|_| !self.context.handle.is_stopped()) else {
                return;
            };
            let Some(view) = shard.controller().map(|controller| controller.view()) else { return };
            if let Some(message) =
                self.fatal.take().or_else(|| is_removed_or_lost(&view, shard.node()).then(|| self.removed()))
            {
                return self.context.observer.failed(Error::new(Code::InvalidSetting, message));
            }
            let targets = self.targets(cluster, &shard, &view, turn);
            drop(shard);
            if !targets.is_empty() {
                // In the background: an old address may drop packets, and must not delay the other
                // candidates.
                drop(self.backend.spawn(self.clone().inquire(targets[sent % targets.len()], view)));
                sent += 1;
            }
            self.backend.sleep(INQUIRY_INTERVAL).await;
        }
    }

    /// The addresses to which an inquiry should be sent now.
    fn targets(
        &self,
        cluster: &ClusterConfig,
        shard: &Shard<B>,
        view: &MetadataView,
        turn: usize,
    ) -> Vec<SocketAddr> {
        let me = shard.node();
        // A non-voter has no election timeout, so it never notices a missing leader.
        let must_verify = turn.is_multiple_of(NON_VOTER_CHECK_EVERY)
            && view.has_reassignments()
            && !shard.voters().contains(&me);
        // Until its new address is committed, it may know a controller that it cannot reach.
        let recorded = view.node(me).and_then(|own| own.peer_address());
        let has_moved = recorded.is_some_and(|recorded| *recorded != cluster.own_address());
        let has_controller = shard.leader_of(RaftGroupId::METADATA).is_some() && !must_verify && !has_moved;
        // The offline nodes may have declared this node lost and continued without it.
        let others = view.nodes().iter().filter(|node| node.id != me && (!has_controller || node.offline));
        let is_new = view.nodes().len() == 1 && turn < 2 * cluster.join.len();
        let hints = self.hints.borrow();
        let seeds = cluster.join.iter().filter(|_| !has_controller || is_new);
        let all = seeds
            .chain(hints.iter().filter(|_| !has_controller))
            .chain(others.filter_map(|node| node.peer_address()));
        all.flat_map(|at| cluster.resolver.resolve_all(&at.host, at.port)).collect()
    }

    async fn inquire(self: Rc<Self>, address: SocketAddr, view: MetadataView) {
        let Some(cluster) = &self.context.config.cluster else { return };
        let Ok((identity, response)) =
            send_inquiry(&self.backend, cluster, self.peers.roster(), address).await
        else {
            return;
        };
        let reached = Address { host: address.ip().to_string(), port: address.port() };
        self.peers.discover(cluster, &view, &identity, reached);
        match response {
            InquiryResponse::Removed => drop(self.fatal.replace(Some(self.removed()))),
            InquiryResponse::Nodes(member_list)
                if Some(member_list.cluster) == self.peers.roster().me().cluster =>
            {
                let others = member_list
                    .nodes
                    .iter()
                    .filter(|listed| Some(listed.node) != self.peers.roster().me().node);
                let moved = others.filter_map(|ListedNode { node, address, .. }| {
                    address.clone().filter(|address| {
                        view.node(*node).and_then(|node| node.peer_address()) != Some(address)
                    })
                });
                self.hints.replace(moved.collect());
                self.peers.update_member_list(member_list);
            }
            InquiryResponse::Nodes(MemberList { cluster, .. }) if view.nodes().len() == 1 => {
                let data = self.context.config.data.display();
                self.fatal.replace(Some(format!(
                    "{data} belongs to a cluster of its own and cannot join cluster {cluster}; give \
                     this node an empty directory"
                )));
            }
            _ => {}
        }
    }

    fn removed(&self) -> String {
        let me = self.peers.roster().me().node.unwrap_or_default();
        let data = self.context.config.data.display();
        format!(
            "node {me} was removed from its cluster; to reuse this machine, empty {data} and any further \
             data directory, and start it with --join. After `flumen cluster recover`, they may have the \
             only copy of lost records"
        )
    }
}
