//! The commands that change cluster membership and replica placement, and their encoding. All need the
//! reassignment feature. The crate's `FORMAT.md` has the layouts.

use super::command::Command;
use super::factor::ReplicationFactor;
use super::flat::{Reader, put_list};
use super::node::{Address, Member, ThrottleSide, put_member, read_member};
use super::topic::{Places, ShardAddress};
use bytes::{BufMut, BytesMut};
use flumen_model::{NodeId, RaftGroupId, Result, ShardId, TopicId};
use flumen_replication::ReplicaId;

/// A change of cluster membership or replica placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopologyChange {
    /// Adds a data directory as a node, or updates the peer address of one that is already a node.
    Join(JoinNode),
    /// Removes a node that is leaving, has no replicas and does not vote.
    RemoveNode(NodeId),
    /// Sets the voters of the replicated state machines.
    SetVoters(Vec<NodeId>),
    /// Sets the target replicas of partitions.
    Assign(Vec<(RaftGroupId, Assignment)>),
    /// Completes the reassignments with these tickets, and retires their outgoing replicas.
    FinishReassignments(Vec<(RaftGroupId, u64)>),
    /// Reports that the files of retired replicas are deleted.
    Discarded(Vec<(RaftGroupId, ReplicaId)>),
    /// Sets a topic's replication factor.
    SetReplication(TopicId, ReplicationFactor),
    /// Recreates partitions that have lost all replicas, without records, on the given shards.
    RecreateEmpty(Vec<(RaftGroupId, ShardAddress)>),
    /// Requests one rebalancing of replicas and leaders over the nodes.
    Balance,
    /// Ends the rebalancing with this ticket, whether completed or cancelled.
    EndBalance(u64),
    /// Throttles reassignments on a node to this many bytes per second; 0 removes the throttle.
    Throttle(NodeId, ThrottleSide, u64),
}

/// A request to add a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinNode {
    /// Its data directory, with the requested node number or 0.
    pub member: Member,
    /// Its peer address.
    pub peers: Address,
    /// Whether to rebalance the cluster afterwards.
    pub rebalances: bool,
}

/// The target placement of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// Its replicas.
    pub places: Places,
    /// Whether the partition has a fixed replication factor of 1 from now on; `None` leaves that unchanged.
    pub is_single: Option<bool>,
}

impl From<TopologyChange> for Command {
    fn from(change: TopologyChange) -> Command {
        Command::Topology(change)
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

    /// Reads the body of a version 1 command of this kind.
    pub(super) fn read(reader: &mut Reader<'_>, kind: u16) -> Result<TopologyChange> {
        Ok(match kind {
            15 => TopologyChange::Join(JoinNode {
                member: read_member(reader)?,
                peers: Address::read(reader)?,
                rebalances: reader.flag()?,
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
                let node = NodeId(reader.u32()?);
                let follows = reader.flag()?;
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
        is_single: is_single.ok_or_else(|| reader.malformed("the single-replica flag is not 0, 1 or 2"))?,
    })
}

pub(super) fn put_place(out: &mut BytesMut, (node, shard): &ShardAddress) {
    out.put_u32_le(node.0);
    out.put_u16_le(shard.0);
}

pub(super) fn read_place(reader: &mut Reader<'_>) -> Result<ShardAddress> {
    Ok((NodeId(reader.u32()?), ShardId(reader.u16()?)))
}
