//! Groups that leave a shard, and their files. The journal must say that a replica is gone before its files go.

use super::ShardLog;
use crate::frames;
use crate::segment::{self, Segments};
use flumen_io::IoBackend;
use flumen_model::{PartitionNumber, RaftGroupId, Result, TopicId};
use std::path::PathBuf;

impl<B: IoBackend> ShardLog<B> {
    /// Forgets a group: its frames need no checkpoint any more. To a cluster's member it may come back as another replica.
    /// Its files go with [`ShardLog::delete_topic`].
    pub fn remove_raft_group(&self, raft_group: RaftGroupId) {
        if let Some(log) = self.raft_groups.borrow_mut().remove(&raft_group) {
            log.remove();
            // Another replica of the group must not hear that these are durable.
            self.in_flight.borrow_mut().retain(|(_, what)| what.raft_group() != raft_group);
            self.bypass.forget(raft_group);
            self.capacity_freed.notify_all();
            let cached = log.segments().map_or(0, Segments::cached_bytes);
            tracing::debug!(group = raft_group.0, cached, "group forgotten");
            if self.is_member.get() {
                // Else what is left of it would look like a lost replica when the group comes back.
                let ticket = self.journal.append_lazy([frames::of_reset(raft_group, self.next_checkpoint())]);
                self.removal.set(Some(ticket));
            }
        }
        self.close_journal_when_free();
        self.checkpoint_wake.notify_all();
    }

    /// Moves a deleted topic's files into the trash, durably, then shrinks them away at a gentle pace. May be
    /// repeated.
    pub async fn delete_topic(&self, topic: TopicId) -> Result<()> {
        let (topic, trash) = (self.spec.topic_dir(topic), self.spec.trash_dir());
        self.space.note(segment::delete_all(&self.backend, &self.open_files, &topic, &trash).await)
    }

    /// Moves a partition's files into the trash, durably, before its group comes back as another replica; and says whether it had
    /// any. Waits until the journal says for good that the replica before is removed, or a start would miss them.
    pub async fn discard_partition(&self, topic: TopicId, partition: PartitionNumber) -> Result<bool> {
        while self.removal.get().is_some() {
            self.capacity_freed.notified().await;
        }
        let (partition, trash) = (self.spec.partition_dir(topic, partition), self.spec.trash_dir());
        let moved = segment::move_to_trash(&self.backend, &self.open_files, &partition, &trash).await;
        self.space.note(moved).map(|trashed| trashed.is_some())
    }

    /// The topics that have files here.
    ///
    /// # Errors
    /// What the filesystem says.
    pub async fn stored_topics(&self) -> Result<Vec<TopicId>> {
        let entries = segment::list(&self.backend, &self.open_files, &self.spec.dir.join("t")).await?;
        let topic = |entry: &PathBuf| entry.file_name()?.to_str()?.parse().ok().map(TopicId);
        Ok(entries.iter().filter_map(topic).collect())
    }

    /// Finishes deletions that a crash cut short.
    pub async fn empty_trash(&self) -> Result<()> {
        let emptied = segment::empty_trash(&self.backend, &self.open_files, &self.spec.trash_dir()).await;
        self.space.note(emptied)
    }

    /// Removes the directory of a topic that has no partition here any more, if it is there and empty.
    pub async fn remove_empty_topic_dir(&self, topic: TopicId) {
        let _ = self.backend.remove_dir(&self.spec.topic_dir(topic)).await;
    }
}
