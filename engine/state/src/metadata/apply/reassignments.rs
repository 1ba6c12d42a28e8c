//! Partition reassignment. Setting a target only adds replicas. Outgoing replicas are retired when the target
//! is reached, and dropped from the metadata when their files are deleted. A reassignment can therefore be
//! changed or cancelled at any time.

use super::replace::recreate_empty;
use super::{Metadata, Outcome, ids_exhausted};
use crate::metadata::NodeState;
use crate::metadata::factor::ReplicationFactor;
use crate::metadata::topic::{Partition, PartitionReassignment, Replica, Replicas, ShardAddress, Topic};
use crate::metadata::topology::Assignment;
use crate::metadata::view::MetadataView;
use flumen_model::node::limits::{FAILOVER_REPLICAS, REASSIGNMENT_REPLICAS_MAX, REPLICAS_MAX};
use flumen_model::{Code, Error, RaftGroupId, Result, TopicId};
use flumen_replication::ReplicaId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Allocates the ids that a change of partitions needs.
pub(super) struct IdAllocator {
    next_replica: u64,
    /// Identifies the reassignments that this change starts.
    pub(super) ticket: u64,
}

impl IdAllocator {
    pub(super) fn replica(&mut self, (node, shard): ShardAddress) -> Result<Replica> {
        let id = ReplicaId(self.next_replica);
        self.next_replica = id.0.checked_add(1).ok_or_else(ids_exhausted)?;
        Ok(Replica { id, node, shard })
    }
}

impl MetadataView {
    /// A partition's replica if no other can have all records: any others are being added, or on lost nodes.
    pub fn only_copy<'a>(&self, partition: &'a Partition) -> Option<&'a Replica> {
        let is_lost =
            |replica: &Replica| self.node(replica.node).is_some_and(|one| one.state == NodeState::Lost);
        let mut copies = partition.replicas.iter().filter(|one| !partition.is_adding(one) && !is_lost(one));
        copies.next().filter(|_| copies.next().is_none())
    }

    /// Checks whether a partition's replicas can be placed on these shards.
    ///
    /// # Errors
    /// [`Code::InvalidReplication`], with the reason.
    pub fn check_places(&self, partition: &Partition, places: &[ShardAddress]) -> Result<()> {
        let refused = |cause: String| {
            let topic = self.partition(partition.raft_group).map_or("", |(topic, _)| topic.name.as_str());
            let message = format!("failed to reassign {topic}/{}: {cause}", partition.number.0);
            Err(Error::new(Code::InvalidReplication, message))
        };
        if !(1..=REPLICAS_MAX).contains(&places.len()) {
            return refused(format!("a partition needs 1 to {REPLICAS_MAX} replicas, not {}", places.len()));
        }
        for (at, &(id, shard)) in places.iter().enumerate() {
            let Some(node) = self.node(id) else {
                return refused(format!("node {id} does not exist; see `flumen cluster status`"));
            };
            if places[..at].iter().any(|(other, _)| *other == id) {
                return refused(format!("node {id} is listed twice; each replica needs a different node"));
            }
            if shard.0 >= node.shards {
                return refused(format!(
                    "node {id} has shards 0 to {}, and no shard {shard}",
                    node.shards - 1
                ));
            }
            if self.drive((id, shard)).has_failed && partition.at((id, shard)).is_none() {
                return refused(format!(
                    "the drive of shard {shard} on node {id} has failed; choose another shard"
                ));
            }
            if node.is_joining() {
                return refused(format!(
                    "node {id} has not been contacted by the cluster yet; check that the other nodes \
                     can reach its --peer address"
                ));
            }
            if !node.stays() && partition.at((id, shard)).is_none() {
                return refused(format!("node {id} is leaving the cluster; choose another node"));
            }
        }
        let new = places.iter().filter(|place| partition.at(**place).is_none()).count();
        if partition.replicas.len() + new > REASSIGNMENT_REPLICAS_MAX {
            return refused(
                "its target has changed too often; let the reassignment finish, or cancel it".to_owned(),
            );
        }
        Ok(())
    }
}

impl Metadata {
    /// Changes partitions atomically. Partitions that were deleted in the meantime are skipped.
    pub(super) fn edit<T>(
        &mut self,
        changes: &[(RaftGroupId, T)],
        change: impl Fn(&mut Partition, &T, &mut IdAllocator) -> Result<()>,
    ) -> Result<Outcome> {
        let view = self.view();
        let mut ids = IdAllocator { next_replica: self.next_replica, ticket: view.version() + 1 };
        let mut topics: BTreeMap<TopicId, (&Topic, Topic)> = BTreeMap::new();
        for (raft_group, how) in changes {
            let Some((old, partition)) = view.partition(*raft_group) else { continue };
            let (_, new) = topics.entry(old.id).or_insert_with(|| (old, Topic::clone(old)));
            change(&mut new.partitions[partition.number.0 as usize], how, &mut ids)?;
        }
        self.next_replica = ids.next_replica;
        let mut outcome = Outcome::Unchanged;
        for (old, mut new) in topics.into_values().filter(|(old, new)| *old != new) {
            let changed = old.partitions.iter().zip(&new.partitions).filter(|(old, new)| old != new);
            changed.for_each(|(old, new)| self.loads.exchange(old, new));
            // Kafka's tools change a topic's replication factor one partition at a time.
            let was_single = old.replication.is_single();
            if new.partitions.iter().all(|partition| partition.is_single != was_single) {
                new.replication =
                    ReplicationFactor::Fixed(if was_single { FAILOVER_REPLICAS as u16 } else { 1 });
            }
            self.tables_mut().put(Arc::new(new));
            outcome = Outcome::TopologyChanged;
        }
        Ok(outcome)
    }

    pub(super) fn assign(&mut self, assignments: &[(RaftGroupId, Assignment)]) -> Result<Outcome> {
        let view = self.view();
        let outcome = self.edit(assignments, |partition, Assignment { places, is_single }, ids| {
            view.check_places(partition, places)?;
            set_target(partition, places, ids)?;
            partition.is_single = is_single.unwrap_or(partition.is_single);
            Ok(())
        })?;
        let requested = assignments.iter().filter(|(_, one)| one.is_single.is_some());
        let mut longest = BTreeMap::<TopicId, usize>::new();
        for (home, one) in requested.filter_map(|(id, one)| Some((view.partition_ref(*id)?, one))) {
            let known = longest.entry(home.topic).or_default();
            *known = one.places.len().max(*known);
        }
        for (topic, replicas) in longest {
            self.follow_replica_count(topic, replicas)?;
        }
        Ok(outcome)
    }

    /// Changes a topic's factor when an operator gives its first partition more than three replicas, or takes
    /// them from its last. The controller would otherwise undo the reassignment.
    fn follow_replica_count(&mut self, id: TopicId, requested: usize) -> Result<()> {
        let topic = self.topic(id)?.clone();
        let has_few = |partition: &Partition| partition.target_replicas().len() <= FAILOVER_REPLICAS;
        let factor = match topic.replication.is_above_three() {
            false if requested > FAILOVER_REPLICAS => requested,
            true if topic.partitions.iter().all(has_few) => FAILOVER_REPLICAS,
            _ => return Ok(()),
        };
        self.put(Topic { replication: ReplicationFactor::Fixed(factor as u16), ..Topic::clone(&topic) });
        Ok(())
    }

    pub(super) fn finish_reassignments(&mut self, done: &[(RaftGroupId, u64)]) -> Result<Outcome> {
        self.edit(done, |partition, ticket, _| {
            if let Some(reassignment) =
                partition.reassignment.take_if(|reassignment| reassignment.ticket == *ticket)
            {
                partition.retired.extend(partition.replicas.drain(reassignment.target_len..));
            }
            Ok(())
        })
    }

    pub(super) fn discarded(&mut self, replicas: &[(RaftGroupId, ReplicaId)]) -> Result<Outcome> {
        self.edit(replicas, |partition, id, _| {
            partition.retired.retain(|replica| replica.id != *id);
            Ok(())
        })
    }

    pub(super) fn set_replication(&mut self, id: TopicId, replication: ReplicationFactor) -> Result<Outcome> {
        replication.check(self.tables.size())?;
        let mut topic = Topic { replication, ..Topic::clone(self.topic(id)?) };
        topic.partitions.iter_mut().for_each(|partition| partition.is_single = replication.is_single());
        Ok(if **self.topic(id)? == topic { Outcome::Unchanged } else { self.put(topic) })
    }

    pub(super) fn recreate_empty(&mut self, places: &[(RaftGroupId, ShardAddress)]) -> Result<Outcome> {
        let view = self.view();
        self.edit(places, |partition, place, ids| {
            view.check_places(partition, &[*place])?;
            partition.retired.extend(partition.replicas.drain(..));
            partition.retired.retain(|replica| replica.place() != *place);
            partition.replicas.push(ids.replica(*place)?);
            recreate_empty(partition);
            Ok(())
        })
    }
}

/// Sets a partition's target replicas. Reordering the same voters only changes the preferred leader, and is
/// not a reassignment.
fn set_target(partition: &mut Partition, places: &[ShardAddress], ids: &mut IdAllocator) -> Result<()> {
    let old = partition.places();
    let is_same = old.len() == places.len()
        && places.iter().all(|place| old.contains(place))
        && (places.len() >= FAILOVER_REPLICAS || places[0] == old[0]);
    let replica =
        |place: &ShardAddress| partition.at(*place).map_or_else(|| ids.replica(*place), |known| Ok(*known));
    let mut replicas: Replicas = places.iter().map(replica).collect::<Result<_>>()?;
    let is_elsewhere = |replica: &Replica| !places.contains(&replica.place());
    replicas.extend(partition.replicas.iter().copied().filter(is_elsewhere));
    partition.replicas = replicas;
    // A new replica deletes the files of a retired one on the same shard itself.
    partition.retired.retain(is_elsewhere);
    if !is_same {
        let (before, was_single) =
            partition.reassignment.take().map_or((old, partition.is_single), |reassignment| {
                (reassignment.original, reassignment.was_single)
            });
        partition.reassignment = Some(Box::new(PartitionReassignment {
            ticket: ids.ticket,
            target_len: places.len(),
            original: before,
            was_single,
        }));
    }
    Ok(())
}
