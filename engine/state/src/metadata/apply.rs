//! The application of metadata commands, one function per command. Each is atomic: all checks come before the
//! first write.

mod members;
mod mirrors;
mod nodes;
mod reassignments;
mod replace;
mod tiering;

use super::LeaderPolicy;
use super::MirrorLink;
use super::command::{AlterTopic, Command, CreateTopic};
use super::factor::ReplicationFactor;
use super::placement::PlacementRequest;
use super::topic::{InitialReplicas, Partition, Places, Replica, Replicas, Tombstone, Topic, Unpurged};
use super::view::Tables;
use super::{Metadata, Outcome, SettingsChange};
use crate::security::SecurityChange;
use flumen_model::node::features::Feature;
use flumen_model::node::limits::TOPIC_PARTITIONS_MAX;
use flumen_model::{Code, Error, NodeId, PartitionNumber, ProducerId, RaftGroupId, Result, ShardId, TopicId};
use flumen_replication::ReplicaId;
use std::sync::Arc;

impl Metadata {
    /// Applies a command, or rejects it and changes nothing.
    pub(super) fn change(&mut self, command: &Command) -> Result<Outcome> {
        if let Command::Init(init) = command {
            return self.init(init);
        }
        if self.tables.identity.is_none() {
            return Err(Error::new(
                Code::NotReady,
                "the cluster metadata is not initialized yet; wait until the node has started",
            ));
        }
        match command {
            Command::Init(_) => unreachable!("Init is handled above"),
            Command::CreateTopic(create) => self.create_topic(create, None),
            Command::DeleteTopic { topic } => self.delete_topic(*topic),
            Command::AlterTopic(alter) => self.alter_topic(alter),
            Command::AddPartitions { topic, partitions, partitions_per_shard_max } => {
                self.add_partitions(*topic, *partitions, *partitions_per_shard_max)
            }
            Command::AllocateProducers { count } => self.allocate_producers(*count),
            Command::PurgeDone { topic, node, shard } => Ok(self.purge_done(*topic, *node, *shard)),
            Command::FinalizeFeatures { features } => Ok(self.finalize_features(*features)),
            Command::Announce(announcement) => self.announce(announcement),
            Command::SetNodeState { node, state } => self.set_node_state(*node, *state),
            Command::SetOffline { node, offline } => self.set_offline(*node, *offline),
            Command::ReplaceNode(new) => self.replace_node(new),
            Command::NodeRebuilt { node, directory } => self.node_rebuilt(*node, *directory),
            Command::RenewReplica { raft_group, replica } => self.renew_replica(*raft_group, *replica),
            Command::Topology(change) => self.change_topology(change),
            Command::Security(change) => self.change_security(change),
            Command::Settings(change) => self.change_settings(change),
            Command::Shards(change) => self.change_shards(change),
            Command::Drive(change) => self.change_drive(change),
            Command::Tiering(change) => self.change_tiering(change),
            Command::Mirror(change) => self.change_mirrors(change),
        }
    }

    fn change_security(&mut self, change: &SecurityChange) -> Result<Outcome> {
        let Some((security, deleted_acls)) = self.tables.security.changed(change)? else {
            return Ok(Outcome::Unchanged);
        };
        let tables = self.tables_mut();
        tables.security = Arc::new(security);
        tables.features |= tables.security.feature();
        Ok(Outcome::SecurityChanged { deleted_acls })
    }

    fn change_settings(&mut self, change: &SettingsChange) -> Result<Outcome> {
        let exists = |node| self.tables.node(node).is_some();
        if let Some(node) = change.node.filter(|node| !exists(*node)) {
            return Err(invalid(format!(
                "the cluster has no node {node}; `flumen cluster status` lists its nodes"
            )));
        }
        let mut settings = self.tables.settings.of_nodes(exists);
        settings.change(change);
        if settings == *self.tables.settings {
            return Ok(Outcome::Unchanged);
        }
        let tables = self.tables_mut();
        tables.settings = Arc::new(settings);
        tables.features |= Feature::LiveSettings.bit();
        Ok(Outcome::SettingsChanged)
    }

    /// Mutable access to the tables, which increments the metadata version.
    fn tables_mut(&mut self) -> &mut Tables {
        let tables = Arc::make_mut(&mut self.tables);
        tables.version += 1;
        tables
    }

    fn create_topic(&mut self, create: &CreateTopic, link: Option<Arc<MirrorLink>>) -> Result<Outcome> {
        let id = TopicId::from_random(create.id_bits);
        if self.tables.names.get(&create.name).is_some() {
            return Err(topic_exists(create.name.as_str()));
        }
        if self.tables.topics.get(&id).is_some() || self.tables.tombstones.get(&id).is_some() {
            return Err(Error::new(Code::Busy, "the random topic id is already in use; retry the request"));
        }
        if create.partitions == 0 {
            return Err(invalid_partitions("a topic needs at least one partition".to_string()));
        }
        self.check_tiering(None, &create.settings)?;
        create.replication.check(self.tables.size())?;
        if !self.tables.is_cluster() && create.replication != ReplicationFactor::Cluster {
            return Err(invalid("a standalone node does not store a replication factor; omit it"));
        }
        let partitions =
            self.new_partitions(&[], create.partitions, create.replication, create.partitions_per_shard_max)?;
        let topic = Topic {
            id,
            name: create.name.clone(),
            settings: create.settings.clone(),
            created: create.time,
            replication: create.replication,
            partitions,
            link,
        };
        Ok(self.put(topic))
    }

    fn add_partitions(&mut self, id: TopicId, partitions: u32, per_shard_max: u32) -> Result<Outcome> {
        let topic = self.topic(id)?.clone();
        let has = topic.partitions.len();
        let more = partitions.checked_sub(has as u32).filter(|&more| more > 0).ok_or_else(|| {
            let name = &topic.name;
            invalid_partitions(format!(
                "topic {name} already has {has} partitions; the new count {partitions} must be higher"
            ))
        })?;
        let new = self.new_partitions(&topic.partitions, more, topic.replication, per_shard_max)?;
        let mut topic = Topic::clone(&topic);
        topic.partitions.extend(new);
        Ok(self.put(topic))
    }

    /// Places new partitions after a topic's existing ones and allocates their ids. No later step can fail.
    fn new_partitions(
        &mut self,
        old: &[Partition],
        partitions: u32,
        replication: ReplicationFactor,
        per_shard_max: u32,
    ) -> Result<Vec<Partition>> {
        let first = old.len() as u32;
        let total = first.saturating_add(partitions);
        if total > TOPIC_PARTITIONS_MAX {
            let message =
                format!("too many partitions ({total}); a topic has at most {TOPIC_PARTITIONS_MAX}");
            return Err(invalid_partitions(message));
        }
        let replicas = replication.replicas(self.tables.size());
        let end = |next: u64, more: u64| next.checked_add(more).ok_or_else(ids_exhausted);
        let raft_group_end = end(self.next_raft_group, partitions.into())?;
        let replica_end = end(self.next_replica, u64::from(partitions) * replicas as u64)?;
        let view = self.view();
        let policy = LeaderPolicy::of(&view);
        let avoids_maintenance = replicas == 1 && Feature::MaintenancePlacement.is_in(view.features());
        let wanted = PlacementRequest {
            partitions,
            replicas,
            first_raft_group: self.next_raft_group,
            old,
            per_shard_max,
            is_rack_aware: self.tables.has_reassignments(),
            aligns_shards: replicas > 1 && Feature::AlignedShards.is_in(view.features()),
            avoided: if avoids_maintenance { policy.in_maintenance() } else { &[] },
            failed: &view.failed_shards().collect(),
            low_on_space: &self.tables.low_on_space,
        };
        let places = self.loads.place(&self.tables.nodes, &wanted)?;
        let mut ids = (self.next_replica..).map(ReplicaId);
        let partition = |(places, number): (Places, u32)| {
            let replica = |((node, shard), id)| Replica { id, node, shard };
            let replicas: Replicas = places.into_iter().zip(&mut ids).map(replica).collect();
            Partition {
                number: PartitionNumber(first + number),
                raft_group: RaftGroupId(self.next_raft_group + u64::from(number)),
                // The second of two replicas does not vote, and starts like a replica that is added later.
                initial_replicas: InitialReplicas {
                    lowest: replicas[0].id,
                    count: if replicas.len() == 2 && self.tables.has_reassignments() {
                        1
                    } else {
                        replicas.len() as u16
                    },
                },
                replicas,
                leader_epoch_base: 0,
                is_single: replication.is_single(),
                reassignment: None,
                retired: Vec::new(),
            }
        };
        let partitions: Vec<_> = places.into_iter().zip(0..).map(partition).collect();
        partitions.iter().for_each(|partition| self.loads.add(partition));
        self.next_raft_group = raft_group_end;
        self.next_replica = replica_end;
        Ok(partitions)
    }

    fn put(&mut self, topic: Topic) -> Outcome {
        let topic = Arc::new(topic);
        let tables = self.tables_mut();
        tables.put(topic.clone());
        if let Some(tiering) = tables
            .tiering
            .as_mut()
            .filter(|all| topic.settings.is_tiered() && !all.topics.contains_key(&topic.id))
        {
            Arc::make_mut(tiering).topics.insert(topic.id, topic.name.to_string());
        }
        Outcome::Topic(topic)
    }

    fn alter_topic(&mut self, alter: &AlterTopic) -> Result<Outcome> {
        let topic = self.topic(alter.topic)?.clone();
        let mut settings = topic.settings.clone();
        alter.unset.iter().try_for_each(|key| settings.unset(key))?;
        // The values are not parsed again: a value that was accepted once stays valid even if the allowed
        // range changes.
        let settings = alter.set.over(&settings);
        if settings.is_queue() {
            topic.check_not_mirrored(Code::InvalidSetting, "make it a queue")?;
        }
        self.check_tiering(Some(&topic), &settings)?;
        if settings == topic.settings {
            return Ok(Outcome::Unchanged);
        }
        Ok(self.put(Topic { settings, ..Topic::clone(&topic) }))
    }

    fn delete_topic(&mut self, id: TopicId) -> Result<Outcome> {
        self.topic(id)?;
        let tables = self.tables_mut();
        let topic = tables.take(id).expect("the topic was just looked up");
        let unpurged = topic.partitions.iter().flat_map(|partition| {
            partition.stored().map(|&Replica { node, shard, .. }| Unpurged {
                raft_group: partition.raft_group,
                node,
                shard,
            })
        });
        let tombstone = Tombstone { topic: id, name: topic.name.clone(), replicas: unpurged.collect() };
        tables.tombstones.insert(id, Arc::new(tombstone));
        topic.partitions.iter().for_each(|partition| self.loads.delete(partition));
        Ok(Outcome::Deleted)
    }

    fn purge_done(&mut self, id: TopicId, node: NodeId, shard: ShardId) -> Outcome {
        let Some(old) = self.tables.tombstones.get(&id) else { return Outcome::Unchanged };
        let is_left = |replica: &&Unpurged| (replica.node, replica.shard) != (node, shard);
        let replicas: Vec<_> = old.replicas.iter().filter(is_left).copied().collect();
        let purged = old.replicas.len() - replicas.len();
        if purged == 0 {
            return Outcome::Unchanged;
        }
        let left = Tombstone { topic: id, name: old.name.clone(), replicas };
        // The version stays the same, because no reader waits for a completed purge.
        let tombstones = &mut Arc::make_mut(&mut self.tables).tombstones;
        if left.replicas.is_empty() {
            tombstones.remove(&id);
        } else {
            tombstones.insert(id, Arc::new(left));
        }
        (0..purged).for_each(|_| self.loads.release(node, shard));
        Outcome::Purged
    }

    fn allocate_producers(&mut self, count: u32) -> Result<Outcome> {
        if count == 0 {
            return Err(Error::new(
                Code::InvalidRequest,
                "a block of producer ids must contain at least one id",
            ));
        }
        let first = ProducerId(self.next_producer);
        self.next_producer = first.0.checked_add(i64::from(count)).ok_or_else(ids_exhausted)?;
        Ok(Outcome::Producers { first, count })
    }

    fn topic(&self, id: TopicId) -> Result<&Arc<Topic>> {
        self.tables.topics.get(&id).ok_or_else(|| {
            let message = match self.tables.tombstones.get(&id) {
                Some(tombstone) => format!("topic {} (id {id}) was deleted", tombstone.name),
                None => format!("no topic has id {id}; it was deleted or never created"),
            };
            Error::new(Code::UnknownTopic, message)
        })
    }
}

/// The error for a topic name that is in use.
pub fn topic_exists(name: &str) -> Error {
    Error::new(Code::TopicExists, format!("topic {name} already exists; use it, or delete it first"))
}

fn invalid(cause: impl Into<String>) -> Error {
    Error::new(Code::InvalidRequest, cause)
}

fn invalid_partitions(message: String) -> Error {
    Error::new(Code::InvalidPartitions, message)
}

fn ids_exhausted() -> Error {
    Error::new(Code::LimitReached, "failed to allocate an id: the counter is exhausted")
}
