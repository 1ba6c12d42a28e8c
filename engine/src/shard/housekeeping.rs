//! What a shard does beside appends: its long-running tasks and the watch over free space. Each step is
//! small and yields; none is on the way of an ack.

use super::Shard;
use crate::raft_replica::is_sole_replica;
use flumen_io::IoBackend;
use flumen_log::segment::RepairReport;
use flumen_log::{LogEvents, RaftGroupLog};
use flumen_model::{Code, Error, Offset, RaftGroupId, Result, TopicId};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// How often the free space is looked at.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl<B: IoBackend> Shard<B> {
    /// Starts the shard's tasks. A failed write or flush goes to `failed`, once: nothing more is acked by this
    /// log, and the process must end.
    pub fn start(self: &Rc<Self>, failed: impl FnOnce(Error) + Clone + 'static) {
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
        drop(self.backend.spawn(async move { shard.run_retention().await }));
        let shard = self.clone();
        drop(self.backend.spawn(async move { shard.run_clock().await }));
        let shard = self.clone();
        drop(self.backend.spawn(async move { shard.run_share_maintenance().await }));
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

    /// A look that fails has lost nothing: the next one may see again.
    async fn watch_space(&self) {
        let mut is_failing = false;
        while !self.closing.get() {
            let seen = self.log.check_disk_space().await;
            self.update_free_space();
            let was_failing = std::mem::replace(&mut is_failing, seen.is_err());
            match seen {
                Err(error) if !was_failing => {
                    tracing::error!(%error, "the free space cannot be watched for now")
                }
                Ok(free) if was_failing => tracing::info!(free, "the free space is watched again"),
                _ => {}
            }
            self.backend.sleep(SPACE_CHECK_INTERVAL).await;
        }
    }

    /// Finishes, in the background, what a crash cut short: trimmed segments, emptied trash, files that nobody
    /// knows. Called once the shard follows the metadata.
    pub async fn clean_up(&self) {
        for (raft_group, corruption) in
            self.missing_batches.take().iter().filter(|(raft_group, _)| self.partition(**raft_group).is_ok())
        {
            tracing::error!(group = raft_group.0, file = %corruption.file.display(), position = corruption.position, what = corruption.what,
                "acked data may be lost: the partition is read-only up to it");
        }
        let result = self.clean_up_or_fail().await;
        if let Err(error) = result {
            tracing::warn!(%error, "left-over files stay until the next start");
        }
    }

    async fn clean_up_or_fail(&self) -> Result<()> {
        self.log.empty_trash().await?;
        // The view is younger than the list: a topic that was made meanwhile is not taken for a dead one.
        let mut gone: BTreeSet<TopicId> = self.log.stored_topics().await?.into_iter().collect();
        gone.retain(|topic| self.view().topic_by_id(*topic).is_none());
        if self.view().is_cluster() {
            // Other nodes may know better than these metadata: only what was ordered goes, and that is told by groups.
            self.warn_of_unknown_topics(&gone);
            gone.clear();
        }
        // The journal may have brought back groups whose purge was noted long ago. What they spread until they were let
        // go can still be on its way: no list shows it yet, and nobody else asks for their purge.
        gone.extend(self.retiring.borrow().keys());
        for topic in gone {
            tracing::info!(%topic, "files of a topic that is gone are deleted");
            self.purge(topic).await?;
        }
        for partition in self.partitions() {
            if let Some(segments) = partition.log.segments().filter(|_| !partition.closed.get()) {
                segments.trim(&self.backend, partition.log_start()).await?;
                segments.remove_orphans(&self.backend).await?;
                if let Some(index) = segments.last_referenced() {
                    self.clean_up_after_checkpoint(&partition.log, index);
                }
            }
            self.backend.yield_now().await;
        }
        Ok(())
    }

    /// The same once more for a partition whose files the journal refers to, when a checkpoint of this index has ended that.
    fn clean_up_after_checkpoint(&self, raft_group: &Rc<RaftGroupLog<B>>, index: u64) {
        let (backend, log, raft_group) = (self.backend.clone(), self.log.clone(), raft_group.clone());
        drop(self.backend.spawn(async move {
            let segments = raft_group.segments().expect("only records are referred to");
            if log.checkpointed_up_to(&raft_group, index).await
                && let Err(error) = log
                    .trim(&raft_group, raft_group.log_start())
                    .await
                    .and(segments.remove_orphans(&backend).await)
            {
                tracing::warn!(%error, "left-over files stay until the next start");
            }
        }));
    }

    /// Says which topics' files lie here that the metadata neither have nor had deleted.
    fn warn_of_unknown_topics(&self, topics: &BTreeSet<TopicId>) {
        let view = self.view();
        let ordered: BTreeSet<_> = view.unpurged_of(self.node, self.id()).map(|(topic, _)| topic).collect();
        let retiring = self.retiring.borrow();
        for topic in topics.difference(&ordered).filter(|topic| !retiring.contains_key(topic)) {
            tracing::warn!(%topic, "files of a topic are here that the cluster's metadata do not know: they stay on disk");
        }
    }

    /// Accepts that a damaged partition's lost records are lost, durably: all its stored records are looked at, and
    /// what is damaged is given up. The partition leads again after the next start. Returns the offset ranges that
    /// were given up, half open; an index that is made anew costs none.
    ///
    /// # Errors
    /// An unknown partition, one that is not damaged, or the disk.
    pub async fn accept_loss(self: &Rc<Self>, raft_group: RaftGroupId) -> Result<Vec<(Offset, Offset)>> {
        let log = self.log.raft_group(raft_group).ok_or_else(|| {
            Error::new(Code::UnknownTopic, format!("shard {} has no group {raft_group}", self.id()))
        })?;
        if !is_sole_replica(&log) {
            let message = "other replicas have what is lost here, and this one may have voted: keep the directory as it is";
            return Err(Error::new(Code::InvalidRequest, message));
        }
        let repaired = match log.segments() {
            Some(segments) => segments.repair(&self.backend, self.log.budget(), log.log_start()).await?,
            None => RepairReport::default(),
        };
        let corruption = log.corrupt_range();
        if corruption.is_none() && repaired.is_empty() {
            return Err(Error::new(
                Code::InvalidRequest,
                "the partition is not damaged: nothing is to be accepted",
            ));
        }
        for path in &repaired.indexes {
            tracing::warn!(group = raft_group.0, path = %path.display(), "a damaged index was made anew");
        }
        let mut lost = repaired.lost;
        // What the journal has lost lies behind what is stored.
        let behind = lost.last().map_or(Offset(0), |last| last.1);
        let of_journal = corruption.map(|corruption| (corruption.from.max(behind), corruption.to));
        lost.extend(of_journal.filter(|(from, to)| from < to));
        for (from, to) in &lost {
            tracing::warn!(
                group = raft_group.0,
                from = from.0,
                to = to.0,
                "the loss of damaged records is accepted"
            );
        }
        if let Some(corruption) = corruption {
            tracing::warn!(
                group = raft_group.0,
                from = corruption.from.0,
                "the partition is not taken for damaged any more"
            );
        }
        log.accept_loss();
        self.log.checkpoint(&log, &**self).await?;
        Ok(lost)
    }

    /// Purges a deleted topic's files from this shard. May be repeated.
    ///
    /// # Errors
    /// What the filesystem says.
    pub async fn purge(&self, topic: TopicId) -> Result<()> {
        // Nothing may write to the files any more when they go: a checkpoint may still be under way. They stay listed
        // until the end, since this may be called again meanwhile.
        let retiring = self.retiring.borrow().get(&topic).cloned().unwrap_or_default();
        for segments in retiring.iter().filter_map(|log| log.segments()) {
            segments.retire().await;
        }
        self.log.delete_topic(topic).await?;
        self.retiring.borrow_mut().remove(&topic);
        Ok(())
    }
}
