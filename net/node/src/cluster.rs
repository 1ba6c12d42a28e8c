//! How a node takes its place among others: it finds out who they are, and its directory keeps that before it first votes.
//! It joins a cluster, begins one by itself, or forms one with others: then all of them have to be there once.

use crate::addresses::{Names, try_each};
use crate::directory::shard_spec;
use crate::peers::PeerLinks;
use crate::{Advertised, NodeConfig};
use flumen_engine::metadata::Address;
use flumen_io::IoBackend;
use flumen_log::superblock::{FEATURES_KNOWN, FEATURES_OF_MEMBERS, Member, Superblock};
use flumen_model::{Code, Error, NodeId, Result, ShardId};
use flumen_peers::{Identity, Roster, Secret, introduce, verify_membership};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// How long after one try to meet all others comes the next.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// So many tries in vain go by between two lines in the log.
const LOG_EVERY_ATTEMPTS: u32 = 40;

/// A node's place in its cluster.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// Its number, where that is said; one that forms a cluster has one.
    pub node: Option<NodeId>,
    /// Where it listens for the others.
    pub listen: SocketAddr,
    /// The nodes that form the cluster, this one among them, and where the others reach each. Else none.
    pub members: BTreeMap<NodeId, Address>,
    /// Nodes of the cluster that an empty directory joins. With neither, it begins a cluster that others may join.
    pub join: Vec<Address>,
    /// What it fails together with; empty when that is not known.
    pub rack: String,
    /// Where the others reach this one, when `members` does not say it.
    pub peer_advertised: Option<Advertised>,
    /// Where native clients reach this node, when that is not where it listens.
    pub native_advertised: Option<Advertised>,
    /// What all nodes know and strangers do not; none is for one machine.
    pub secret: Option<Secret>,
    /// Finds hosts by their names.
    pub resolver: Arc<dyn Names>,
}

impl ClusterConfig {
    /// Where the others reach this node.
    pub(crate) fn own_address(&self) -> Address {
        match (&self.peer_advertised, self.node.and_then(|node| self.members.get(&node))) {
            (None, Some(known)) => known.clone(),
            (advertised, _) => advertised_address(advertised.as_ref(), self.listen),
        }
    }
}

/// Where others reach what listens there.
pub(crate) fn advertised_address(advertised: Option<&Advertised>, at: SocketAddr) -> Address {
    let backend = advertised.map_or_else(|| at.ip().to_string(), |advertised| advertised.host.clone());
    Address { host: backend, port: advertised.and_then(|advertised| advertised.port).unwrap_or(at.port()) }
}

/// What a node says of itself to others.
pub(crate) fn identity(configured: Option<NodeId>, superblock: &Superblock) -> Identity {
    Identity {
        cluster: superblock.member.is_some().then_some(superblock.cluster_id),
        node: superblock.member.as_ref().map(|member| member.node).or(configured),
        directory: superblock.directory_id,
        shards: superblock.shards,
        batch_bytes_max: flumen_engine::batch_bytes_max(superblock.journal_file_bytes) as u32,
        // The directory has taken on what the cluster has.
        features_needed: superblock.features & !FEATURES_OF_MEMBERS,
        features_known: FEATURES_KNOWN,
    }
}

/// The id that clients know a node's cluster by. A node that is alone is one by itself.
pub(crate) fn cluster_id(superblock: &Superblock) -> uuid::Uuid {
    if superblock.member.is_some() { superblock.cluster_id } else { superblock.directory_id }
}

/// Makes a directory a member of the cluster that is configured, if it is not yet.
///
/// # Errors
/// It belongs elsewhere, or `is_over` says that the node ends meanwhile.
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
        // Looks only whether it is started as who it is.
        Some(member) => (
            superblock.cluster_id,
            Member { node: cluster.node.unwrap_or(member.node), known: member.known.clone() },
        ),
        None if is_founder && cluster.node.is_some_and(|node| node != NodeId::FIRST) => {
            return Err(Error::new(
                Code::InvalidSetting,
                "whoever begins a cluster is node 1: leave --node out, or say with --join where the others are",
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
    joined.ok_or_else(|| Error::new(Code::LogFailed, "the superblock is gone that was there a moment ago"))
}

/// A node that was alone has metadata of its own, which the others would never agree with.
async fn refuse_used<B: IoBackend>(backend: &B, config: &NodeConfig, superblock: &Superblock) -> Result<()> {
    let spec = shard_spec(&config.data, superblock, ShardId(0), &config.limits);
    if flumen_engine::inspect(backend, spec).await?.raft_groups.is_empty() {
        return Ok(());
    }
    let message = format!(
        "{} belongs to a node that was alone, with topics of its own: start it with --peer alone and let the others --join it, \
         or give this node an empty directory",
        config.data.display()
    );
    Err(Error::new(Code::InvalidRequest, message))
}

/// Waits until all nodes have said who they are, and gives the cluster that they are.
async fn form_cluster<B: IoBackend>(
    backend: &B,
    cluster: &ClusterConfig,
    roster: &Roster,
    is_stopping: impl Fn() -> bool,
) -> Result<(uuid::Uuid, Member)> {
    for attempt in 0u32.. {
        let identified = match identify_members(backend, cluster, roster).await {
            Ok(identified) => agree_on_cluster(backend, roster, identified).await,
            Err(error) => Err(error),
        };
        match identified {
            Ok(identified) => return Ok(identified),
            Err(error) if attempt.is_multiple_of(LOG_EVERY_ATTEMPTS) => {
                tracing::info!(%error, "waiting for the other nodes: all are needed until this one is in their cluster");
            }
            Err(_) => {}
        }
        if is_stopping() {
            return Err(Error::new(Code::Closed, "the node was told to end"));
        }
        backend.sleep(RETRY_INTERVAL).await;
    }
    unreachable!("it is tried for ever")
}

/// Asks all others who they are, one after the other.
pub(crate) async fn identify_members<B: IoBackend>(
    backend: &B,
    cluster: &ClusterConfig,
    roster: &Roster,
) -> Result<BTreeMap<NodeId, (SocketAddr, Identity)>> {
    let mut identified = BTreeMap::new();
    for (&node, at) in cluster.members.iter().filter(|(node, _)| Some(**node) != cluster.node) {
        let introduce_at = async |address| {
            let identity = introduce(backend, roster, address).await.map_err(|error| {
                Error::new(error.code, format!("node {node} at {}:{}: {}", at.host, at.port, error.message))
            })?;
            if identity.node != Some(node) || identity.directory == roster.me().directory {
                let is =
                    identity.node.map_or("a node without a number".to_owned(), |is| format!("node {is}"));
                let message = format!("{is} answers at {}:{}, where node {node} should be", at.host, at.port);
                return Err(Error::new(Code::InvalidRequest, message));
            }
            Ok((address, identity))
        };
        identified.insert(node, try_each(&*cluster.resolver, at, introduce_at).await?);
    }
    Ok(identified)
}

/// All are there. The cluster has the id of its first node's directory, unless some of them know it by another already: then
/// they have to know this node too. If it has lost its disk they will, since they have heard now who it is.
async fn agree_on_cluster<B: IoBackend>(
    backend: &B,
    roster: &Roster,
    identified: BTreeMap<NodeId, (SocketAddr, Identity)>,
) -> Result<(uuid::Uuid, Member)> {
    let me = roster.me();
    let node = me.node.expect("who forms a cluster has a number");
    let directories = identified.iter().map(|(node, (_, identity))| (*node, identity.directory));
    let mut known: BTreeMap<_, _> = directories.chain([(node, me.directory)]).collect();
    let first_directory = known.values().next().copied().expect("this node is one of them");
    let id = identified.values().find_map(|(_, identity)| identity.cluster).unwrap_or(first_directory);
    let mut is_replacement = false;
    for (address, _) in identified.values().filter(|(_, identity)| identity.cluster.is_some()) {
        is_replacement |= verify_membership(backend, roster, *address, id).await?;
    }
    if is_replacement {
        known.remove(&node);
    }
    Ok((id, Member { node, known: known.into_iter().collect() }))
}
