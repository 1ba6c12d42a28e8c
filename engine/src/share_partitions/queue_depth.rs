//! The depth and age of the queue partitions that a shard leads. An age may need a disk read, so a task of its own
//! counts them, and a report never waits long for it.

use super::SharePartitions;
use crate::activity::QueueDepth;
use crate::shares::Counts;
use flumen_io::IoBackend;
use flumen_io::local::{Notify, timeout};
use flumen_model::TopicId;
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

impl<B: IoBackend> SharePartitions<B> {
    pub(crate) async fn queue_depths(self: &Rc<Self>) -> Rc<BTreeMap<TopicId, QueueDepth>> {
        if !self.queue_depths.is_counting.replace(true) {
            self.shard.spawn(self.clone().count_queues());
        }
        let _ = timeout(&self.shard.backend, WAIT_MAX, self.queue_depths.counted.notified()).await;
        self.queue_depths.latest.borrow().clone()
    }

    async fn count_queues(self: Rc<Self>) {
        let (state, view) = (&self.queue_depths, self.shard.view());
        let mut depths = BTreeMap::<TopicId, QueueDepth>::new();
        for topic in view.topics().filter(|topic| topic.settings.is_queue()) {
            let here =
                topic.partitions.iter().filter_map(|placed| self.shard.partition(placed.raft_group).ok());
            for partition in here.filter(|partition| partition.is_serving()) {
                let Ok(Some((Counts { ready, acquired, waiting, dead }, first))) =
                    self.share_counts(&partition, topic.name.as_str())
                else {
                    continue;
                };
                let oldest = self.shard.first_committed(&partition, first).await;
                let since = oldest.ok().and_then(|(_, time)| time);
                let oldest_age_ms = since
                    .filter(|time| time.0 >= 0)
                    .map_or(0, |time| (self.shard.backend.wall_ms() - time.0).max(0) as u64);
                depths.entry(topic.id).or_default().add(&QueueDepth {
                    ready,
                    acquired,
                    waiting,
                    dead,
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
