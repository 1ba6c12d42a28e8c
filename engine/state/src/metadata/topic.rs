//! Topics, partitions and replicas as recorded in the metadata, and the tombstones of deleted topics. Plain
//! values.

use super::MirrorLink;
use super::factor::ReplicationFactor;
use flumen_model::node::limits::FAILOVER_REPLICAS;
use flumen_model::node::topic::{TopicName, TopicSettings};
use flumen_model::{NodeId, PartitionNumber, RaftGroupId, ShardId, TopicId, UnixMillis};
use flumen_replication::ReplicaId;
use smallvec::SmallVec;
use std::sync::Arc;

/// One replica of a Raft group: its node, and the shard that owns it there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replica {
    /// Its id. A replica that is recreated, on the same disk or another, gets a new id.
    pub id: ReplicaId,
    /// The node.
    pub node: NodeId,
    /// The node's shard.
    pub shard: ShardId,
}

impl Replica {
    /// Its node and shard.
    pub fn place(&self) -> ShardAddress {
        (self.node, self.shard)
    }
}

/// A shard of a node.
pub type ShardAddress = (NodeId, ShardId);

/// The locations of a partition's replicas, with the preferred leader first.
pub type Places = SmallVec<ShardAddress, FAILOVER_REPLICAS>;

/// A reassignment in progress. All replicas stay until the target replicas have caught up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionReassignment {
    /// Identifies this target: the metadata version that set it.
    pub ticket: u64,
    /// How many of the partition's replicas, from the first on, are target replicas. The others are outgoing.
    pub target_len: usize,
    /// The replica locations before the reassignment began.
    pub original: Places,
    /// Whether the partition had a fixed replication factor of 1 then.
    pub was_single: bool,
}

/// The initial replicas of a Raft group, which have consecutive ids. They start together with an empty log;
/// later replicas catch up from them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InitialReplicas {
    /// The lowest id.
    pub lowest: ReplicaId,
    /// The number of initial replicas.
    pub count: u16,
}

impl InitialReplicas {
    /// The ids of the initial replicas.
    pub fn ids(self) -> impl Iterator<Item = ReplicaId> {
        (0..self.count).map(move |index| ReplicaId(self.lowest.0.saturating_add(index.into())))
    }
}

/// The replicas of one Raft group, with the preferred leader first.
pub type Replicas = SmallVec<Replica, 1>;

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Its id. A recreated topic has a different id.
    pub id: TopicId,
    /// Its name.
    pub name: TopicName,
    /// Its explicit settings.
    pub settings: TopicSettings,
    /// When it was created.
    pub created: UnixMillis,
    /// Its replication factor.
    pub replication: ReplicationFactor,
    /// Its partitions, indexed by partition number.
    pub partitions: Vec<Partition>,
    /// Its source, if it is or was mirrored.
    pub link: Option<Arc<MirrorLink>>,
}

impl Topic {
    /// Looks up a partition by number.
    pub fn partition(&self, number: PartitionNumber) -> Option<&Partition> {
        self.partitions.get(number.0 as usize)
    }
}

/// A partition and its replica placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// Its number within the topic.
    pub number: PartitionNumber,
    /// The Raft group that replicates it.
    pub raft_group: RaftGroupId,
    /// Its replicas, at least one. Target replicas are on distinct nodes. The first is the preferred leader.
    pub replicas: Replicas,
    /// Its initial replicas.
    pub initial_replicas: InitialReplicas,
    /// The Raft group's terms, which are Kafka's leader epochs, start above this value, so that they do not
    /// go backwards when the partition is recreated empty.
    pub leader_epoch_base: u32,
    /// Whether a replication factor of 1 was requested for the topic or this partition, so that it does not
    /// grow with the cluster.
    pub is_single: bool,
    /// The reassignment in progress.
    pub reassignment: Option<Box<PartitionReassignment>>,
    /// Removed replicas that still use disk space. An entry here tells the node to delete the replica.
    pub retired: Vec<Replica>,
}

impl Partition {
    /// The shard of its first replica, which is the only one on a standalone node.
    pub fn shard(&self) -> ShardId {
        self.replicas[0].shard
    }

    /// The target replicas; all replicas unless a reassignment is in progress.
    pub fn target_replicas(&self) -> &[Replica] {
        &self.replicas
            [..self.reassignment.as_ref().map_or(self.replicas.len(), |reassignment| reassignment.target_len)]
    }

    /// The locations of the target replicas.
    pub fn places(&self) -> Places {
        self.target_replicas().iter().map(Replica::place).collect()
    }

    /// The locations of the replicas, without the effect of a reassignment in progress.
    pub(super) fn current_places(&self) -> Places {
        self.reassignment.as_ref().map_or_else(|| self.places(), |reassignment| reassignment.original.clone())
    }

    /// The locations of the voters, without the effect of a reassignment in progress.
    pub fn current_voters(&self) -> Places {
        let mut places = self.current_places();
        places.truncate(if places.len() == 2 { 1 } else { places.len() });
        places
    }

    /// Whether a replica is being added by a reassignment in progress, and so cannot be relied on yet.
    pub fn is_adding(&self, replica: &Replica) -> bool {
        self.reassignment
            .as_ref()
            .is_some_and(|reassignment| !reassignment.original.contains(&replica.place()))
    }

    /// All replicas that use disk space, including retired ones.
    pub fn stored(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().chain(&self.retired)
    }

    /// The replica on a shard, if any.
    pub fn at(&self, place: ShardAddress) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.place() == place)
    }

    /// The replicas that are meant to vote. Two voters would lose quorum when either fails, so with two
    /// replicas only the first votes and the second is a copy.
    pub fn voters(&self) -> &[Replica] {
        match self.target_replicas() {
            [voter, _copy] => std::slice::from_ref(voter),
            all => all,
        }
    }

    /// The replica on a node, if any. During a reassignment between two shards of that node, the target
    /// replica.
    #[inline]
    pub fn on(&self, node: NodeId) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.node == node)
    }
}

/// The topic and partition that a Raft group replicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionRef {
    /// The topic.
    pub topic: TopicId,
    /// The partition's number.
    pub partition: PartitionNumber,
}

/// A deleted topic that still has replicas on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tombstone {
    /// The topic's id.
    pub topic: TopicId,
    /// Its former name.
    pub name: TopicName,
    /// Its replicas that are not purged yet.
    pub replicas: Vec<Unpurged>,
}

/// A replica of a deleted topic that is still on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unpurged {
    /// Its Raft group.
    pub raft_group: RaftGroupId,
    /// The node.
    pub node: NodeId,
    /// The node's shard.
    pub shard: ShardId,
}
