//! The depth and age of the queue partitions that a shard leads. An age may need a disk read, so a task of its own
//! counts them, and a report never waits long for it.

use super::Shard;
use crate::Partition;
use crate::activity::QueueDepth;
use crate::shares::Counts;
use crate::table::RaftGroupTable;
use flumen_io::IoBackend;
use flumen_io::local::{Notify, timeout};
use flumen_model::batch::Batches;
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
    /// The oldest record of each partition, which is not read again while it stays the oldest.
    oldest: RefCell<RaftGroupTable<(Offset, UnixMillis)>>,
    is_counting: Cell<bool>,
    counted: Notify,
}

impl<B: IoBackend> Shard<B> {
    pub(super) async fn queue_depths(self: &Rc<Self>) -> Rc<BTreeMap<TopicId, QueueDepth>> {
        if !self.queue_depths.is_counting.replace(true) {
            drop(self.backend.spawn(self.clone().count_queues()));
        }
        let _ = timeout(&self.backend, WAIT_MAX, self.queue_depths.counted.notified()).await;
        self.queue_depths.latest.borrow().clone()
    }

    async fn count_queues(self: Rc<Self>) {
        let (state, view) = (&self.queue_depths, self.view());
        let (known, mut depths) = (state.oldest.take(), BTreeMap::<TopicId, QueueDepth>::new());
        for topic in view.topics().filter(|topic| topic.settings.is_queue()) {
            let here = topic
                .partitions
                .iter()
                .filter_map(|placed| self.partitions.borrow().get(&placed.raft_group).cloned());
            for partition in here.filter(|partition| partition.is_serving()) {
                let Ok(Some((Counts { ready, acquired, waiting, dead }, first))) =
                    self.share_counts(&partition, topic.name.as_str())
                else {
                    continue;
                };
                let since = match known.get(&partition.raft_group()) {
                    _ if ready + acquired + waiting + dead == 0 => None,
                    Some((offset, time)) if *offset == first => Some(*time),
                    _ => self.batch_time(&partition, first).await.unwrap_or_default(),
                };
                state.oldest.borrow_mut().extend(since.map(|time| (partition.raft_group(), (first, time))));
                let oldest_age_ms = since
                    .filter(|time| time.0 >= 0)
                    .map_or(0, |time| (self.backend.wall_ms() - time.0).max(0) as u64);
                depths.entry(topic.id).or_default().add(&QueueDepth {
                    ready,
                    acquired,
                    waiting,
                    dead,
                    oldest_age_ms,
                });
                self.backend.yield_now().await;
            }
        }
        state.latest.replace(Rc::new(depths));
        state.is_counting.set(false);
        state.counted.notify_all();
    }

    /// The first timestamp of the batch at an offset.
    ///
    /// # Errors
    /// Those of a read.
    pub async fn batch_time(
        self: &Rc<Self>,
        partition: &Rc<Partition<B>>,
        offset: Offset,
    ) -> Result<Option<UnixMillis>> {
        let runs = self.read(partition, offset, 1).await?;
        let batch = runs.first().and_then(|run| Batches::new(run).next());
        Ok(batch
            .map(|batch| if batch.is_append_time() { batch.max_timestamp() } else { batch.base_timestamp() }))
    }
}
