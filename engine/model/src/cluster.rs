//! Cluster administration types: the operations that an administrator can request, their results, and the
//! replica reports that nodes exchange to carry them out. They are plain values and are serialized with rkyv.

use crate::{NodeId, Offset, PartitionNumber, RaftGroupId, ShardId};
use rkyv::{Archive, Deserialize, Serialize};

/// A node, and optionally one of its shards.
pub type Target = (NodeId, Option<ShardId>);

/// An administrative operation. The controller stores it and carries it out in the background. Every
/// operation is idempotent.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum AdminOperation {
    /// Changes nothing, and only reports progress.
    Look,
    /// Distributes replicas and leaders evenly across the nodes.
    Balance,
    /// Stops a balance: no further reassignment is started for it.
    StopBalance,
    /// Moves all replicas off a node.
    Drain(NodeId),
    /// Cancels the drain or removal of a node.
    Undrain(NodeId),
    /// Drains a node and removes it from the cluster. The flag allows this to leave fewer than three nodes.
    Remove(NodeId, bool),
    /// Reassigns a partition to these replicas, preferred leader first. An empty list cancels its
    /// reassignment.
    Move(RaftGroupId, Vec<Target>),
    /// Sets a topic's replication factor; -1 follows the cluster's default.
    Replicate(String, i16),
    /// Permanently enables all features of this release.
    Finalize,
}

/// The progress of all reassignments in the cluster.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ReassignmentProgress {
    /// The partitions that are being reassigned.
    pub moving: Vec<RaftGroupId>,
    /// The number of partitions whose reassignment is queued.
    pub waiting: u32,
    /// The bytes still to be copied, for running and queued reassignments.
    pub bytes_left: u64,
    /// The number of partitions that are not yet led by their preferred leader.
    pub leaders_astray: u32,
    /// Whether a balance was requested and has not finished.
    pub is_balancing: bool,
    /// The nodes that are being removed.
    pub leaving: Vec<NodeId>,
    /// The nodes that block progress, each with a remedy for the operator.
    pub obstacles: Vec<(NodeId, String)>,
}

/// A Raft group that has lost a majority of its voters, and the data that a forced recovery would continue
/// with.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct QuorumLoss {
    /// The Raft group.
    pub group: RaftGroupId,
    /// The topic; empty for an internal Raft group.
    pub topic: String,
    /// The partition number.
    pub partition: PartitionNumber,
    /// The node with the most up-to-date surviving replica; `None` if no replica survives.
    pub keeper: Option<NodeId>,
    /// Records from this offset on may have been acknowledged and lost.
    pub end: Offset,
    /// The number of older records that no surviving replica has.
    pub records_missing: u64,
}

/// Selects the replicas that a shard reports on.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaReportScope {
    /// The replicas of partitions under reassignment, and of the internal Raft groups. The reported state is
    /// durable.
    Moving,
    /// The replicas that are leaders.
    Led,
    /// All replicas.
    All,
}

/// The status of one replica, as its shard reports it.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaReport {
    /// The replica's Raft group.
    pub group: RaftGroupId,
    /// The replica id.
    pub replica: u64,
    /// The bytes stored.
    pub bytes: u64,
    /// The recent write throughput.
    pub bytes_per_second: u64,
    /// Whether the replica is the leader and has applied all entries of earlier terms.
    pub serves: bool,
    /// Whether the replica has every record up to `applied`.
    pub is_whole: bool,
    /// Whether the replica's log is corrupt, in which case it takes no part in replication.
    pub is_damaged: bool,
    /// The Raft index of the last applied entry.
    pub applied: u64,
    /// The term and index of the last entry.
    pub last: (u32, u64),
    /// The high watermark.
    pub end: Offset,
    /// The half-open offset ranges that the replica still has to backfill.
    pub missing: Vec<(Offset, Offset)>,
    /// Whether the replica's disk is full.
    pub is_full: bool,
    /// On a leader: the ticket of the target configuration that the Raft group has reached, and an index
    /// committed after that.
    pub fence: Option<(u64, u64)>,
    /// The voter sets of the configuration. A leader needs a majority of each.
    pub voters: Vec<Vec<u64>>,
}
