//! Nodes as recorded in the metadata, and the announcement that a node sends at each start. Plain values and
//! their encoding.

use super::flat::{Reader, put_count, put_string};
use super::state_replica::state_replica;
use bytes::{BufMut, BytesMut};
use flumen_model::node::limits::{HOST_BYTES_MAX, LISTENERS_MAX, NAME_BYTES_MAX, NODE_NUMBER_MAX};
use flumen_model::{NodeId, Result};
use flumen_replication::ReplicaId;
use std::collections::BTreeSet;
use uuid::Uuid;

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Its number.
    pub id: NodeId,
    /// The data directory that the number is bound to.
    pub directory: Uuid,
    /// Whether the node joined an existing cluster or replaced a lost data directory, and so received its
    /// data from other nodes.
    pub joined_later: bool,
    /// Whether the node is still recovering the data of its lost disk.
    pub is_rebuilding: bool,
    /// The directory's shard count, fixed when it is formatted.
    pub shards: u16,
    /// Whether it accepts new replicas.
    pub state: NodeState,
    /// Whether the other nodes cannot reach it. Clients are not directed to an offline node, and new
    /// partitions avoid it if possible.
    pub offline: bool,
    /// The largest batch that its journal accepts; 0 until it has announced that.
    pub batch_bytes_max: u32,
    /// Its rack, shown to operators and Kafka clients; empty if not configured.
    pub rack: String,
    /// Its listener addresses; `None` before its first start as a cluster member.
    pub addresses: Option<Addresses>,
    /// Its peer address from when it joined or rejoined at a new address; kept until it announces all of its
    /// addresses.
    pub joined_at: Option<Address>,
    /// Whether it is meant to vote in the replicated state machines. Other nodes follow them without a vote.
    pub votes: bool,
    /// Reassignment throttles in bytes per second, indexed by [`ThrottleSide`]; 0 if not set.
    pub throttles: [u64; 2],
}

/// A node's role in a reassignment, as in Kafka's throttle settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThrottleSide {
    /// The node sends records.
    Leader = 0,
    /// The node fetches records.
    Follower = 1,
}

/// Whether a node accepts new replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum NodeState {
    /// Accepts new replicas.
    #[default]
    Active = 0,
    /// Is being drained, and accepts replicas only if there are too few other nodes.
    Draining = 1,
    /// Accepts no replicas, and is removed once it is empty.
    Leaving = 2,
    /// Like `Leaving`, but an operator has declared its data lost, and the other nodes no longer communicate
    /// with it.
    Lost = 3,
}

/// An advertised listener address.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// A name or an IP address.
    pub host: String,
    /// The port.
    pub port: u16,
}

/// A node's advertised addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// The address for the cluster's other nodes.
    pub peers: Address,
    /// The address for native clients.
    pub native: Address,
    /// For Kafka clients, in listener order. A client receives the other nodes' addresses at the index of the
    /// listener that it used.
    pub kafka: Vec<Address>,
}

/// The registration that a node sends at each start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Announcement {
    /// Its number.
    pub node: NodeId,
    /// Its data directory. A different directory with the same node number is rejected.
    pub directory: Uuid,
    /// The largest batch that its journal accepts.
    pub batch_bytes_max: u32,
    /// Its rack; empty if not configured.
    pub rack: String,
    /// Its advertised addresses.
    pub addresses: Addresses,
}

/// A node as it first enters the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its number; members are numbered from 1.
    pub id: NodeId,
    /// Its data directory.
    pub directory: Uuid,
    /// The directory's shard count, at least one.
    pub shards: u16,
    /// The largest batch that its journal accepts; 0 for a standalone node.
    pub batch_bytes_max: u32,
}

impl Node {
    /// The record of an initial member that has not announced itself yet.
    pub(super) fn from_member(member: &Member) -> Node {
        let Member { id, directory, shards, batch_bytes_max } = *member;
        Node {
            id,
            directory,
            joined_later: false,
            is_rebuilding: false,
            shards,
            state: NodeState::Active,
            offline: false,
            batch_bytes_max,
            rack: String::new(),
            addresses: None,
            joined_at: None,
            votes: true,
            throttles: [0; 2],
        }
    }

    /// Whether the node is not being removed.
    pub fn stays(&self) -> bool {
        matches!(self.state, NodeState::Active | NodeState::Draining)
    }

    /// Whether the node has a number but has not been contacted by the cluster yet. It may be unreachable.
    pub fn is_joining(&self) -> bool {
        self.joined_at.is_some() && self.addresses.is_none()
    }

    /// Whether it is eligible for replicas and a vote.
    pub fn is_eligible(&self) -> bool {
        self.stays() && !self.is_joining()
    }

    /// Its most recently reported peer address.
    pub fn peer_address(&self) -> Option<&Address> {
        self.joined_at.as_ref().or(self.addresses.as_ref().map(|addresses| &addresses.peers))
    }

    /// Whether two nodes are in the same rack, and so may fail together.
    pub fn shares_rack(&self, other: &Node) -> bool {
        !self.rack.is_empty() && self.rack == other.rack
    }

    /// Its replica id in each replicated state machine.
    pub fn state_replica(&self) -> ReplicaId {
        state_replica(self.id, self.joined_later.then_some(self.directory))
    }

    pub(super) fn put(&self, out: &mut BytesMut, version: u16) {
        put_member(
            out,
            &Member {
                id: self.id,
                directory: self.directory,
                shards: self.shards,
                batch_bytes_max: self.batch_bytes_max,
            },
        );
        out.put_u8(self.state as u8);
        out.put_u8(self.offline.into());
        out.put_u8(self.joined_later.into());
        out.put_u8(self.is_rebuilding.into());
        out.put_u8(self.addresses.is_some().into());
        if let Some(addresses) = &self.addresses {
            put_string(out, &self.rack);
            addresses.put(out);
        }
        if version > 2 {
            out.put_u8(self.votes.into());
            self.throttles.iter().for_each(|rate| out.put_u64_le(*rate));
            out.put_u8(self.joined_at.is_some().into());
            self.joined_at.iter().for_each(|address| address.put(out));
        }
    }

    pub(super) fn read(reader: &mut Reader<'_>, version: u16) -> Result<Node> {
        let mut node = Node::from_member(&read_member(reader)?);
        let state = NodeState::read(reader)?;
        let offline = reader.flag()?;
        let is_later = reader.flag()?;
        let is_rebuilding = reader.flag()?;
        let (rack, addresses) = match reader.flag()? {
            false => (String::new(), None),
            true => (reader.string()?.to_string(), Some(Addresses::read(reader)?)),
        };
        if version > 2 {
            (node.votes, node.throttles) = (reader.flag()?, [reader.u64()?, reader.u64()?]);
            node.joined_at = reader.flag()?.then(|| Address::read(reader)).transpose()?;
        }
        Ok(Node { state, offline, joined_later: is_later, is_rebuilding, rack, addresses, ..node })
    }
}

impl NodeState {
    pub(super) fn read(reader: &mut Reader<'_>) -> Result<NodeState> {
        match reader.u8()? {
            0 => Ok(NodeState::Active),
            1 => Ok(NodeState::Draining),
            2 => Ok(NodeState::Leaving),
            3 => Ok(NodeState::Lost),
            _ => Err(reader.malformed("a node has an unknown state")),
        }
    }
}

impl Addresses {
    fn all(&self) -> impl Iterator<Item = &Address> {
        [&self.peers, &self.native].into_iter().chain(&self.kafka)
    }

    fn put(&self, out: &mut BytesMut) {
        self.peers.put(out);
        self.native.put(out);
        put_count(out, self.kafka.len());
        self.kafka.iter().for_each(|address| address.put(out));
    }

    fn read(reader: &mut Reader<'_>) -> Result<Addresses> {
        let peers = Address::read(reader)?;
        let native = Address::read(reader)?;
        let count = reader.count(size_of::<u32>() + size_of::<u16>())?;
        let kafka = (0..count).map(|_| Address::read(reader)).collect::<Result<_>>()?;
        Ok(Addresses { peers, native, kafka })
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

impl Address {
    pub(super) fn is_reachable(&self) -> bool {
        (1..=HOST_BYTES_MAX).contains(&self.host.len()) && self.port > 0
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        put_string(out, &self.host);
        out.put_u16_le(self.port);
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Address> {
        Ok(Address { host: reader.string()?.to_string(), port: reader.u16()? })
    }
}

impl Announcement {
    pub(super) fn put(&self, out: &mut BytesMut) {
        out.put_u32_le(self.node.0);
        out.put_slice(self.directory.as_bytes());
        out.put_u32_le(self.batch_bytes_max);
        put_string(out, &self.rack);
        self.addresses.put(out);
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Announcement> {
        Ok(Announcement {
            node: NodeId(reader.u32()?),
            directory: reader.uuid()?,
            batch_bytes_max: reader.u32()?,
            rack: reader.string()?.to_string(),
            addresses: Addresses::read(reader)?,
        })
    }
}

/// Whether a node's announcement is usable by other nodes and within the limits.
pub(super) fn is_valid_announcement(batch_bytes_max: u32, rack: &str, addresses: &Addresses) -> bool {
    batch_bytes_max > 0
        && rack.len() <= NAME_BYTES_MAX
        && addresses.kafka.len() <= LISTENERS_MAX
        && addresses.all().all(Address::is_reachable)
}

/// The encoded size of a member. A node's encoding starts with one.
pub(super) const MEMBER_BYTES: usize = 4 + 16 + 2 + 4;

pub(super) fn put_member(out: &mut BytesMut, member: &Member) {
    out.put_u32_le(member.id.0);
    out.put_slice(member.directory.as_bytes());
    out.put_u16_le(member.shards);
    out.put_u32_le(member.batch_bytes_max);
}

pub(super) fn read_member(reader: &mut Reader<'_>) -> Result<Member> {
    Ok(Member {
        id: NodeId(reader.u32()?),
        directory: reader.uuid()?,
        shards: reader.u16()?,
        batch_bytes_max: reader.u32()?,
    })
}

/// Whether these numbers, directories and shard counts form a valid cluster, each node with its own
/// directory. Numbers ascend from 1, without gaps unless `has_gaps` allows for removed nodes.
pub(super) fn are_members(
    members: impl ExactSizeIterator<Item = (NodeId, Uuid, u16)> + Clone,
    has_gaps: bool,
) -> bool {
    let highest = if has_gaps { NODE_NUMBER_MAX } else { members.len() as u32 };
    let numbered = members.clone().all(|(id, _, shards)| (1..=highest).contains(&id.0) && shards > 0)
        && members.clone().is_sorted_by(|one, next| one.0 < next.0);
    let count = members.len();
    numbered && members.map(|(_, directory, _)| directory).collect::<BTreeSet<_>>().len() == count
}
