//! Removal of Raft groups from a shard, and deletion of their files. A replica's removal must be durable in
//! the journal before its files are deleted.

use super::ShardLog;
use crate::frames;
use crate::partition_label::partition_event;
use crate::segment::{self, Segments};
use flumen_io::IoBackend;
use flumen_model::{PartitionNumber, RaftGroupId, Result, TopicId};
use std::path::PathBuf;

impl<B: IoBackend> ShardLog<B> {
    /// Removes a Raft group, whose frames then need no checkpoint. On a cluster member it may return later as
    /// a new replica. [`ShardLog::delete_topic`] deletes its files.
    pub fn remove_raft_group(&self, raft_group: RaftGroupId) {
        if let Some(log) = self.raft_groups.borrow_mut().remove(&raft_group) {
            log.remove();
            // A later replica of this Raft group must not be told that these appends are durable.
            self.in_flight.borrow_mut().retain(|(_, what)| what.raft_group() != raft_group);
            self.bypass.forget(raft_group);
            self.capacity_freed.notify_all();
            let cached = log.segments().map_or(0, Segments::cached_bytes);
            partition_event!(debug, log.label(), cached, "removed a replica from the shard's log");
            if self.is_member.get() {
                // Without a reset, its remaining frames would look like a lost replica if the Raft group
                // returns.
                let ticket = self.journal.append_lazy([frames::of_reset(raft_group, self.next_checkpoint())]);
                self.removal.set(Some(ticket));
            }
        }
        self.close_journal_when_free();
        self.checkpoint_wake.notify_all();
    }

    /// Durably moves a deleted topic's files into the trash, and then deletes them in throttled steps. It can
    /// be repeated.
    pub async fn delete_topic(&self, topic: TopicId) -> Result<()> {
        self.evict_removed();
        let topic = self.spec.topic_dir(topic);
        let trash = self.spec.trash_dir();
        self.space.note(segment::delete_all(&self.backend, &self.open_files, &topic, &trash).await)
    }

    /// Durably moves a partition's files into the trash before it returns as a new replica. Returns whether
    /// it had any. It first waits until the removal of the previous replica is durable, since recovery would
    /// otherwise report the files as missing.
    pub async fn discard_partition(&self, topic: TopicId, partition: PartitionNumber) -> Result<bool> {
        while self.removal.get().is_some() {
            self.capacity_freed.notified().await;
        }
        let partition = self.spec.partition_dir(topic, partition);
        let trash = self.spec.trash_dir();
        let moved = segment::move_to_trash(&self.backend, &self.open_files, &partition, &trash).await;
        self.space.note(moved).map(|trashed| trashed.is_some())
    }

    /// The topics that have files in this shard.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn stored_topics(&self) -> Result<Vec<TopicId>> {
        let entries = segment::list(&self.backend, &self.open_files, &self.spec.dir.join("t")).await?;
        let topic = |entry: &PathBuf| entry.file_name()?.to_str()?.parse().ok().map(TopicId);
        Ok(entries.iter().filter_map(topic).collect())
    }

    /// Finishes the deletions that a crash interrupted.
    pub async fn empty_trash(&self) -> Result<()> {
        let emptied = segment::empty_trash(&self.backend, &self.open_files, &self.spec.trash_dir()).await;
        self.space.note(emptied)
    }

    /// Removes a topic's directory if it exists and is empty.
    pub async fn remove_empty_topic_dir(&self, topic: TopicId) {
        let _ = self.backend.remove_dir(&self.spec.topic_dir(topic)).await;
    }
}
