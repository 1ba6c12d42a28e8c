//! The one question at the door of a cluster: "who am I, and who are you all?" An empty directory gets a number by it. A member asks
//! when it hears of no controller, since all whom it knew may have been replaced while it was away; so it also learns that it was
//! removed. Both sides of such an inquiry learn each other's current address.

use crate::addresses::try_each;
use crate::assembly::NodeContext;
use crate::cluster::ClusterConfig;
use crate::peers::PeerLinks;
use bytes::Bytes;
use flumen_cores::{ChangeMetadata, Router};
use flumen_engine::Shard;
use flumen_engine::metadata::{Address, JoinNode, Member, MetadataView, NodeState, TopologyChange};
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Kind, NodeId, RaftGroupId, Result};
use flumen_peers::{Identity, Roster, inquire};
use rkyv::rancor::Failure;
use rkyv::{Archive, Deserialize, Serialize};
use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;
use uuid::Uuid;

/// Between two tries to join.
const JOIN_RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// So many tries in vain go by between two lines in the log.
const LOG_EVERY_ATTEMPTS: usize = 40;
/// How often a member looks whether it is one.
const INQUIRY_INTERVAL: Duration = Duration::from_secs(1);
/// After so many looks one that does not vote asks around, whatever it believes.
const NON_VOTER_CHECK_EVERY: usize = 5;

/// The nodes of a cluster, as one of them knows.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default)]
pub(crate) struct MemberList {
    pub(crate) cluster: Uuid,
    /// Of the metadata; 0 before their birth.
    pub(crate) version: u64,
    pub(crate) nodes: Vec<ListedNode>,
}

/// A node that may speak.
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
            cluster: view.identity().map(|birth| birth.cluster).unwrap_or_default(),
            version: view.version(),
            nodes: nodes.collect(),
        }
    }

    fn number_of(&self, directory: Uuid) -> Option<NodeId> {
        self.nodes.iter().find(|listed| listed.directory == directory).map(|listed| listed.node)
    }
}

/// What is said to whoever asks. The question is where the others reach him.
#[derive(Archive, Serialize, Deserialize, Debug)]
enum InquiryResponse {
    Nodes(MemberList),
    /// He was a node of this cluster.
    Removed,
    Refused(Error),
}

fn is_removed_or_lost(view: &MetadataView, node: NodeId) -> bool {
    view.is_removed(node) || view.node(node).is_some_and(|node| node.state == NodeState::Lost)
}

fn unreadable(_: Failure) -> Error {
    Error::new(Code::InvalidRequest, "what another node says cannot be read: let all have the same release")
}

/// Answers the inquiries of other nodes.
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
            .expect("memory takes whatever it is given")
            .to_vec()
    }

    async fn admit(&self, identity: Identity, address: Address) -> Result<InquiryResponse> {
        let (Some(peers), Some(shard), Some(router)) =
            (self.peers.upgrade(), self.shard.upgrade(), self.router.upgrade())
        else {
            return Err(Error::new(Code::Closed, "the node is closing"));
        };
        let control = shard.require_controller()?;
        let (view, id) = (control.view(), identity.node.unwrap_or_default());
        peers.discover(&self.cluster, &view, &identity, address.clone());
        if !view.is_cluster() || view.node(shard.node()).is_none_or(|own| own.peer_address().is_none()) {
            return Err(Error::new(Code::NotReady, "the node there is still starting"));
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
            rebalances: shard.limits().auto_balance,
        });
        let join = async move { router.call_controller(ChangeMetadata(Box::new(join.into()))).await };
        match identity.cluster {
            None => join.await?,
            Some(cluster) if Some(cluster) != view.identity().map(|birth| birth.cluster) => {}
            Some(_) if is_removed_or_lost(&view, id) => return Ok(InquiryResponse::Removed),
            // It cannot announce its address before the controller reaches it. The response must not wait for a controller.
            Some(_) if has_new_address && view.has_reassignments() => drop(shard.backend().spawn(join)),
            Some(_) => {}
        }
        // A controller soon records all addresses. Until there is one, nodes that only know this one learn of each other here.
        Ok(InquiryResponse::Nodes(match shard.leader_of(RaftGroupId::METADATA) {
            Some(_) => MemberList::of(&control.view()),
            None => peers.member_list_with_discovered(&control.view()),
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
        rkyv::to_bytes::<Failure>(&cluster.own_address()).expect("memory takes whatever it is given");
    let (identity, bytes) = inquire(backend, roster, address, &request).await?;
    Ok((identity, rkyv::from_bytes::<InquiryResponse, Failure>(&bytes).map_err(unreadable)?))
}

/// Asks for a number until there is one.
///
/// # Errors
/// The cluster refuses for a reason that no time mends, or `is_over` says that the node ends.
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
                    format!("cannot join the cluster at {at}: {}", error.message),
                ));
            }
            Err(error) if attempt % LOG_EVERY_ATTEMPTS < cluster.join.len() => {
                tracing::warn!(%at, %error, "cannot join yet: --join takes the address that a running node has as its --peer");
            }
            _ => {}
        }
        backend.sleep(JOIN_RETRY_INTERVAL).await;
    }
    Err(Error::new(Code::Closed, "the node was told to end"))
}

/// Sends inquiries whenever this node may be out of date. Ends the node when it belongs to the cluster no more.
pub(crate) struct Inquirer<B: IoBackend> {
    backend: B,
    context: NodeContext,
    peers: Rc<PeerLinks<B>>,
    shard: Weak<Shard<B>>,
    /// Addresses from the latest response that the metadata here do not have. They count only once a node answers there.
    hints: RefCell<Vec<Address>>,
    /// Why the node must end, once a response has shown it.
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

    /// Sends at most one periodic inquiry a second, to one candidate after the other, until the node ends.
    pub(crate) async fn run(self: Rc<Self>) {
        let Some(cluster) = &self.context.config.cluster else { return };
        let mut sent = 0;
        for turn in 0.. {
            let Some(shard) = self.shard.upgrade().filter(|_| !self.context.handle.is_stopped()) else {
                return;
            };
            let Some(view) = shard.controller().map(|control| control.view()) else { return };
            if let Some(message) =
                self.fatal.take().or_else(|| is_removed_or_lost(&view, shard.node()).then(|| self.removed()))
            {
                return self.context.observer.failed(Error::new(Code::InvalidSetting, message));
            }
            let targets = self.targets(cluster, &shard, &view, turn);
            drop(shard);
            if !targets.is_empty() {
                // In the background: an old address may drop packets, and must not delay the other candidates.
                drop(self.backend.spawn(self.clone().inquire(targets[sent % targets.len()], view)));
                sent += 1;
            }
            self.backend.sleep(INQUIRY_INTERVAL).await;
        }
    }

    /// The addresses that are worth an inquiry now.
    fn targets(
        &self,
        cluster: &ClusterConfig,
        shard: &Shard<B>,
        view: &MetadataView,
        turn: usize,
    ) -> Vec<SocketAddr> {
        let me = shard.node();
        // One that does not vote never misses its leader.
        let must_verify = turn.is_multiple_of(NON_VOTER_CHECK_EVERY)
            && view.has_reassignments()
            && !shard.voters().contains(&me);
        // Until its new address is committed, it may hear a controller that it cannot reach.
        let recorded = view.node(me).and_then(|own| own.peer_address());
        let has_moved = recorded.is_some_and(|recorded| *recorded != cluster.own_address());
        let has_controller = shard.leader_of(RaftGroupId::METADATA).is_some() && !must_verify && !has_moved;
        // Those who are away may have given this node up, and gone on.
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
                    "{data} is a cluster of its own, and cannot join cluster {cluster}: give this node an empty directory"
                )));
            }
            _ => {}
        }
    }

    fn removed(&self) -> String {
        let (me, data) =
            (self.peers.roster().me().node.unwrap_or_default(), self.context.config.data.display());
        format!(
            "node {me} was removed from its cluster: to use this machine again, empty {data} and start it with --join"
        )
    }
}
