//! What group 0 knows of a topic, and what is left of a deleted one. Values only: nothing here changes itself.

use super::factor::ReplicationFactor;
use flumen_model::node::limits::REPLICAS_MAX;
use flumen_model::node::topic::{TopicName, TopicSettings};
use flumen_model::{NodeId, PartitionNumber, RaftGroupId, ShardId, TopicId, UnixMillis};
use flumen_replication::ReplicaId;
use smallvec::SmallVec;

/// One replica of a group: whose disk it is on, and which of that node's shards owns it there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replica {
    /// Its id. Another disk, or another try, is another replica.
    pub id: ReplicaId,
    /// The node.
    pub node: NodeId,
    /// The node's shard.
    pub shard: ShardId,
}

impl Replica {
    /// Where it is.
    pub fn place(&self) -> Place {
        (self.node, self.shard)
    }
}

/// A shard of a node.
pub type Place = (NodeId, ShardId);

/// Where a partition's replicas are, whoever shall lead it first.
pub type Places = SmallVec<[Place; REPLICAS_MAX]>;

/// A partition on its way to other replicas. All stay until those that are wanted have everything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// Names this aim: the version of the metadata that set it.
    pub ticket: u64,
    /// So many of the partition's replicas are wanted, from the first on. The others leave.
    pub target_len: usize,
    /// Where it was when it last stood still.
    pub original: Places,
    /// Whether one replica was asked for then.
    pub was_single: bool,
}

/// The replicas that a group was born with: so many ids in a row. They begin together and with nothing; whoever comes later
/// begins with what they have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InitialReplicas {
    /// The lowest id.
    pub lowest: ReplicaId,
    /// How many they were.
    pub count: u16,
}

impl InitialReplicas {
    /// Their ids.
    pub fn ids(self) -> impl Iterator<Item = ReplicaId> {
        (self.lowest.0..).take(self.count.into()).map(ReplicaId)
    }
}

/// The replicas of one group, whoever shall lead first in front.
pub type Replicas = SmallVec<[Replica; 1]>;

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Its id. A new topic of an old name has another.
    pub id: TopicId,
    /// Its name.
    pub name: TopicName,
    /// What was set for it.
    pub settings: TopicSettings,
    /// When it was created.
    pub created: UnixMillis,
    /// How many replicas its partitions shall have.
    pub replication: ReplicationFactor,
    /// Its partitions; the place is the partition's number.
    pub partitions: Vec<Partition>,
}

impl Topic {
    /// The partition of a number.
    pub fn partition(&self, number: PartitionNumber) -> Option<&Partition> {
        self.partitions.get(number.0 as usize)
    }
}

/// A partition and where it lies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// Its number within the topic.
    pub number: PartitionNumber,
    /// The group that replicates it.
    pub raft_group: RaftGroupId,
    /// Its replicas, at least one; those that are wanted are on different nodes. The first shall lead when nothing speaks against it.
    pub replicas: Replicas,
    /// The replicas that it began with.
    pub initial_replicas: InitialReplicas,
    /// The group's terms, Kafka's leader epochs, begin behind it: one that begins again with nothing must not fall back.
    pub leader_epoch_base: u32,
    /// One replica was asked for, of its topic or of this partition: it does not grow with the cluster.
    pub is_single: bool,
    /// Where it is going.
    pub reassignment: Option<Box<Move>>,
    /// Replicas that have left it and still take room: the order to delete them.
    pub retired: Vec<Replica>,
}

impl Partition {
    /// The shard of its first replica: the only one on a node that is alone.
    pub fn shard(&self) -> ShardId {
        self.replicas[0].shard
    }

    /// The replicas that it shall have.
    pub fn target_replicas(&self) -> &[Replica] {
        &self.replicas
            [..self.reassignment.as_ref().map_or(self.replicas.len(), |reassignment| reassignment.target_len)]
    }

    /// Where those are.
    pub fn places(&self) -> Places {
        self.target_replicas().iter().map(Replica::place).collect()
    }

    /// Whether a replica has come with a move that is not over: nobody counts on it yet.
    pub fn is_adding(&self, replica: &Replica) -> bool {
        self.reassignment
            .as_ref()
            .is_some_and(|reassignment| !reassignment.original.contains(&replica.place()))
    }

    /// All replicas that take room.
    pub fn stored(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().chain(&self.retired)
    }

    /// The replica that a shard has, if it has one.
    pub fn at(&self, place: Place) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.place() == place)
    }

    /// The replicas that shall vote. Two would stop when either is lost: then the first one votes, and the other is a copy.
    pub fn voters(&self) -> &[Replica] {
        match self.target_replicas() {
            [voter, _copy] => std::slice::from_ref(voter),
            all => all,
        }
    }

    /// The replica that a node has, if it has one; the wanted one, while it moves between two of its shards.
    pub fn on(&self, node: NodeId) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.node == node)
    }
}

/// Where a group belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionRef {
    /// The topic.
    pub topic: TopicId,
    /// The partition's number.
    pub partition: PartitionNumber,
}

/// A deleted topic some of whose replicas still take room on a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tombstone {
    /// The topic's id.
    pub topic: TopicId,
    /// The name that it had.
    pub name: TopicName,
    /// Its replicas that are not purged yet.
    pub replicas: Vec<Unpurged>,
}

/// A replica of a deleted topic that still takes room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unpurged {
    /// Its group.
    pub raft_group: RaftGroupId,
    /// The node that it is on.
    pub node: NodeId,
    /// The node's shard.
    pub shard: ShardId,
}
