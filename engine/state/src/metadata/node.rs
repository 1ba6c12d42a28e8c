//! What group 0 knows of a node, and what a node says of itself at each start. Values and their bytes: nothing here
//! changes itself.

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
    /// It has joined, or another directory had the number before: what this one has came to it from others.
    pub joined_later: bool,
    /// It has not yet everything again that was lost with its disk.
    pub is_rebuilding: bool,
    /// The directory's shards, fixed when it is formatted.
    pub shards: u16,
    /// Whether it takes new replicas.
    pub state: NodeState,
    /// It does not answer the others: nobody is sent there, and new partitions go elsewhere where they can.
    pub offline: bool,
    /// The largest batch that its journal takes; 0 while it has not said.
    pub batch_bytes_max: u32,
    /// Where it stands, for people and for Kafka's clients; empty when nobody said.
    pub rack: String,
    /// Where it listens; none before its first start as part of a cluster.
    pub addresses: Option<Addresses>,
    /// Where it listened for the others when it joined, or came back elsewhere; until it announces all its addresses.
    pub joined_at: Option<Address>,
    /// It shall vote in the state groups; the others only follow them.
    pub votes: bool,
    /// By [`Side`], the bytes a second that moves may take of it; 0 where nobody has said.
    pub throttles: [u64; 2],
}

/// What a node is to a partition that moves, in Kafka's words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThrottleSide {
    /// It gives records.
    Leader = 0,
    /// It fetches them.
    Follower = 1,
}

/// Whether a node takes new replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum NodeState {
    /// It does.
    #[default]
    Active = 0,
    /// Only where the others are too few: it shall be emptied.
    Draining = 1,
    /// It does not, and is removed once it is empty.
    Leaving = 2,
    /// As that, and a person has given up what it has: nobody speaks with it any more.
    Lost = 3,
}

/// Where something listens, as others reach it.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// A name or an IP address.
    pub host: String,
    /// The port.
    pub port: u16,
}

/// Where a node listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// For the cluster's other nodes.
    pub peers: Address,
    /// For native clients.
    pub native: Address,
    /// For Kafka's clients, in the order of the node's listeners: a client is told the others' at the same place.
    pub kafka: Vec<Address>,
}

/// What a node says of itself at each start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Announcement {
    /// Its number.
    pub node: NodeId,
    /// Its data directory: another one under the same number is refused.
    pub directory: Uuid,
    /// The largest batch that its journal takes.
    pub batch_bytes_max: u32,
    /// Where it stands; empty when nobody said.
    pub rack: String,
    /// Where it listens.
    pub addresses: Addresses,
}

/// A node of a cluster that is being born.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its number; members are numbered from 1.
    pub id: NodeId,
    /// Its data directory.
    pub directory: Uuid,
    /// The directory's shards, at least one.
    pub shards: u16,
    /// The largest batch that its journal takes; 0 for a node that is alone.
    pub batch_bytes_max: u32,
}

impl Node {
    /// A member at the birth of its cluster, which has said nothing yet.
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

    /// Whether it is to be a part of the cluster in future.
    pub fn stays(&self) -> bool {
        matches!(self.state, NodeState::Active | NodeState::Draining)
    }

    /// Whether it has a number, and has not heard from the cluster yet. Perhaps nobody can reach it.
    pub fn is_joining(&self) -> bool {
        self.joined_at.is_some() && self.addresses.is_none()
    }

    /// Whether it may be given replicas and a vote.
    pub fn is_eligible(&self) -> bool {
        self.stays() && !self.is_joining()
    }

    /// Where it listens for the others, as it has said last.
    pub fn peer_address(&self) -> Option<&Address> {
        self.joined_at.as_ref().or(self.addresses.as_ref().map(|addresses| &addresses.peers))
    }

    /// Whether two nodes are known to fail together.
    pub fn shares_rack(&self, other: &Node) -> bool {
        !self.rack.is_empty() && self.rack == other.rack
    }

    /// Its replica of each state group.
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
        let (offline, is_later, is_rebuilding) = (read_flag(reader)?, read_flag(reader)?, read_flag(reader)?);
        let (rack, addresses) = match read_flag(reader)? {
            false => (String::new(), None),
            true => (reader.string()?.to_string(), Some(Addresses::read(reader)?)),
        };
        if version > 2 {
            (node.votes, node.throttles) = (read_flag(reader)?, [reader.u64()?, reader.u64()?]);
            node.joined_at = read_flag(reader)?.then(|| Address::read(reader)).transpose()?;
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
            _ => Err(reader.malformed("a node is in no state that this release knows")),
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
        let (peers, native) = (Address::read(reader)?, Address::read(reader)?);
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

/// Whether others can use what a node says of itself, and it is within the limits.
pub(super) fn is_valid_announcement(batch_bytes_max: u32, rack: &str, addresses: &Addresses) -> bool {
    batch_bytes_max > 0
        && rack.len() <= NAME_BYTES_MAX
        && addresses.kafka.len() <= LISTENERS_MAX
        && addresses.all().all(Address::is_reachable)
}

pub(super) fn read_flag(reader: &mut Reader<'_>) -> Result<bool> {
    match reader.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(reader.malformed("what is said of a node is so or is not")),
    }
}

/// The bytes of a member, which a node's begin with too.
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

/// Whether these are the numbers, directories and shards of a cluster, each with a directory of its own. Numbers rise from 1, and
/// have no gaps unless nodes may have come and gone.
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
