//! The metadata of a backup: the same topics, Raft groups and security tables, all placed on one standalone
//! node.

use super::MirrorPhase;
use super::node::{Member, Node};
use super::topic::{InitialReplicas, Partition, Replica, Topic};
use super::view::{ClusterIdentity, Tables};
use super::{Metadata, MetadataView, ReplicationFactor};
use flumen_model::node::limits::NAME_BYTES_MAX;
use flumen_model::node::topic::TopicName;
use flumen_model::{NodeId, ShardId, TopicId};
use flumen_replication::ReplicaId;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// The copy skips this many producer ids, because the original keeps issuing ids to producers that may later
/// connect to the copy.
const PRODUCER_IDS_SKIPPED: i64 = 1 << 40;

impl Metadata {
    /// Converts the metadata for a standalone data directory. A Raft group gets the same shard and replica id
    /// every time.
    pub fn to_standalone(&self, directory: Uuid, shards: u16) -> Metadata {
        let mut standalone = Metadata {
            applied: self.applied,
            next_raft_group: self.next_raft_group,
            next_replica: self.next_raft_group,
            next_producer: self.next_producer.saturating_add(PRODUCER_IDS_SKIPPED),
            ..Metadata::default()
        };
        let settings = self.tables.settings.of_nodes(|_| false);
        let mut tables = Tables {
            version: self.tables.version,
            identity: self.tables.identity.map(|identity| ClusterIdentity { cluster: directory, ..identity }),
            nodes: Arc::new(vec![Node::from_member(&Member {
                id: NodeId::FIRST,
                directory,
                shards,
                batch_bytes_max: 0,
            })]),
            // A release that can open the source can open its backup.
            features: self.view().level().features(),
            settings: Arc::new(settings),
            security: self.tables.security.clone(),
            ..Tables::default()
        };
        // A restored node must not contact the source before its operator wants that.
        let mut mirrors = Vec::clone(&self.tables.mirrors);
        for mirror in mirrors.iter_mut().filter(|mirror| mirror.phase == MirrorPhase::Running) {
            mirror.phase = MirrorPhase::Paused;
        }
        tables.mirrors = Arc::new(mirrors);
        let place = |&Partition { number, raft_group, leader_epoch_base, .. }: &Partition| {
            let replica = Replica {
                id: ReplicaId(raft_group.0),
                node: NodeId::FIRST,
                shard: ShardId((raft_group.0 % u64::from(shards)) as u16),
            };
            Partition {
                number,
                raft_group,
                leader_epoch_base,
                initial_replicas: InitialReplicas { lowest: replica.id, count: 1 },
                replicas: [replica].into_iter().collect(),
                is_single: false,
                reassignment: None,
                retired: Vec::new(),
            }
        };
        for (_, topic) in self.tables.topics.iter() {
            let partitions: Vec<_> = topic.partitions.iter().map(place).collect();
            partitions.iter().for_each(|partition| standalone.loads.add(partition));
            tables.put(Arc::new(Topic {
                partitions,
                replication: ReplicationFactor::Cluster,
                settings: topic.settings.clone().without_tiering(),
                ..Topic::clone(topic)
            }));
        }
        Metadata { tables: Arc::new(tables), ..standalone }
    }

    /// Adds the topics that only an earlier state of this backup has, and returns their names here.
    pub fn keep_deleted_topics(&mut self, earlier: &MetadataView) -> BTreeMap<TopicId, TopicName> {
        let mut kept = BTreeMap::new();
        let tables = Arc::make_mut(&mut self.tables);
        for topic in earlier.topics() {
            if tables.topics.get(&topic.id).is_some() {
                continue;
            }
            let is_of_another =
                |name: &TopicName| earlier.topic(name.as_str()).is_some_and(|other| other.id != topic.id);
            let name = free_name(&topic.name, |name| tables.names.get(name).is_some() || is_of_another(name));
            // No mirror may change the last copy.
            let link = topic.link.clone().filter(|_| topic.active_link().is_none());
            topic.partitions.iter().for_each(|partition| self.loads.add(partition));
            tables.put(Arc::new(Topic { name: name.clone(), link, ..Topic::clone(topic) }));
            kept.insert(topic.id, name);
        }
        kept
    }
}

/// The name itself, or else the first of `NAME.deleted-1`, `NAME.deleted-2` and so on that is not taken.
fn free_name(name: &TopicName, is_taken: impl Fn(&TopicName) -> bool) -> TopicName {
    let numbered = (1_u64..).map(|number| {
        let suffix = format!(".deleted-{number}");
        let stem = &name.as_str()[..name.as_str().len().min(NAME_BYTES_MAX - suffix.len())];
        TopicName::new(&format!("{stem}{suffix}")).expect("a valid name with a valid suffix")
    });
    std::iter::once(name.clone()).chain(numbered).find(|name| !is_taken(name)).expect("some number is free")
}
