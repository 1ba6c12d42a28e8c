//! What the other cores may see of group 0's state: an immutable picture that costs one pointer to share. It never
//! changes under its reader; a newer one has a higher version.

use super::factor::ReplicationFactor;
use super::node::Node;
use super::paged::Paged;
use super::topic::{Partition, PartitionRef, Place, Replica, Tombstone, Topic};
use super::{FEATURE_CLUSTER, FEATURE_REASSIGNMENTS};
use flumen_model::node::topic::TopicName;
use flumen_model::{NodeId, RaftGroupId, Result, ShardId, TopicId, UnixMillis};
use std::sync::Arc;
use uuid::Uuid;

/// What was fixed when the metadata were born.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterIdentity {
    /// The cluster's id. A node that is alone is a cluster too.
    pub cluster: Uuid,
    /// When it happened.
    pub time: UnixMillis,
}

/// The tables of one version. Copies share their pages.
#[derive(Clone, Debug, Default)]
pub(super) struct Tables {
    pub(super) version: u64,
    pub(super) identity: Option<ClusterIdentity>,
    pub(super) features: u64,
    /// By number, which begins with 1; empty before birth.
    pub(super) nodes: Arc<Vec<Node>>,
    /// The numbers of nodes that are gone, rising.
    pub(super) removed: Arc<Vec<NodeId>>,
    /// The version that said last who votes in the state groups.
    pub(super) voters_ticket: u64,
    /// The version that asked for a balance; 0 when none is asked for.
    pub(super) balance_ticket: u64,
    pub(super) names: Paged<TopicName, TopicId>,
    pub(super) topics: Paged<TopicId, Arc<Topic>>,
    pub(super) raft_groups: Paged<RaftGroupId, PartitionRef>,
    pub(super) tombstones: Paged<TopicId, Arc<Tombstone>>,
}

impl Tables {
    /// Whether this is more than today's one node, in its formats too.
    pub(super) fn is_cluster(&self) -> bool {
        self.features & FEATURE_CLUSTER != 0
    }

    /// The node of a number.
    pub(super) fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.binary_search_by_key(&id, |node| node.id).ok().map(|at| &self.nodes[at])
    }

    pub(super) fn has_reassignments(&self) -> bool {
        self.is_cluster() && self.features & FEATURE_REASSIGNMENTS != 0
    }

    pub(super) fn size(&self) -> usize {
        self.nodes.iter().filter(|node| node.is_eligible()).count()
    }

    /// Puts a topic in, or in the place of its older self. Groups never leave a living topic.
    pub(super) fn put(&mut self, topic: Arc<Topic>) {
        let old = self.topics.insert(topic.id, topic.clone());
        let known = old.map_or(0, |old| old.partitions.len());
        if known == 0 {
            self.names.insert(topic.name.clone(), topic.id);
        }
        for Partition { number, raft_group, .. } in &topic.partitions[known..] {
            self.raft_groups.insert(*raft_group, PartitionRef { topic: topic.id, partition: *number });
        }
    }

    /// Takes a topic and its groups out.
    pub(super) fn take(&mut self, id: TopicId) -> Option<Arc<Topic>> {
        let topic = self.topics.remove(&id)?;
        self.names.remove(&topic.name);
        for partition in &topic.partitions {
            self.raft_groups.remove(&partition.raft_group);
        }
        Some(topic)
    }
}

/// An immutable picture of the metadata, to be sent to other cores. Cloning it is one reference count.
#[derive(Clone, Debug, Default)]
pub struct MetadataView {
    pub(super) tables: Arc<Tables>,
    pub(super) next_raft_group: RaftGroupId,
}

impl MetadataView {
    /// Grows with every change that a view shows, but for a purge that is done: nobody waits for that.
    pub fn version(&self) -> u64 {
        self.tables.version
    }

    /// No group from here on was ever made, as far as the metadata know.
    pub fn next_raft_group(&self) -> RaftGroupId {
        self.next_raft_group
    }

    /// Whether a group was made and is deleted: none ever leaves a topic that lives.
    pub fn is_deleted(&self, raft_group: RaftGroupId) -> bool {
        raft_group < self.next_raft_group && self.partition_ref(raft_group).is_none()
    }

    /// What was fixed at birth; `None` before.
    pub fn identity(&self) -> Option<&ClusterIdentity> {
        self.tables.identity.as_ref()
    }

    /// The finalized features, a bit each.
    pub fn features(&self) -> u64 {
        self.tables.features
    }

    /// Whether other nodes may belong to it. A node that is alone writes only what every release reads, and so has
    /// nothing to announce.
    pub fn is_cluster(&self) -> bool {
        self.tables.is_cluster()
    }

    /// Whether nodes may join and leave, and replicas move.
    pub fn has_reassignments(&self) -> bool {
        self.tables.has_reassignments()
    }

    /// How many nodes there are that count.
    pub fn size(&self) -> usize {
        self.tables.size()
    }

    /// Whether one of some places is on a node that does not answer.
    pub fn is_any_offline(&self, places: &[Place]) -> bool {
        places.iter().any(|(node, _)| self.node(*node).is_none_or(|node| node.offline))
    }

    /// Whether some node is to be removed.
    pub fn has_leaving_nodes(&self) -> bool {
        !self.nodes().iter().all(Node::stays)
    }

    /// Whether a node of this number was there and is gone for good.
    pub fn is_removed(&self, node: NodeId) -> bool {
        self.tables.removed.contains(&node)
    }

    /// Names who shall vote in the state groups now.
    pub fn voters_ticket(&self) -> u64 {
        self.tables.voters_ticket
    }

    /// Names the balance that is asked for, if one is.
    pub fn balance_ticket(&self) -> Option<u64> {
        Some(self.tables.balance_ticket).filter(|ticket| *ticket > 0)
    }

    /// All partitions, topic by topic.
    pub fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.tables.topics.iter().flat_map(|(_, topic)| &topic.partitions)
    }

    /// All nodes, by number.
    pub fn nodes(&self) -> &[Node] {
        &self.tables.nodes
    }

    /// The node of a number.
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.tables.node(id)
    }

    /// The largest batch that every node's journal takes; `None` while none has said.
    pub fn batch_bytes_max(&self) -> Option<u32> {
        self.nodes().iter().map(|node| node.batch_bytes_max).filter(|&bytes| bytes > 0).min()
    }

    /// What Kafka's number of replicas means for a topic that is created here: −1, or 1 and more. A node that is alone
    /// keeps no difference between −1 and 1: its topics grow with the cluster.
    ///
    /// # Errors
    /// [`Code::InvalidReplication`](flumen_model::Code::InvalidReplication) for what the nodes cannot give.
    pub fn replication_factor(&self, requested: i16) -> Result<ReplicationFactor> {
        let factor = ReplicationFactor::new(requested, self.size())?;
        Ok(if self.size() > 1 { factor } else { ReplicationFactor::Cluster })
    }

    /// The topic of a name.
    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topic_by_id(*self.tables.names.get(name)?)
    }

    /// The topic of an id.
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.tables.topics.get(&id)
    }

    /// Where a partition's group belongs; `None` for internal groups and deleted topics.
    pub fn partition_ref(&self, raft_group: RaftGroupId) -> Option<PartitionRef> {
        self.tables.raft_groups.get(&raft_group).copied()
    }

    /// The topic and partition of a group.
    pub fn partition(&self, raft_group: RaftGroupId) -> Option<(&Arc<Topic>, &Partition)> {
        let home = self.partition_ref(raft_group)?;
        let topic = self.topic_by_id(home.topic)?;
        Some((topic, topic.partition(home.partition)?))
    }

    /// Where the first replica of a group is that is there; `None` of no partition.
    pub fn first_place(&self, raft_group: RaftGroupId) -> Option<Option<(NodeId, ShardId)>> {
        let is_offline = |node| self.node(node).is_some_and(|node| node.offline);
        let (_, partition) = self.partition(raft_group)?;
        let there = partition.replicas.iter().filter(|replica| !is_offline(replica.node));
        Some(there.min_by_key(|replica| partition.is_adding(replica)).map(Replica::place))
    }

    /// All topics in the order of their names.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.tables.names.iter().filter_map(|(_, &id)| self.topic_by_id(id))
    }

    /// The topics that another view lacks, or may have in another form. Costs little where one view came of the other.
    pub fn topics_changed_from(&self, other: &MetadataView) -> impl Iterator<Item = &Arc<Topic>> {
        let topics = self.tables.topics.unshared(&other.tables.topics).map(|(_, topic)| topic);
        topics.filter(|topic| !other.topic_by_id(topic.id).is_some_and(|theirs| Arc::ptr_eq(topic, theirs)))
    }

    /// All partitions with a replica on a node's shard, by group, each with its topic and that replica. Looks through all
    /// groups: for boot and listings.
    pub fn partitions_of(
        &self,
        node: NodeId,
        shard: ShardId,
    ) -> impl Iterator<Item = (&Arc<Topic>, &Partition, &Replica)> {
        let all = self.tables.raft_groups.iter().filter_map(|(&raft_group, _)| self.partition(raft_group));
        all.filter_map(move |(topic, partition)| {
            let replica = partition.at((node, shard))?;
            Some((topic, partition, replica))
        })
    }

    /// The deleted topics that still take room, by id.
    pub fn tombstones(&self) -> impl Iterator<Item = &Tombstone> {
        self.tables.tombstones.iter().map(|(_, tombstone)| &**tombstone)
    }

    /// What is left of a deleted topic.
    pub fn tombstone(&self, topic: TopicId) -> Option<&Tombstone> {
        self.tables.tombstones.get(&topic).map(|tombstone| &**tombstone)
    }

    /// The groups of deleted topics that a node's shard has not purged yet.
    pub fn unpurged_of(&self, node: NodeId, shard: ShardId) -> impl Iterator<Item = (TopicId, RaftGroupId)> {
        let all =
            self.tombstones().flat_map(|tomb| tomb.replicas.iter().map(|replica| (tomb.topic, replica)));
        let here = all.filter(move |(_, replica)| (replica.node, replica.shard) == (node, shard));
        here.map(|(topic, replica)| (topic, replica.raft_group))
    }

    /// How many topics there are.
    pub fn topic_count(&self) -> usize {
        self.tables.topics.len()
    }

    /// How many partitions all topics have.
    pub fn partition_count(&self) -> usize {
        self.tables.raft_groups.len()
    }
}
