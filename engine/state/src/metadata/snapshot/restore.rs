//! Validation and assembly of the metadata from the parts of a snapshot.

use super::Head;
use crate::metadata::command::FIRST_DATA_REPLICA;
use crate::metadata::node::{Member, Node, are_members, is_valid_announcement};
use crate::metadata::topic::{Replica, Tombstone, Topic};
use crate::metadata::view::{ClusterIdentity, Tables};
use crate::metadata::{DriveState, Metadata, SettingOverrides};
use crate::metadata::{Mirror, MirrorLink, Tiering};
use crate::security::SecurityTables;
use flumen_model::TopicId;
use flumen_model::node::features::Feature;
use flumen_model::node::limits::{NODES_MAX, REPLICAS_MAX};
use flumen_model::{NodeId, RaftGroupId, ShardId, UnixMillis};
use flumen_replication::ReplicaId;
use std::collections::BTreeSet;
use std::sync::Arc;
use uuid::Uuid;

/// A validated value, or the reason why it is invalid.
pub(super) type Checked<T> = std::result::Result<T, &'static str>;

pub(super) struct Restorer {
    state: Metadata,
    tables: Tables,
    raft_groups: BTreeSet<RaftGroupId>,
}

/// The node list of a version 1 snapshot: the standalone node, or none before initialization.
pub(super) fn standalone_nodes(head: &Head) -> Vec<Node> {
    let directory = Uuid::from_bytes(head.directory);
    let member = Member { id: NodeId::FIRST, directory, shards: head.shards.get(), batch_bytes_max: 0 };
    (member.shards > 0).then(|| Node::from_member(&member)).into_iter().collect()
}

impl Restorer {
    pub(super) fn new(head: &Head, nodes: Vec<Node>) -> Checked<Restorer> {
        let members = nodes.iter().map(|node| (node.id, node.directory, node.shards));
        let is_announcement_valid = |node: &Node| {
            node.addresses
                .as_ref()
                .is_none_or(|addresses| is_valid_announcement(node.batch_bytes_max, &node.rack, addresses))
        };
        let has_reassignments = Feature::Reassignments.is_in(head.features.get());
        let are_all_leaving = !nodes.is_empty() && !nodes.iter().any(Node::stays);
        if nodes.len() > NODES_MAX
            || are_all_leaving
            || !are_members(members, has_reassignments)
            || !nodes.iter().all(is_announcement_valid)
        {
            return Err("its node list is invalid");
        }
        let identity =
            ClusterIdentity { cluster: Uuid::from_bytes(head.cluster), time: UnixMillis(head.created.get()) };
        let state = Metadata {
            applied: head.applied.get(),
            next_raft_group: head.next_raft_group.get(),
            next_producer: head.next_producer.get(),
            next_replica: head.next_replica.get(),
            ..Metadata::default()
        };
        let tables = Tables {
            version: head.version.get(),
            identity: (!nodes.is_empty()).then_some(identity),
            features: head.features.get(),
            nodes: Arc::new(nodes),
            ..Tables::default()
        };
        Ok(Restorer { state, tables, raft_groups: BTreeSet::new() })
    }

    pub(super) fn topology(
        &mut self,
        removed: Vec<NodeId>,
        voters_ticket: u64,
        balance_ticket: u64,
    ) -> Checked<()> {
        if !removed.is_sorted_by(|one, next| one < next)
            || removed.iter().any(|id| self.tables.node(*id).is_some())
        {
            return Err("its removed nodes are unsorted or still present");
        }
        let tables = &mut self.tables;
        tables.removed = Arc::new(removed);
        tables.voters_ticket = voters_ticket;
        tables.balance_ticket = balance_ticket;
        Ok(())
    }

    /// Checks that a Raft group id was allocated by the counter and appears once, that its replicas are on
    /// distinct existing shards, and that the first `wanted` are on distinct nodes.
    fn raft_group(
        &mut self,
        raft_group: RaftGroupId,
        places: &[(NodeId, ShardId)],
        wanted: usize,
    ) -> Checked<()> {
        let is_allocated = raft_group >= RaftGroupId::FIRST_DATA && raft_group.0 < self.state.next_raft_group;
        if !is_allocated || !self.raft_groups.insert(raft_group) {
            return Err("a Raft group id is duplicated or was never allocated");
        }
        let exists = |&(node, shard): &_| {
            self.tables.node(node).is_some_and(|node: &Node| ShardId(node.shards) > shard)
        };
        let is_on_own_node = |at: usize| places[..at].iter().all(|(node, _)| *node != places[at].0);
        let is_valid = (1..=REPLICAS_MAX).contains(&wanted)
            && places.iter().all(exists)
            && (0..wanted).all(is_on_own_node)
            && BTreeSet::from_iter(places).len() == places.len();
        if is_valid {
            Ok(())
        } else {
            Err("a partition has no replicas, two on one node, or one on a shard that does not exist")
        }
    }

    pub(super) fn topic(&mut self, topic: Topic) -> Checked<()> {
        for partition in &topic.partitions {
            let is_allocated =
                |id: ReplicaId| (FIRST_DATA_REPLICA.0..self.state.next_replica).contains(&id.0);
            let is_count_valid = (1..=REPLICAS_MAX).contains(&partition.initial_replicas.count.into());
            let mut ids =
                partition.stored().map(|replica| replica.id).chain(partition.initial_replicas.ids());
            if !is_count_valid || !ids.all(is_allocated) {
                return Err("a partition has a replica id that was never allocated");
            }
            let places: Vec<_> = partition.stored().map(Replica::place).collect();
            self.raft_group(partition.raft_group, &places, partition.target_replicas().len())?;
            self.state.loads.add(partition);
        }
        if self.tables.topics.last_key() >= Some(&topic.id) || self.tables.names.get(&topic.name).is_some() {
            return Err("its topics are not sorted by id, or two have the same name");
        }
        self.tables.put(Arc::new(topic));
        Ok(())
    }

    pub(super) fn tombstone(&mut self, tombstone: Tombstone) -> Checked<()> {
        // The replicas of a Raft group are adjacent, as they were in the partition.
        for replicas in tombstone.replicas.chunk_by(|one, next| one.raft_group == next.raft_group) {
            let places: Vec<_> = replicas.iter().map(|replica| (replica.node, replica.shard)).collect();
            self.raft_group(
                replicas[0].raft_group,
                &places,
                if self.tables.has_reassignments() { 1 } else { places.len() },
            )?;
            places.into_iter().for_each(|(node, shard)| self.state.loads.hold(node, shard));
        }
        let newest = self.tables.tombstones.last_key();
        let alive = self.tables.topics.get(&tombstone.topic).is_some();
        if alive || newest >= Some(&tombstone.topic) || tombstone.replicas.is_empty() {
            return Err("a tombstone is empty, out of order, or belongs to a live topic");
        }
        self.tables.tombstones.insert(tombstone.topic, Arc::new(tombstone));
        Ok(())
    }

    pub(super) fn security(&mut self, security: SecurityTables) -> Checked<()> {
        if self.tables.features & security.feature() == 0 || security.version() >= self.tables.version {
            return Err("its security tables lack their feature, or are newer than the metadata");
        }
        self.tables.security = Arc::new(security);
        Ok(())
    }

    pub(super) fn settings(&mut self, settings: SettingOverrides) -> Checked<()> {
        if !Feature::LiveSettings.is_in(self.tables.features) && !settings.is_empty() {
            return Err("its live settings lack their feature");
        }
        self.tables.settings = Arc::new(settings);
        Ok(())
    }

    pub(super) fn low_on_space(&mut self, shards: Vec<(NodeId, ShardId)>) {
        self.tables.low_on_space = Arc::new(shards.into_iter().collect());
    }

    pub(super) fn drives(&mut self, drives: Vec<((NodeId, ShardId), DriveState)>) {
        self.tables.drives = Arc::new(drives.into_iter().collect());
    }

    pub(super) fn mirrors(&mut self, mirrors: Vec<Mirror>, links: Vec<(TopicId, MirrorLink)>) -> Checked<()> {
        self.tables.mirrors = Arc::new(mirrors);
        for (id, link) in links {
            let topic = Topic::clone(self.tables.topics.get(&id).ok_or("a mirrored topic does not exist")?);
            self.tables.put(Arc::new(Topic { link: Some(Arc::new(link)), ..topic }));
        }
        Ok(())
    }

    pub(super) fn tiering(&mut self, tiering: Option<Tiering>) {
        self.tables.tiering = tiering.map(Arc::new);
    }

    pub(super) fn finish(self) -> Checked<Metadata> {
        let Restorer { mut state, tables, .. } = self;
        let is_valid = match tables.identity {
            Some(_) => {
                state.next_raft_group >= RaftGroupId::FIRST_DATA.0
                    && state.next_producer >= 0
                    && state.next_replica >= FIRST_DATA_REPLICA.0
            }
            None => {
                (state.next_raft_group, state.next_producer, state.next_replica, tables.version)
                    == (0, 0, 0, 0)
            }
        };
        if !is_valid {
            return Err("its counters are invalid");
        }
        state.tables = Arc::new(tables);
        Ok(state)
    }
}
