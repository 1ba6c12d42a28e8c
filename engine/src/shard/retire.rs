//! Removal of replicas that were reassigned or replaced while their partition still exists. It runs as part
//! of applying the metadata, so that no replica is created in between, and it never removes a replica newer
//! than the retired one.

use super::apply_metadata::NewReplica;
use super::event_summary::summarize;
use super::{Shard, shutting_down};
use crate::metadata::{Command, MetadataView, TopologyChange};
use crate::partition::Partition;
use crate::partition_name::log_partition;
use flumen_io::IoBackend;
use flumen_model::{Code, PartitionNumber, RaftGroupId, Result, TopicId};
use flumen_replication::ReplicaId;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// The retry interval for deleting files.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A partition's Raft group id, and the topic and number that name its files.
type PartitionKey = (RaftGroupId, TopicId, PartitionNumber);

/// A replica to delete from this shard, along with its predecessors here.
pub(super) struct RetiredReplica {
    stored: PartitionKey,
    replica: ReplicaId,
}

impl RetiredReplica {
    pub(super) fn is<B: IoBackend>(&self, partition: &Partition<B>) -> bool {
        partition.raft_group() == self.stored.0 && partition.log.state().replica <= self.replica
    }
}

impl<B: IoBackend> Shard<B> {
    /// The replicas that a view retires on this shard and that are not deleted yet.
    pub(super) fn retired_in(&self, view: &MetadataView, before: &MetadataView) -> Vec<RetiredReplica> {
        let mut discarded = self.discarded.borrow_mut();
        let partitions = self.partitions.borrow();
        discarded.retain(|(raft_group, id), _| {
            view.partition(*raft_group)
                .is_some_and(|(_, placed)| placed.retired.iter().any(|one| one.id == *id))
        });

        let mut retired = Vec::new();
        for topic in view.topics_changed_from(before) {
            for placed in &topic.partitions {
                let here = placed.retired.iter().filter(|replica| replica.place() == (self.node, self.id));
                retired.extend(here.map(|replica| RetiredReplica {
                    stored: (placed.raft_group, topic.id, placed.number),
                    replica: replica.id,
                }));
            }
        }

        // A newer replica of the partition uses the same directory, so nothing is deleted while one exists.
        retired.retain(|one_retired| {
            let raft_group = one_retired.stored.0;
            !discarded.contains_key(&(raft_group, one_retired.replica))
                && partitions.get(&raft_group).is_none_or(|one| one_retired.is(one))
        });
        retired
    }

    pub(super) async fn retire(self: &Rc<Self>, retired: &[RetiredReplica]) -> Result<()> {
        self.remove_all(&retired.iter().map(|one_retired| one_retired.stored).collect::<Vec<_>>()).await?;
        for topic in retired.iter().map(|one_retired| one_retired.stored.1).collect::<BTreeSet<_>>() {
            if self.partitions.borrow().values().all(|one| one.topic() != topic) {
                self.log.remove_empty_topic_dir(topic).await;
            }
        }
        self.discarded
            .borrow_mut()
            .extend(retired.iter().map(|one_retired| ((one_retired.stored.0, one_retired.replica), false)));
        Ok(())
    }

    /// The command that reports newly deleted replicas to the controller, if there are any.
    pub(crate) fn take_discarded(&self) -> Option<Command> {
        let mut discarded = self.discarded.borrow_mut();
        let unreported = discarded
            .iter_mut()
            .filter_map(|(replica, is_reported)| (!std::mem::replace(is_reported, true)).then_some(*replica));
        Some(unreported.collect::<Vec<_>>())
            .filter(|unreported| !unreported.is_empty())
            .map(|unreported| TopologyChange::Discarded(unreported).into())
    }

    /// Removes the replicas that new ones replace, and their files, which a crash may have left without a
    /// replica.
    pub(super) async fn remove_replaced(self: &Rc<Self>, new_replicas: &[NewReplica]) -> Result<()> {
        let joining = new_replicas.iter().filter(|new_replica| new_replica.joins());
        self.remove_all(
            &joining
                .map(|new_replica| (new_replica.raft_group, new_replica.topic, new_replica.number))
                .collect::<Vec<_>>(),
        )
        .await
    }

    async fn remove_all(self: &Rc<Self>, stored: &[PartitionKey]) -> Result<()> {
        for (raft_group, ..) in stored {
            let Some(old) = self.partitions.borrow().get(raft_group).cloned() else { continue };
            match old.corruption() {
                Some(_) => log_partition!(
                    warn,
                    self.partition_name(*raft_group),
                    "deleting a corrupt replica; its replacement will be backfilled from the other replicas"
                ),
                None => summarize!(
                    self.events,
                    Info,
                    self.partition_name(*raft_group),
                    "deleting a replica that was reassigned"
                ),
            }
            old.has_left.set(true);
            self.remove_partition(
                &old,
                &old.error(
                    Code::NotLeader,
                    "the replica was moved off this shard; refresh metadata and retry",
                ),
            );
            // A running backfill has its own files in the directory.
            while self.jobs.catch_up.is_backfilling(*raft_group) {
                self.backend.sleep(RETRY_INTERVAL / 100).await;
            }
            if let Some(segments) = old.log.segments() {
                segments.retire().await;
            }
        }
        let mut has_trash = false;
        for key in stored {
            has_trash |= self.discard(*key).await?;
        }
        if has_trash {
            let log = self.log.clone();
            drop(self.backend.spawn(async move {
                log.empty_trash().await.inspect_err(|error| {
                    tracing::warn!(
                        %error,
                        "failed to delete leftover files; they stay until the next restart"
                    )
                })
            }));
        }
        Ok(())
    }

    async fn discard(&self, (raft_group, topic, number): PartitionKey) -> Result<bool> {
        while !self.closing.get() {
            match self.log.discard_partition(topic, number).await {
                Ok(had_files) => return Ok(had_files),
                Err(error) => log_partition!(
                    error,
                    self.partition_name(raft_group),
                    %error,
                    "failed to delete a replica's files; retrying"
                ),
            }
            self.backend.sleep(RETRY_INTERVAL).await;
        }
        Err(shutting_down())
    }
}
