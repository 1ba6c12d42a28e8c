//! A shard's background work: its long-running tasks, free space checks, cleanup and repair. Each step is
//! small and yields; none is on the acknowledgement path.

use super::Shard;
use crate::partition::StateExpiry;
use crate::partition_name::log_partition;
use crate::raft_replica::is_sole_replica;
use flumen_io::IoBackend;
use flumen_log::segment::RepairReport;
use flumen_log::{LogEvents, RaftGroupLog};
use flumen_model::{Code, Error, Offset, RaftGroupId, Result, TopicId};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// The interval between free space checks.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl<B: IoBackend> Shard<B> {
    /// Starts the shard's tasks. A failed write or fsync is reported to `failed`, once. The log acknowledges
    /// nothing after that, and the process must exit.
    pub fn start(self: &Rc<Self>, failed: impl FnOnce(Error) + Clone + 'static) {
        // Only these three tasks stop the process when they fail.
        let events: Rc<dyn LogEvents> = self.clone();
        self.task(failed.clone(), |shard| {
            let events = events.clone();
            async move {
                let result = shard.log.run_writer(events).await;
                shard.ended.set(true);
                shard.progress.notify_all();
                result
            }
        });
        self.task(failed.clone(), |shard| {
            let events = events.clone();
            async move { shard.log.run_segment_flusher(events).await }
        });
        self.task(failed, |shard| async move { shard.log.clone().run_checkpointer(events).await });

        let shard = self.clone();
        drop(self.backend.spawn(async move { shard.watch_space().await }));
        let shard = self.clone();
        drop(self.backend.spawn(async move { shard.watch_core().await }));
        if self.limits.prefaults_cache {
            self.backend.prefault(self.limits.cache_bytes);
        }
        self.jobs.retention.start();
        let shard = self.clone();
        drop(self.backend.spawn(async move { shard.run_clock().await }));
        self.jobs.shares.start();
        drop(self.backend.spawn(self.watcher_pacer.clone().run(self.backend.clone())));
        drop(self.backend.spawn(StateExpiry::run(self.clone())));
    }

    fn task<F>(self: &Rc<Self>, failed: impl FnOnce(Error) + 'static, make: impl FnOnce(Rc<Self>) -> F)
    where
        F: Future<Output = Result<()>> + 'static,
    {
        let work = make(self.clone());
        drop(self.backend.spawn(async move {
            if let Err(error) = work.await {
                failed(error);
            }
        }));
    }

    /// A failed check is harmless; the next one may succeed.
    async fn watch_space(&self) {
        let mut is_failing = false;
        let mut next_stall_log = self.backend.now();
        while !self.closing.get() && !self.drive_state.has_failed {
            self.log.journal().check_in_place();
            let seen = self.log.check_disk_space().await;
            seen.iter().for_each(|free| self.record_free_space(*free));
            self.update_free_space();
            self.jobs.backup_holds.release(seen.as_ref().ok().copied());
            self.jobs.cleaner.report_load();
            self.log_stalls(&mut next_stall_log);

            // Only changes are logged, or a lasting failure would write a line each second.
            let was_failing = std::mem::replace(&mut is_failing, seen.is_err());
            match seen {
                Err(error) if !was_failing => {
                    tracing::error!(%error, "failed to check the free disk space; retrying")
                }
                Ok(free) if was_failing => tracing::info!(free, "free disk space checks work again"),
                _ => {}
            }

            // The Raft tick writes the summaries otherwise.
            if !self.clock.is_running() {
                self.events.flush();
            }
            self.backend.sleep(SPACE_CHECK_INTERVAL).await;
        }
    }

    /// Finishes the cleanup that a crash interrupted: trimmed segments, the trash and orphaned files. Called
    /// in the background once the shard has applied the metadata.
    pub async fn clean_up(&self) {
        for (raft_group, corruption) in
            self.missing_batches.take().iter().filter(|(raft_group, _)| self.partition(**raft_group).is_ok())
        {
            log_partition!(
                error,
                self.partition_name(*raft_group),
                file = %corruption.file.display(),
                position = corruption.position,
                cause = corruption.what,
                "acknowledged records may be lost; the partition is read-only and ends before them"
            );
        }
        let result = self.clean_up_or_fail().await;
        if let Err(error) = result {
            tracing::warn!(%error, "failed to delete leftover files; they stay until the next restart");
        }
    }

    async fn clean_up_or_fail(&self) -> Result<()> {
        self.log.empty_trash().await?;
        // Read the view after the list, so that a topic created in between is not mistaken for a deleted one.
        let mut gone: BTreeSet<TopicId> = self.log.stored_topics().await?.into_iter().collect();
        gone.retain(|topic| self.view().topic_by_id(*topic).is_none());
        if self.view().is_cluster() {
            // Other nodes may have newer metadata. Delete only topics that were explicitly deleted, which
            // `retiring` lists.
            self.warn_of_unknown_topics(&gone);
            gone.clear();
        }
        // Journal replay may have restored partitions whose purge was recorded long ago. Their segment
        // flushes may still be in flight, so no listing shows them yet and nothing else would purge them.
        gone.extend(self.retiring.borrow().keys());
        for topic in gone {
            tracing::info!(%topic, "deleting the files of a deleted topic");
            self.purge(topic).await?;
        }
        for partition in self.partitions() {
            if let Some(segments) = partition.log.segments().filter(|_| !partition.closed.get()) {
                self.log.trim_unreferenced(&partition.log, partition.log.log_start()).await?;
                segments.retention().remove_orphans(&self.backend).await?;
                self.log.delete_replaced(&partition.log, self).await?;
                if let Some(index) = segments.bypass().last_referenced() {
                    self.clean_up_after_checkpoint(&partition.log, index);
                }
            }
            self.backend.yield_now().await;
        }
        Ok(())
    }

    /// Repeats the cleanup for a partition whose files the journal refers to, once a checkpoint at this index
    /// has released them.
    fn clean_up_after_checkpoint(&self, raft_group: &Rc<RaftGroupLog<B>>, index: u64) {
        let backend = self.backend.clone();
        let log = self.log.clone();
        let raft_group = raft_group.clone();
        drop(self.backend.spawn(async move {
            let segments = raft_group.segments().expect("the journal refers only to records");
            if log.checkpointed_up_to(&raft_group, index).await
                && let Err(error) = log
                    .trim(&raft_group, raft_group.log_start())
                    .await
                    .and(segments.retention().remove_orphans(&backend).await)
            {
                tracing::warn!(%error, "failed to delete leftover files; they stay until the next restart");
            }
        }));
    }

    /// Logs the topics with files here that the metadata neither contains nor has deleted.
    fn warn_of_unknown_topics(&self, topics: &BTreeSet<TopicId>) {
        let view = self.view();
        let deleted: BTreeSet<_> = view.unpurged_of(self.node, self.id()).map(|(topic, _)| topic).collect();
        let retiring = self.retiring.borrow();
        for topic in topics.difference(&deleted).filter(|topic| !retiring.contains_key(topic)) {
            tracing::warn!(%topic, "the cluster metadata does not contain a stored topic; keeping its files");
        }
    }

    /// Durably accepts the loss of a corrupt partition's records: checks all its stored records and discards
    /// the corrupt ones. The partition gets a leader again after the next restart. Returns the discarded
    /// half-open offset ranges; rebuilding an index discards none.
    ///
    /// # Errors
    /// An unknown partition, one that is not corrupt, or an I/O error.
    pub async fn accept_loss(self: &Rc<Self>, raft_group: RaftGroupId) -> Result<Vec<(Offset, Offset)>> {
        let name = self.partition_name(raft_group);
        let log = self.log.raft_group(raft_group).ok_or_else(|| {
            Error::new(
                Code::UnknownTopic,
                format!("shard {} has no replica of partition {name} (Raft group {raft_group})", self.id()),
            )
        })?;
        let has_only_copy = self.partition(raft_group).is_ok_and(|partition| self.has_only_copy(&partition));
        if !has_only_copy && !is_sole_replica(&log) {
            let message = "other replicas have the lost records, and this one may have voted; leave the \
                 directory as it is";
            return Err(name.error(Code::InvalidRequest, message));
        }
        let repaired = match log.segments() {
            Some(segments) => {
                segments.repairer().repair(&self.backend, self.log.budget(), log.log_start()).await?
            }
            None => RepairReport::default(),
        };
        let corruption = log.corrupt_range();
        if corruption.is_none() && repaired.is_empty() {
            return Err(name.error(Code::InvalidRequest, "it is not corrupt; there is no loss to accept"));
        }
        for path in &repaired.indexes {
            log_partition!(warn, name, path = %path.display(), "rebuilt a corrupt index");
        }
        let mut lost = repaired.lost;
        // Records that the journal lost come after the stored ones.
        let stored_end = lost.last().map_or(Offset(0), |last| last.1);
        let of_journal = corruption.map(|corruption| (corruption.from.max(stored_end), corruption.to));
        lost.extend(of_journal.filter(|(from, to)| from < to));
        for (from, to) in &lost {
            log_partition!(warn, name, from = from.0, to = to.0, "accepted the loss of corrupt records");
        }
        if let Some(corruption) = corruption {
            log_partition!(warn, name, from = corruption.from.0, "the partition is no longer marked corrupt");
        }
        log.accept_loss();
        self.log.checkpoint(&log, &**self).await?;
        Ok(lost)
    }

    /// Deletes a deleted topic's files from this shard. Idempotent.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn purge(&self, topic: TopicId) -> Result<()> {
        if self.drive_state.has_failed {
            // If the drive returns, the cleanup after that start deletes them.
            return Ok(());
        }
        // Stop all writes to the files first, since a checkpoint may still be running. The logs stay listed
        // until the end, because this may be called again meanwhile.
        let retiring = self.retiring.borrow().get(&topic).cloned().unwrap_or_default();
        for segments in retiring.iter().filter_map(|log| log.segments()) {
            segments.retire().await;
        }
        self.log.delete_topic(topic).await?;
        self.retiring.borrow_mut().remove(&topic);
        Ok(())
    }
}
