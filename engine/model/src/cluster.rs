//! What a person may order of a cluster and hears back, and what its nodes tell each other to get it done. Plain values, that
//! travel as they are.

use crate::{NodeId, Offset, PartitionNumber, RaftGroupId, ShardId};
use rkyv::{Archive, Deserialize, Serialize};

/// A node, and one of its shards where that matters.
pub type Target = (NodeId, Option<ShardId>);

/// What the cluster shall do. It keeps an order and works at it by itself; each may be repeated.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// Nothing: it only says how far it is.
    Look,
    /// Spread replicas and leaders evenly.
    Balance,
    /// Begin no further move of a balance.
    StopBalance,
    /// Empty a node.
    Drain(NodeId),
    /// Take back that a node shall be emptied or removed.
    Undrain(NodeId),
    /// Empty a node and forget it; and whether that may leave fewer than three.
    Remove(NodeId, bool),
    /// Have a partition's replicas there, its leader first; none takes its move back.
    Move(RaftGroupId, Vec<Target>),
    /// Give a topic so many replicas; −1 follows the cluster.
    Replicate(String, i16),
    /// Turn on all that this release can do, for good.
    Finalize,
}

/// How far a cluster is with all that it has to move.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Partitions that are on their way.
    pub moving: Vec<RaftGroupId>,
    /// Those that wait for their turn.
    pub waiting: u32,
    /// What is still to be copied for both.
    pub bytes_left: u64,
    /// Partitions that are not led yet where they shall be.
    pub leaders_astray: u32,
    /// A balance is asked for and not over.
    pub is_balancing: bool,
    /// Nodes that are to be removed.
    pub leaving: Vec<NodeId>,
    /// Nodes that hold something up, each with what a person can do.
    pub obstacles: Vec<(NodeId, String)>,
}

/// A group that has lost most of its voters, and what it goes on with.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The group.
    pub group: RaftGroupId,
    /// Its topic; empty for a state group.
    pub topic: String,
    /// Its number there.
    pub partition: PartitionNumber,
    /// The node with the best that is left of it; none when nothing is.
    pub keeper: Option<NodeId>,
    /// Records from here on may have been acked and be gone.
    pub end: Offset,
    /// Older records that none of those who are left has.
    pub records_missing: u64,
}

/// Asks a shard for some of its replicas.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survey {
    /// Those of partitions that move, and of the state groups. What is answered is durable.
    Moving,
    /// Those that lead.
    Led,
    /// All.
    All,
}

/// What a replica has.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct Holding {
    /// Its group.
    pub group: RaftGroupId,
    /// Its id.
    pub replica: u64,
    /// What it stores.
    pub bytes: u64,
    /// What was written to it of late.
    pub bytes_per_second: u64,
    /// It leads, and has all from before.
    pub serves: bool,
    /// It has every record up to `applied`.
    pub is_whole: bool,
    /// Its log is damaged: it takes part in nothing.
    pub is_damaged: bool,
    /// How far its log is applied.
    pub applied: u64,
    /// Term and index of its last entry.
    pub last: (u32, u64),
    /// The end of its committed records.
    pub end: Offset,
    /// Those that it has yet to fetch: the first offset of each range, and the one behind it.
    pub missing: Vec<(Offset, Offset)>,
    /// Its disk takes no more records.
    pub is_full: bool,
    /// Of a leader: the ticket of the aim that its group has reached, and a committed index behind that.
    pub fence: Option<(u64, u64)>,
    /// Each list of voters of which a leader needs most.
    pub voters: Vec<Vec<u64>>,
}
