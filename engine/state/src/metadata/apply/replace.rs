//! Replacement of a lost disk: a new data directory takes over a node's number. Every replica on that node
//! gets a new replica id, so the lost replicas are never consulted again and the new ones catch up from the
//! other nodes. The replicas of one drive, and a single replica with a corrupt log, are replaced in the same
//! way.

use super::reassignments::IdAllocator;
use super::{Metadata, Outcome, ids_exhausted, invalid};
use crate::metadata::drives::{DriveChange, DriveState};
use crate::metadata::node::{Member, Node};
use crate::metadata::topic::{InitialReplicas, Partition, ShardAddress, Topic};
use flumen_model::node::features::Feature;
use flumen_model::{Code, Error, NodeId, RaftGroupId, Result, ShardId, TopicId};
use flumen_replication::ReplicaId;
use std::sync::Arc;
use uuid::Uuid;

/// A partition whose only replica was on a lost disk is recreated empty. Clients reject a leader epoch below
/// one that they have seen, so its terms start this much higher.
const EPOCHS_PER_INCARNATION: u32 = 1 << 20;

impl Metadata {
    pub(super) fn replace_node(&mut self, new: &Member) -> Result<Outcome> {
        let old = self.node(new.id)?.clone();
        if (old.directory, old.shards) == (new.directory, new.shards) {
            return Ok(Outcome::Unchanged);
        }
        self.check_new_directory(&old, new)?;
        let lost = self.stored_on(new.id);
        self.edit(&lost, |partition, (), ids| {
            replace_replica(partition, |(node, _)| node == new.id, new.shards, ids)
        })?;
        self.forget_disks(new.id);
        let Member { directory, shards, batch_bytes_max, .. } = *new;
        Ok(self.put_node(Node {
            directory,
            shards,
            batch_bytes_max,
            joined_later: true,
            is_rebuilding: true,
            ..old
        }))
    }

    pub(super) fn change_drive(&mut self, change: &DriveChange) -> Result<Outcome> {
        let view = self.view();
        let DriveChange { node, directory, shards, state, accepts_loss } = change;
        let count =
            view.node(*node).filter(|known| known.directory == *directory).map_or(0, |known| known.shards);
        let places = Vec::from_iter(shards.iter().map(|shard| (*node, *shard)));
        if places
            .iter()
            .any(|place| !(1..count).contains(&place.1.0) || view.drive(*place).generation > state.generation)
        {
            return Err(invalid(format!(
                "node {node} is registered with other shards, or with a newer drive for them"
            )));
        }
        if places.iter().all(|place| view.drive(*place) == *state) {
            return Ok(Outcome::Unchanged);
        }
        let is_lost = |place| places.contains(&place) && view.drive(place).generation < state.generation;
        if !accepts_loss {
            view.check_no_loss(is_lost)?;
        }
        let lost = view.partitions().filter(|one| one.stored().any(|replica| is_lost(replica.place())));
        let lost = Vec::from_iter(lost.map(|partition| (partition.raft_group, ())));
        self.edit(&lost, |partition, (), ids| replace_replica(partition, is_lost, count, ids))?;
        let tables = self.tables_mut();
        tables.features |= Feature::DriveFailures.bit();
        let drives = Arc::make_mut(&mut tables.drives);
        drives.extend(places.iter().map(|place| (*place, *state)));
        drives.retain(|_, drive| *drive != DriveState::default());
        Ok(Outcome::Node)
    }

    pub(super) fn node_rebuilt(&mut self, id: NodeId, directory: Uuid) -> Result<Outcome> {
        let node = self.node(id)?;
        let is_rebuilding = node.is_rebuilding && node.directory != directory;
        let node = Node { is_rebuilding, ..node.clone() };
        Ok(self.put_node(node))
    }

    pub(super) fn renew_replica(&mut self, raft_group: RaftGroupId, id: ReplicaId) -> Result<Outcome> {
        let view = self.view();
        let Some((topic, partition)) = view.partition(raft_group) else { return Ok(Outcome::Unchanged) };
        let name = &topic.name;
        let mut topic = Topic::clone(topic);
        let number = partition.number.0 as usize;
        let Some(replica) = topic.partitions[number].replicas.iter_mut().find(|one| one.id == id) else {
            return Ok(Outcome::Unchanged);
        };
        if partition.replicas.len() == 1 {
            return Err(invalid(format!(
                "{name}/{number} has no other replica to recover from; see `flumen repair`"
            )));
        }
        if let Some(other) = view.nodes().iter().find(|node| node.is_rebuilding && node.id != replica.node) {
            let message = format!(
                "node {} is being rebuilt and may still need the corrupt replica of {name}/{number}; \
                 the replica is replaced afterwards",
                other.id
            );
            return Err(Error::new(Code::Busy, message));
        }
        replica.id = ReplicaId(self.next_replica);
        self.next_replica = self.next_replica.checked_add(1).ok_or_else(ids_exhausted)?;
        let topic = Arc::new(topic);
        self.tables_mut().put(topic.clone());
        Ok(Outcome::Topic(topic))
    }

    fn check_new_directory(&self, old: &Node, new: &Member) -> Result<()> {
        if !old.offline {
            return Err(Error::new(
                Code::Busy,
                format!(
                    "node {} is online with data directory {}; another directory can take over its \
                     number once it has been offline for a few seconds",
                    old.id, old.directory
                ),
            ));
        }
        // Some Raft groups may still count the lost disk as a voter. With two such disks they could never
        // elect a leader again.
        if let Some(other) = self.tables.nodes.iter().find(|node| node.is_rebuilding && node.id != old.id) {
            return Err(Error::new(
                Code::Busy,
                format!(
                    "node {} is still being rebuilt after losing its disk; node {} can start with an \
                     empty data directory after that",
                    other.id, old.id
                ),
            ));
        }
        self.check_directory(new)
    }

    /// Rejects a data directory that cannot become a node of this cluster.
    pub(super) fn check_directory(&self, new: &Member) -> Result<()> {
        if new.shards == 0 || self.tables.nodes.iter().any(|node| node.directory == new.directory) {
            return Err(invalid(
                "a new data directory must have at least one shard, and must not belong to another node",
            ));
        }
        let taken = self.tables.nodes.iter().map(|node| node.batch_bytes_max).min().unwrap_or(0);
        if new.batch_bytes_max < taken {
            return Err(invalid(format!(
                "the cluster accepts batches of up to {taken} bytes, but the new data directory's \
                 journal only {}; format it with a larger journal",
                new.batch_bytes_max
            )));
        }
        Ok(())
    }

    /// The partitions that use disk space on a node.
    pub(super) fn stored_on(&self, node: NodeId) -> Vec<(RaftGroupId, ())> {
        let view = self.view();
        let there = view.partitions().filter(|one| one.stored().any(|replica| replica.node == node));
        there.map(|partition| (partition.raft_group, ())).collect()
    }

    /// Forgets a node's drives, and marks its pending purges as done, because the data is gone with them.
    pub(super) fn forget_disks(&mut self, node: NodeId) {
        Arc::make_mut(&mut Arc::make_mut(&mut self.tables).drives).retain(|(of, _), _| *of != node);
        let unpurged = self.tables.tombstones.iter().flat_map(|(topic, tombstone)| {
            let there = tombstone.replicas.iter().filter(move |replica| replica.node == node);
            there.map(|replica| (*topic, replica.shard))
        });
        let unpurged: Vec<(TopicId, ShardId)> = unpurged.collect();
        for (topic, shard) in unpurged {
            self.purge_done(topic, node, shard);
        }
    }
}

/// Replaces the lost replica with a new one if it is among the partition's target replicas.
fn replace_replica(
    partition: &mut Partition,
    is_lost: impl Fn(ShardAddress) -> bool,
    shards: u16,
    ids: &mut IdAllocator,
) -> Result<()> {
    partition.retired.retain(|replica| !is_lost(replica.place()));
    let wanted = partition.places();
    partition.replicas.retain(|replica| !is_lost(replica.place()) || wanted.contains(&replica.place()));
    let is_only = partition.replicas.len() == 1;
    partition.reassignment.iter_mut().for_each(|reassignment| reassignment.ticket = ids.ticket);
    let Some(replica) = partition.replicas.iter_mut().find(|replica| is_lost(replica.place())) else {
        return Ok(());
    };
    *replica = ids.replica((replica.node, ShardId(replica.shard.0 % shards)))?;
    if is_only {
        recreate_empty(partition);
    }
    Ok(())
}

/// Recreates a partition without records on its only replica.
pub(super) fn recreate_empty(partition: &mut Partition) {
    partition.initial_replicas = InitialReplicas { lowest: partition.replicas[0].id, count: 1 };
    partition.leader_epoch_base = partition.leader_epoch_base.saturating_add(EPOCHS_PER_INCARNATION);
    partition.reassignment = None;
}
