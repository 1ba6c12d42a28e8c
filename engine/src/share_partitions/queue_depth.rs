//! The depth and age of the queue partitions that a shard leads. An age may need a disk read, so a task of
//! its own counts them, and a report never waits long for it.

use super::SharePartitions;
use crate::activity::QueueDepth;
use crate::partition::Partition;
use crate::partition::gaps_of;
use crate::shares::{Counts, HeldJobs};
use flumen_io::IoBackend;
use flumen_io::local::{Notify, timeout};
use flumen_model::{Offset, Result, TopicId, UnixMillis};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// After this time a report uses the previous count.
const WAIT_MAX: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct QueueDepths {
    latest: RefCell<Rc<BTreeMap<TopicId, QueueDepth>>>,
    is_counting: Cell<bool>,
    counted: Notify,
}

/// The unfinished jobs of a queue's partition.
pub struct Backlog {
    /// The jobs that are due.
    pub counts: Counts,
    /// The jobs that wait for their key or their due time.
    pub held: HeldJobs,
    /// The first job that is not held, and the later of its timestamp and its due time. It may need a disk
    /// read.
    pub oldest: Result<(Offset, Option<UnixMillis>)>,
}

impl<B: IoBackend> SharePartitions<B> {
    /// Counts a partition's jobs.
    ///
    /// # Errors
    /// As [`Self::owner_of`] and [`Self::share_counts`].
    pub async fn backlog(self: &Rc<Self>, partition: &Rc<Partition<B>>) -> Result<Backlog> {
        let owner = self.owner_of(partition)?;
        if let Some(indexer) = self.start_indexer(partition) {
            // Without a current index, the unread jobs count as ready.
            let _ = indexer.wait(&self.shard.backend, || false).await;
        }
        let (mut counts, first) = self.share_counts(partition, &owner.name)?.unwrap_or_default();
        let mut held = HeldJobs::default();
        let mut candidates = vec![(first, UnixMillis(0))];
        let gaps = gaps_of(partition);
        partition.with_acquisitions(&owner.name, self.delivery_time(), |acquisitions, bounds, rules| {
            if let Some(jobs) = acquisitions.indexed(bounds, rules) {
                held = jobs.held();
                candidates = jobs.oldest();
                // Both counts must be of the same moment.
                counts = acquisitions.counts(bounds, rules, &gaps);
            }
        })?;
        Ok(Backlog { counts, held, oldest: self.oldest_job(partition, &candidates).await })
    }

    /// The candidate that has waited longest, and since when. A job with a due time waits from then on.
    async fn oldest_job(
        &self,
        partition: &Rc<Partition<B>>,
        candidates: &[(Offset, UnixMillis)],
    ) -> Result<(Offset, Option<UnixMillis>)> {
        let mut jobs = Vec::new();
        for &(offset, due) in candidates {
            let (first, produced) = self.shard.first_committed(partition, offset).await?;
            let since = if due == UnixMillis(0) { produced } else { produced.max(Some(due)) };
            jobs.push((first, since));
        }
        // The end of the log has no time, and comes last.
        let oldest = jobs.into_iter().min_by_key(|(_, since)| (since.is_none(), *since));
        Ok(oldest.expect("there is a candidate"))
    }

    pub(crate) async fn queue_depths(self: &Rc<Self>) -> Rc<BTreeMap<TopicId, QueueDepth>> {
        if !self.queue_depths.is_counting.replace(true) {
            self.shard.spawn(self.clone().count_queues());
        }
        let _ = timeout(&self.shard.backend, WAIT_MAX, self.queue_depths.counted.notified()).await;
        self.queue_depths.latest.borrow().clone()
    }

    async fn count_queues(self: Rc<Self>) {
        let state = &self.queue_depths;
        let view = self.shard.view();
        let mut depths = BTreeMap::<TopicId, QueueDepth>::new();
        for topic in view.topics().filter(|topic| topic.settings.is_queue()) {
            let here =
                topic.partitions.iter().filter_map(|placed| self.shard.partition(placed.raft_group).ok());
            for partition in here.filter(|partition| partition.is_serving()) {
                let Ok(Backlog { counts, held, oldest }) = self.backlog(&partition).await else { continue };
                let Counts { ready, acquired, waiting, dead } = counts;
                let since = oldest.ok().and_then(|(_, time)| time);
                let oldest_age_ms = since
                    .filter(|time| time.0 >= 0)
                    .map_or(0, |time| (self.shard.backend.wall_ms() - time.0).max(0) as u64);
                depths.entry(topic.id).or_default().add(&QueueDepth {
                    ready,
                    acquired,
                    waiting: waiting - held.blocked,
                    dead,
                    blocked: held.blocked,
                    scheduled: held.scheduled,
                    oldest_age_ms,
                });
                self.shard.backend.yield_now().await;
            }
        }
        state.latest.replace(Rc::new(depths));
        state.is_counting.set(false);
        state.counted.notify_all();
    }
}
