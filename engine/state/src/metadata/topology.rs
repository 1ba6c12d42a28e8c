//! The commands that change who the nodes are and where partitions lie, as values and as bytes. All need the feature of moves.
//! Layouts: `FORMAT.md` beside the crate.

use super::command::Command;
use super::factor::ReplicationFactor;
use super::flat::{Reader, put_list};
use super::node::{Address, Member, ThrottleSide, put_member, read_flag, read_member};
use super::topic::{Place, Places};
use bytes::{BufMut, BytesMut};
use flumen_model::{NodeId, RaftGroupId, Result, ShardId, TopicId};
use flumen_replication::ReplicaId;

/// One of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopologyChange {
    /// A directory becomes a node; one that is a node already says where it is now.
    Join(JoinNode),
    /// A node that is leaving, has nothing and does not vote is gone.
    RemoveNode(NodeId),
    /// These shall vote in the state groups.
    SetVoters(Vec<NodeId>),
    /// Partitions shall lie there.
    Assign(Vec<(RaftGroupId, Assignment)>),
    /// Partitions have reached the aims of these tickets: their other replicas are retired.
    FinishReassignments(Vec<(RaftGroupId, u64)>),
    /// The files of retired replicas are gone.
    Discarded(Vec<(RaftGroupId, ReplicaId)>),
    /// A topic shall have so many replicas.
    SetReplication(TopicId, ReplicationFactor),
    /// Partitions of which nothing is left begin again there, without records.
    RecreateEmpty(Vec<(RaftGroupId, Place)>),
    /// Replicas and leaders shall be spread evenly, once.
    Balance,
    /// The balance of this ticket is done, or given up.
    EndBalance(u64),
    /// Moves may take so many bytes a second of a node; 0 takes that back.
    Throttle(NodeId, ThrottleSide, u64),
}

/// Who wants to be a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinNode {
    /// Its directory, with the number that it wants or 0.
    pub member: Member,
    /// Where the others reach it.
    pub peers: Address,
    /// Whether a balance follows.
    pub rebalances: bool,
}

/// Where a partition shall lie.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// Its replicas.
    pub places: Places,
    /// Whether one replica is asked for from now on; none leaves that as it is.
    pub is_single: Option<bool>,
}

impl From<TopologyChange> for Command {
    fn from(reshape: TopologyChange) -> Command {
        Command::Topology(reshape)
    }
}

impl TopologyChange {
    pub(super) fn kind(&self) -> u16 {
        match self {
            TopologyChange::Join(_) => 15,
            TopologyChange::RemoveNode(_) => 16,
            TopologyChange::SetVoters(_) => 17,
            TopologyChange::Assign(_) => 18,
            TopologyChange::FinishReassignments(_) => 19,
            TopologyChange::Discarded(_) => 20,
            TopologyChange::SetReplication(..) => 21,
            TopologyChange::RecreateEmpty(_) => 22,
            TopologyChange::Balance => 23,
            TopologyChange::EndBalance(_) => 24,
            TopologyChange::Throttle(..) => 25,
        }
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        match self {
            TopologyChange::Join(JoinNode { member, peers, rebalances }) => {
                put_member(out, member);
                peers.put(out);
                out.put_u8((*rebalances).into());
            }
            TopologyChange::RemoveNode(node) => out.put_u32_le(node.0),
            TopologyChange::SetVoters(voters) => put_list(out, voters, |out, node| out.put_u32_le(node.0)),
            TopologyChange::Assign(assignments) => put_per_partition(out, assignments, |out, assignment| {
                put_list(out, &assignment.places, put_place);
                out.put_u8(assignment.is_single.map_or(2, u8::from));
            }),
            TopologyChange::FinishReassignments(done) => {
                put_per_partition(out, done, |out, ticket| out.put_u64_le(*ticket))
            }
            TopologyChange::Discarded(replicas) => {
                put_per_partition(out, replicas, |out, id| out.put_u64_le(id.0))
            }
            TopologyChange::SetReplication(topic, factor) => {
                out.put_slice(topic.0.as_bytes());
                out.put_u16_le(factor.number());
            }
            TopologyChange::RecreateEmpty(places) => put_per_partition(out, places, put_place),
            TopologyChange::Balance => {}
            TopologyChange::EndBalance(ticket) => out.put_u64_le(*ticket),
            TopologyChange::Throttle(node, side, bytes_per_second) => {
                out.put_u32_le(node.0);
                out.put_u8(*side as u8);
                out.put_u64_le(*bytes_per_second);
            }
        }
    }

    /// What follows the head of version 1 of a kind.
    pub(super) fn read(reader: &mut Reader<'_>, kind: u16) -> Result<TopologyChange> {
        Ok(match kind {
            15 => TopologyChange::Join(JoinNode {
                member: read_member(reader)?,
                peers: Address::read(reader)?,
                rebalances: read_flag(reader)?,
            }),
            16 => TopologyChange::RemoveNode(NodeId(reader.u32()?)),
            17 => TopologyChange::SetVoters(reader.list(|reader| reader.u32().map(NodeId))?),
            18 => TopologyChange::Assign(read_per_partition(reader, read_assignment)?),
            19 => TopologyChange::FinishReassignments(read_per_partition(reader, |reader| reader.u64())?),
            20 => {
                TopologyChange::Discarded(read_per_partition(reader, |reader| reader.u64().map(ReplicaId))?)
            }
            21 => TopologyChange::SetReplication(
                reader.topic_id()?,
                ReplicationFactor::from_number(reader.u16()?),
            ),
            22 => TopologyChange::RecreateEmpty(read_per_partition(reader, read_place)?),
            23 => TopologyChange::Balance,
            24 => TopologyChange::EndBalance(reader.u64()?),
            25 => {
                let (node, follows) = (NodeId(reader.u32()?), read_flag(reader)?);
                TopologyChange::Throttle(
                    node,
                    if follows { ThrottleSide::Follower } else { ThrottleSide::Leader },
                    reader.u64()?,
                )
            }
            _ => return Err(reader.unsupported(kind, 1)),
        })
    }
}

fn put_per_partition<T>(
    out: &mut BytesMut,
    raft_groups: &[(RaftGroupId, T)],
    put: impl Fn(&mut BytesMut, &T),
) {
    put_list(out, raft_groups, |out, (raft_group, item)| {
        out.put_u64_le(raft_group.0);
        put(out, item);
    });
}

fn read_per_partition<T>(
    reader: &mut Reader<'_>,
    read: impl Fn(&mut Reader<'_>) -> Result<T>,
) -> Result<Vec<(RaftGroupId, T)>> {
    reader.list(|reader| Ok((RaftGroupId(reader.u64()?), read(reader)?)))
}

fn read_assignment(reader: &mut Reader<'_>) -> Result<Assignment> {
    let places = reader.list(read_place)?;
    let is_single = [Some(false), Some(true), None].get(usize::from(reader.u8()?)).copied();
    Ok(Assignment {
        places,
        is_single: is_single.ok_or_else(|| reader.malformed("a wish for one replica is 0, 1 or 2"))?,
    })
}

pub(super) fn put_place(out: &mut BytesMut, (node, shard): &Place) {
    out.put_u32_le(node.0);
    out.put_u16_le(shard.0);
}

pub(super) fn read_place(reader: &mut Reader<'_>) -> Result<Place> {
    Ok((NodeId(reader.u32()?), ShardId(reader.u16()?)))
}
