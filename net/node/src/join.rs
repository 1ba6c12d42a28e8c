//! Membership inquiries, which return a node's id and the cluster's member list. An empty directory joins
//! with one. A member sends one when it knows no controller, since all nodes that it knew may have been
//! replaced while it was offline; this is also how it learns that it was removed. Both sides of an inquiry
//! learn each other's current address. The response also tells a copy of a node that it is one. A node that does
//! not know a caller from its own cluster sends an inquiry back.

mod inquirer;
mod moves;

pub(crate) use inquirer::Inquirer;

use crate::addresses::try_each;
use crate::cluster::ClusterConfig;
use crate::old_copies::{Evidence, OldCopyCheck, StopReason};
use crate::peers::PeerLinks;
use crate::replace::DiskReplacement;
use bytes::Bytes;
use flumen_engine::Shard;
use flumen_engine::metadata::{Address, JoinNode, Member, MetadataView, NodeState, TopologyChange};
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Kind, NodeId, RaftGroupId, Result};
use flumen_peers::{Identity, Roster, inquire, inquire_as};
use flumen_rpc::{ChangeMetadata, Router};
use rkyv::rancor::Failure;
use rkyv::{Archive, Deserialize, Serialize};
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;
use uuid::Uuid;

/// The delay between attempts to join.
const JOIN_RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// One in this many failed attempts is logged.
const LOG_EVERY_ATTEMPTS: usize = 40;
/// The status names a copy that has stopped for this long.
const STOPPED_COPY_WARNING_TIME: Duration = Duration::from_secs(3600);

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
pub(crate) enum InquiryResponse {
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
    pub(crate) old_copies: Rc<OldCopyCheck<B>>,
    pub(crate) inquirer: Weak<Inquirer<B>>,
    pub(crate) replacement: Rc<DiskReplacement<B>>,
}

impl<B: IoBackend> InquiryHandler<B> {
    pub(crate) async fn handle(self: Rc<Self>, identity: Identity, request: Bytes) -> Vec<u8> {
        let response = match (rkyv::from_bytes::<Address, Failure>(&request), StopReason::of(&request)) {
            (Ok(address), None) => self.admit(identity, address).await,
            (Ok(address), Some(reason)) => Ok(self.take_notice(reason, identity, &address)),
            (Err(failure), _) => Err(unreadable(failure)),
        };
        let response = rkyv::to_bytes::<Failure>(&response.unwrap_or_else(InquiryResponse::Refused))
            .expect("serializing to memory cannot fail");
        self.old_copies.evidence_for(identity.node.unwrap_or_default()).prepend_to(&response)
    }

    /// Names a copy that stops in this node's log and status.
    fn take_notice(&self, reason: StopReason, identity: Identity, at: &Address) -> InquiryResponse {
        let response = InquiryResponse::Nodes(MemberList::default());
        let Some((shard, node)) = self.shard.upgrade().zip(identity.node) else { return response };
        self.old_copies.on_notice(node, reason);
        let directory = match reason {
            StopReason::Outdated => "an old copy of its directory",
            StopReason::Duplicate => "a copy of the directory on which it already runs",
            StopReason::Replaced => "a directory that the cluster has replaced",
            StopReason::Superseded => "a directory whose copy had taken over",
            StopReason::Diverged => "a directory with another history than the cluster",
        };
        let (host, port) = (&at.host, at.port);
        let warning = format!(
            "node {node} has run at {host}:{port} on {directory} within the last hour, and has stopped there: keep \
             that directory, and see \"An old copy of a node\" in docs/recovery.md"
        );
        tracing::warn!("{warning}");
        let until = shard.backend().now().plus(STOPPED_COPY_WARNING_TIME);
        shard.warnings().set(&format!("copy of node {node}"), warning, Some(until));
        response
    }

    async fn admit(&self, identity: Identity, address: Address) -> Result<InquiryResponse> {
        let (Some(peers), Some(shard), Some(router)) =
            (self.peers.upgrade(), self.shard.upgrade(), self.router.upgrade())
        else {
            return Err(Error::new(Code::Closed, "the node is shutting down"));
        };
        if let Some(refusal) = self.replacement.refusal_of(&identity) {
            return Err(refusal);
        }
        if let Some(inquirer) = self.inquirer.upgrade() {
            inquirer.ask_if_unknown(&identity, &address);
        }
        let controller = shard.require_controller()?;
        let view = controller.view();
        let id = identity.node.unwrap_or_default();
        // A second copy must not take the links away from the one that runs.
        if !self.old_copies.is_running(id) {
            peers.discover(&self.cluster, &view, &identity, address.clone());
        }
        if !view.is_cluster() || view.node(shard.node()).is_none_or(|own| own.peer_address().is_none()) {
            return Err(Error::new(Code::NotReady, "the node at that address is still starting"));
        }
        let has_new_address = view.node(id).filter(|_| id != shard.node()).is_some_and(|node| {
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
            peers: address.clone(),
            rebalances: shard.live().limits.auto_balance,
        });
        let join = async move { router.call_controller(ChangeMetadata(Box::new(join.into()))).await };
        match identity.cluster {
            None => {
                self.replacement.prepare_join(&identity, &address).await?;
                join.await?
            }
            Some(cluster) if Some(cluster) != view.identity().map(|identity| identity.cluster) => {}
            Some(_) if is_removed_or_lost(&view, id) => return Ok(InquiryResponse::Removed),
            // The sender cannot announce its new address before the controller reaches it. The response must
            // not wait for a controller.
            Some(_) if has_new_address => drop(shard.backend().spawn(join)),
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

/// A response to an inquiry, with its sender.
struct Answer {
    identity: Identity,
    response: InquiryResponse,
    /// `None` from an earlier release.
    evidence: Option<Evidence>,
}

fn inquiry_of(cluster: &ClusterConfig) -> Vec<u8> {
    rkyv::to_bytes::<Failure>(&cluster.own_address()).expect("serializing to memory cannot fail").to_vec()
}

async fn send_inquiry<B: IoBackend>(
    backend: &B,
    cluster: &ClusterConfig,
    roster: &Roster,
    address: SocketAddr,
) -> Result<Answer> {
    let (identity, bytes) = inquire(backend, roster, address, &inquiry_of(cluster)).await?;
    let response = rkyv::from_bytes::<InquiryResponse, Failure>(&bytes).map_err(unreadable)?;
    Ok(Answer { identity, response, evidence: Evidence::of(&bytes) })
}

/// The response of the member at an address to an empty directory that claims an id of its cluster.
pub(crate) async fn inquire_about_claim<B: IoBackend>(
    backend: &B,
    cluster: &ClusterConfig,
    roster: &Roster,
    (address, cluster_id): (SocketAddr, Uuid),
) -> Option<InquiryResponse> {
    // With the cluster's id, the inquiry is no request to join.
    let me = Identity { cluster: Some(cluster_id), ..roster.me() };
    let (_, bytes) = inquire_as(backend, roster, &me, address, &inquiry_of(cluster)).await.ok()?;
    rkyv::from_bytes::<InquiryResponse, Failure>(&bytes).ok()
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
        let request_at = async |address| match send_inquiry(backend, cluster, roster, address).await?.response
        {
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
