//! How a data directory becomes a cluster member. The node identifies its peers and stores the result before
//! it first votes. It joins an existing cluster, starts one alone, or forms one with its initial members, all
//! of which must be online at the same time once.

use crate::addresses::{Names, try_each};
use crate::directory::shard_spec;
use crate::join::{InquiryResponse, inquire_about_claim};
use crate::peers::PeerLinks;
use crate::replace::FINAL_REFUSAL;
use crate::{Advertised, NodeConfig};
use flumen_engine::metadata::Address;
use flumen_io::IoBackend;
use flumen_log::superblock::{FEATURES_KNOWN, FEATURES_OF_MEMBERS, Member, Superblock};
use flumen_model::{Code, Error, NodeId, Result, ShardId};
use flumen_peers::{Identity, Roster, Secret, introduce, verify_membership};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The delay between attempts to reach all initial members.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Members that run have responded by then.
const FIRST_RESPONSE_TIME: Duration = Duration::from_millis(50);
/// One in this many failed attempts is logged.
const LOG_EVERY_ATTEMPTS: u32 = 40;

/// The cluster settings of a node.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// The node id, if configured. Initial members must have one.
    pub node: Option<NodeId>,
    /// The address on which it listens for peers.
    pub listen: SocketAddr,
    /// The initial members, including this node, with their peer addresses. Empty if the node does not form a
    /// cluster.
    pub members: BTreeMap<NodeId, Address>,
    /// Seed nodes through which an empty directory joins. With no seeds and no `members`, the node starts a
    /// cluster that others can join.
    pub join: Vec<Address>,
    /// An empty directory may discard the sole replicas of the node that it replaces, and may take that node's
    /// id at another address.
    pub accepts_loss: bool,
    /// The node's failure domain; empty if unknown.
    pub rack: String,
    /// The advertised peer address, if `members` does not give it.
    pub peer_advertised: Option<Advertised>,
    /// The advertised address for native clients, if it differs from the listen address.
    pub native_advertised: Option<Advertised>,
    /// The shared secret that authenticates peers; `None` is allowed only on loopback.
    pub secret: Option<Secret>,
    /// Resolves host names.
    pub resolver: Arc<dyn Names>,
}

impl ClusterConfig {
    /// This node's advertised peer address.
    pub(crate) fn own_address(&self) -> Address {
        match (&self.peer_advertised, self.node.and_then(|node| self.members.get(&node))) {
            (None, Some(known)) => known.clone(),
            (advertised, _) => advertised_address(advertised.as_ref(), self.listen),
        }
    }
}

/// The address to advertise for a listener.
pub(crate) fn advertised_address(advertised: Option<&Advertised>, at: SocketAddr) -> Address {
    let host = advertised.map_or_else(|| at.ip().to_string(), |advertised| advertised.host.clone());
    Address { host, port: advertised.and_then(|advertised| advertised.port).unwrap_or(at.port()) }
}

/// The identity that a node presents to its peers.
pub(crate) fn identity(cluster: &ClusterConfig, superblock: &Superblock) -> Identity {
    Identity {
        cluster: superblock.member.is_some().then_some(superblock.cluster_id),
        node: superblock.member.as_ref().map(|member| member.node).or(cluster.node),
        directory: superblock.directory_id,
        shards: superblock.shards,
        batch_bytes_max: flumen_engine::batch_bytes_max(superblock.journal_file_bytes) as u32,
        // The directory has enabled the cluster's features.
        features_needed: superblock.features & !FEATURES_OF_MEMBERS,
        features_known: FEATURES_KNOWN,
        accepts_loss: cluster.accepts_loss && superblock.member.is_none(),
    }
}

/// The cluster id that clients see. A standalone node uses its directory id.
pub(crate) fn cluster_id(superblock: &Superblock) -> uuid::Uuid {
    if superblock.member.is_some() { superblock.cluster_id } else { superblock.directory_id }
}

/// Makes a directory a member of the configured cluster, unless it already is.
///
/// # Errors
/// The directory belongs to another cluster or node, or `is_stopping` returns true meanwhile.
pub(crate) async fn join<B: IoBackend>(
    backend: &B,
    config: &NodeConfig,
    cluster: &ClusterConfig,
    peers: &PeerLinks<B>,
    superblock: Superblock,
    is_stopping: impl Fn() -> bool,
) -> Result<Superblock> {
    let is_founder = cluster.members.is_empty() && cluster.join.is_empty();
    if superblock.member.is_none() && !is_founder {
        refuse_used(backend, config, &superblock).await?;
    }
    let (id, member) = match &superblock.member {
        // Only verifies that the configured node id matches the directory.
        Some(member) => (
            superblock.cluster_id,
            Member { node: cluster.node.unwrap_or(member.node), known: member.known.clone() },
        ),
        None if is_founder && cluster.node.is_some_and(|node| node != NodeId::FIRST) => {
            return Err(Error::new(
                Code::InvalidSetting,
                "the node that starts a cluster must be node 1; omit --node, or pass --join with the \
                 address of an existing node",
            ));
        }
        None if is_founder => (
            superblock.directory_id,
            Member { node: NodeId::FIRST, known: vec![(NodeId::FIRST, superblock.directory_id)] },
        ),
        None if cluster.join.is_empty() => {
            form_cluster(backend, cluster, peers.roster(), is_stopping).await?
        }
        None => {
            let (node, member_list) =
                crate::join::request_admission(backend, cluster, peers.roster(), is_stopping).await?;
            let id = member_list.cluster;
            peers.update_member_list(member_list);
            (id, Member { node, known: Vec::new() })
        }
    };
    Superblock::join(backend, &config.data, id, &member).await?;
    let joined = Superblock::load(backend, &config.data).await?;
    joined.ok_or_else(|| {
        Error::new(Code::LogFailed, "the superblock disappeared while the node was joining its cluster")
    })
}

/// Rejects a directory that was used standalone: its metadata would conflict with the cluster's.
async fn refuse_used<B: IoBackend>(backend: &B, config: &NodeConfig, superblock: &Superblock) -> Result<()> {
    let spec = shard_spec(&config.data, superblock, ShardId(0), &config.limits);
    if flumen_engine::inspect(backend, spec).await?.raft_groups.is_empty() {
        return Ok(());
    }
    let message = format!(
        "{} belongs to a standalone node with topics of its own; start it with only --peer and let the \
         other nodes --join it, or give this node an empty directory",
        config.data.display()
    );
    Err(Error::new(Code::InvalidRequest, message))
}

/// Waits until all initial members have identified themselves, and returns the cluster id and this node's
/// membership.
async fn form_cluster<B: IoBackend>(
    backend: &B,
    cluster: &ClusterConfig,
    roster: &Rc<Roster>,
    is_stopping: impl Fn() -> bool,
) -> Result<(uuid::Uuid, Member)> {
    let responses = keep_identifying(backend, cluster, roster);
    let mut logged = BTreeSet::new();
    for attempt in 0u32.. {
        backend.sleep(if attempt == 0 { FIRST_RESPONSE_TIME } else { RETRY_INTERVAL }).await;
        let latest = responses.borrow().clone();
        let absent = latest.values().find_map(|response| response.clone().err());
        let identified =
            latest.into_iter().filter_map(|(node, response)| Some((node, response.ok()?))).collect();
        let obstacle = check_claim(backend, cluster, roster, &identified).await?;
        match agree_on_cluster(backend, roster, identified, absent).await {
            Ok(agreed) => return Ok(agreed),
            Err(_) if let Some(error) = obstacle => {
                if logged.insert(error.message.clone()) {
                    tracing::warn!(%error, "failed to take over the node id; retrying");
                }
            }
            Err(error) if attempt.is_multiple_of(LOG_EVERY_ATTEMPTS) => {
                tracing::info!(
                    %error,
                    "waiting for the other initial members; all must be online to form the cluster"
                );
            }
            Err(_) => {}
        }
        if is_stopping() {
            return Err(Error::new(Code::Closed, "the node is shutting down"));
        }
    }
    unreachable!("the loop retries forever")
}

/// Initial members, each with the address at which it has responded.
type Identified = BTreeMap<NodeId, (SocketAddr, Identity)>;

/// Requests the identity of each other initial member in turn.
pub(crate) async fn identify_members<B: IoBackend>(
    backend: &B,
    cluster: &ClusterConfig,
    roster: &Roster,
) -> Result<Identified> {
    let mut identified = Identified::new();
    for (&node, at) in cluster.members.iter().filter(|(node, _)| Some(**node) != cluster.node) {
        identified.insert(node, identify(backend, roster, &*cluster.resolver, node, at).await?);
    }
    Ok(identified)
}

/// The latest result for each other initial member.
type Responses = RefCell<BTreeMap<NodeId, Result<(SocketAddr, Identity)>>>;

/// Keeps requesting the identities of the other initial members, while the result exists. Each has its own task,
/// so that a silent one does not let this node's claim to its id expire at the others.
fn keep_identifying<B: IoBackend>(
    backend: &B,
    cluster: &ClusterConfig,
    roster: &Rc<Roster>,
) -> Rc<Responses> {
    let responses = Rc::<Responses>::default();
    for (&node, at) in cluster.members.iter().filter(|(node, _)| Some(**node) != cluster.node) {
        let pending =
            Error::new(Code::NotReady, format!("node {node} at {}:{} has not responded", at.host, at.port));
        responses.borrow_mut().insert(node, Err(pending));
        let core = backend.clone();
        let roster = roster.clone();
        let resolver = cluster.resolver.clone();
        let at = at.clone();
        let responses = Rc::downgrade(&responses);
        drop(backend.spawn(async move {
            while responses.strong_count() > 0 {
                let response = identify(&core, &roster, &*resolver, node, &at).await;
                responses.upgrade().inspect(|all| drop(all.borrow_mut().insert(node, response)));
                core.sleep(RETRY_INTERVAL).await;
            }
        }));
    }
    responses
}

async fn identify<B: IoBackend>(
    backend: &B,
    roster: &Roster,
    resolver: &dyn Names,
    node: NodeId,
    at: &Address,
) -> Result<(SocketAddr, Identity)> {
    let introduce_at = async |address| {
        let identity = introduce(backend, roster, address).await.map_err(|error| {
            Error::new(error.code, format!("node {node} at {}:{}: {}", at.host, at.port, error.message))
        })?;
        if identity.node != Some(node) || identity.directory == roster.me().directory {
            let is = identity.node.map_or("a node without an id".to_owned(), |is| format!("node {is}"));
            let message = format!("found {is} at {}:{}, but expected node {node}", at.host, at.port);
            return Err(Error::new(Code::InvalidRequest, message));
        }
        Ok((address, identity))
    };
    try_each(resolver, at, introduce_at).await
}

/// Asks a member of an existing cluster why this directory does not get its node id, and returns a reason that
/// may pass.
///
/// # Errors
/// The id was removed, or the refusal is final. The node would wait forever.
async fn check_claim<B: IoBackend>(
    backend: &B,
    cluster: &ClusterConfig,
    roster: &Roster,
    identified: &Identified,
) -> Result<Option<Error>> {
    let member = identified.values().find_map(|(address, identity)| Some((*address, identity.cluster?)));
    let Some(member) = member else { return Ok(None) };
    let node = cluster.node.unwrap_or_default();
    let message = match inquire_about_claim(backend, cluster, roster, member).await {
        Some(InquiryResponse::Removed) => format!(
            "node {node} was removed from its cluster, and its id is never used again; start it without --node and \
             --initial-cluster, and with `--join {}`",
            member.0
        ),
        Some(InquiryResponse::Refused(error)) if error.code == FINAL_REFUSAL => {
            format!("failed to start as node {node} on an empty directory: {error}")
        }
        Some(InquiryResponse::Refused(error)) if error.code == Code::Busy => return Ok(Some(error)),
        _ => return Ok(None),
    };
    Err(Error::new(Code::InvalidSetting, message))
}

/// Determines the cluster id. It is the first node's directory id, unless some members already belong to a
/// cluster. These must then accept this node as a member. If it has lost its disk they eventually will, since its
/// introduction has started the replacement. Only then may an initial member be `absent`: it may have been removed.
async fn agree_on_cluster<B: IoBackend>(
    backend: &B,
    roster: &Roster,
    identified: Identified,
    absent: Option<Error>,
) -> Result<(uuid::Uuid, Member)> {
    let me = roster.me();
    let node = me.node.expect("an initial member has a node id");
    let directories = identified.iter().map(|(node, (_, identity))| (*node, identity.directory));
    let mut known: BTreeMap<_, _> = directories.chain([(node, me.directory)]).collect();
    let first_directory = known.values().next().copied().expect("this node is a member");
    let id = identified.values().find_map(|(_, identity)| identity.cluster).unwrap_or(first_directory);
    let mut is_replacement = false;
    for (address, _) in identified.values().filter(|(_, identity)| identity.cluster.is_some()) {
        is_replacement |= verify_membership(backend, roster, *address, id).await?;
    }
    if is_replacement {
        known.remove(&node);
    } else if let Some(error) = absent {
        return Err(error);
    }
    Ok((id, Member { node, known: known.into_iter().collect() }))
}
