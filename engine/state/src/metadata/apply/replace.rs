//! Another directory takes a node's number over, because its disk is lost. Whatever votes or has records there from now on is
//! another replica: the lost ones are never asked again, and the new ones begin with what the others have. So it is with
//! a single replica whose log is damaged.

use super::{Metadata, Outcome, ids_used_up, invalid};
use crate::metadata::node::{Member, Node};
use crate::metadata::topic::{FirstReplicas, Partition, Topic};
use flumen_model::{Code, Error, GroupId, NodeId, Result, ShardId, TopicId};
use flumen_replication::ReplicaId;
use std::sync::Arc;
use uuid::Uuid;

/// A partition that had its only replica on a lost disk begins again with nothing. Clients refuse a leader epoch below one that
/// they know, so its terms begin that much higher.
const EPOCHS_OF_A_LIFE: u32 = 1 << 20;

impl Metadata {
    pub(super) fn replace_node(&mut self, new: &Member) -> Result<Outcome> {
        let old = self.node(new.id)?.clone();
        if (old.directory, old.shards) == (new.directory, new.shards) {
            return Ok(Outcome::Unchanged);
        }
        self.check_new_directory(&old, new)?;
        let lost: Vec<Arc<Topic>> = self
            .tables
            .topics
            .iter()
            .map(|(_, topic)| topic)
            .filter(|topic| is_on(topic, new))
            .cloned()
            .collect();
        let count =
            lost.iter().flat_map(|topic| &topic.partitions).filter(|one| one.on(new.id).is_some()).count();
        let end = self.next_replica.checked_add(count as u64).ok_or_else(ids_used_up)?;
        let mut ids = (self.next_replica..end).map(ReplicaId);
        for topic in lost {
            let mut topic = Topic::clone(&topic);
            for partition in &mut topic.partitions {
                self.replace_replica(partition, new, &mut ids);
            }
            self.tables_mut().put(Arc::new(topic));
        }
        self.next_replica = end;
        self.forget_purges(new);
        let Member { directory, shards, batch_bytes_max, .. } = *new;
        Ok(self.put_node(Node {
            directory,
            shards,
            batch_bytes_max,
            is_later: true,
            is_lacking: true,
            ..old
        }))
    }

    pub(super) fn refilled(&mut self, id: NodeId, directory: Uuid) -> Result<Outcome> {
        let node = self.node(id)?;
        let is_lacking = node.is_lacking && node.directory != directory;
        let node = Node { is_lacking, ..node.clone() };
        Ok(self.put_node(node))
    }

    pub(super) fn renew_replica(&mut self, group: GroupId, id: ReplicaId) -> Result<Outcome> {
        let view = self.view();
        let Some((topic, partition)) = view.partition(group) else { return Ok(Outcome::Unchanged) };
        let (mut topic, number) = (Topic::clone(topic), partition.number.0 as usize);
        let Some(replica) = topic.partitions[number].replicas.iter_mut().find(|one| one.id == id) else {
            return Ok(Outcome::Unchanged);
        };
        if partition.replicas.len() == 1 {
            return Err(invalid("nobody else has what a partition's only replica has: see `flumen repair`"));
        }
        if let Some(other) = view.nodes().iter().find(|node| node.is_lacking && node.id != replica.node) {
            let message =
                format!("node {} may still need what the damaged replica has: it goes after that", other.id);
            return Err(Error::new(Code::Busy, message));
        }
        replica.id = ReplicaId(self.next_replica);
        self.next_replica = self.next_replica.checked_add(1).ok_or_else(ids_used_up)?;
        let topic = Arc::new(topic);
        self.tables_mut().put(topic.clone());
        Ok(Outcome::Topic(topic))
    }

    fn check_new_directory(&self, old: &Node, new: &Member) -> Result<()> {
        if !old.away {
            return Err(Error::new(
                Code::Busy,
                format!(
                    "node {} answers with directory {}: another one can take its number over when it has been silent for some \
                     seconds",
                    old.id, old.directory
                ),
            ));
        }
        // Some groups may still count on the lost disk: with two of them they would never have a leader again.
        if let Some(other) = self.tables.nodes.iter().find(|node| node.is_lacking && node.id != old.id) {
            return Err(Error::new(
                Code::Busy,
                format!(
                    "node {} has not everything again that it lost with its disk: node {} can begin in an empty directory after it",
                    other.id, old.id
                ),
            ));
        }
        if new.shards == 0 || self.tables.nodes.iter().any(|node| node.directory == new.directory) {
            return Err(invalid("a new directory has at least one shard, and is no other node's"));
        }
        let taken = self.tables.nodes.iter().map(|node| node.batch_bytes_max).min().unwrap_or(0);
        if new.batch_bytes_max < taken {
            return Err(invalid(format!(
                "the cluster takes batches of up to {taken} bytes, and the new directory's journal only {}: format it with a \
                 larger journal",
                new.batch_bytes_max
            )));
        }
        Ok(())
    }

    /// Puts a new replica in the place of the lost one.
    fn replace_replica(
        &mut self,
        partition: &mut Partition,
        new: &Member,
        ids: &mut impl Iterator<Item = ReplicaId>,
    ) {
        let is_only = partition.replicas.len() == 1;
        let Some(replica) = partition.replicas.iter_mut().find(|replica| replica.node == new.id) else {
            return;
        };
        self.loads.release(replica.node, replica.shard);
        replica.id = ids.next().expect("one was counted for each");
        replica.shard = ShardId(replica.shard.0 % new.shards);
        self.loads.hold(replica.node, replica.shard);
        if is_only {
            partition.born = FirstReplicas { lowest: replica.id, count: 1 };
            partition.leader_epoch_base = partition.leader_epoch_base.saturating_add(EPOCHS_OF_A_LIFE);
        }
    }

    /// What was still to be deleted there is gone with the disk.
    fn forget_purges(&mut self, new: &Member) {
        let unpurged = self.tables.tombstones.iter().flat_map(|(topic, tombstone)| {
            let there = tombstone.replicas.iter().filter(|replica| replica.node == new.id);
            there.map(|replica| (*topic, replica.shard))
        });
        let unpurged: Vec<(TopicId, ShardId)> = unpurged.collect();
        for (topic, shard) in unpurged {
            self.purge_done(topic, new.id, shard);
        }
    }
}

fn is_on(topic: &Topic, node: &Member) -> bool {
    topic.partitions.iter().any(|partition| partition.on(node.id).is_some())
}
