//! The log warning for a topic whose `min.insync.replicas` exceeds its replicas. The partition caps the
//! setting, as Kafka does.

use super::Shard;
use crate::metadata::Topic;
use flumen_io::IoBackend;
use flumen_model::node::topic::TopicSettings;

impl<B: IoBackend> Shard<B> {
    /// Warns once per node: at its start, and when a change causes the mismatch. Call it before the view is
    /// replaced.
    pub(super) fn warn_of_capped_min_insync(&self, topic: &Topic, settings: &TopicSettings) {
        let Some((min_insync_replicas, replicas)) = self.controller().and_then(|_| capped(topic, settings))
        else {
            return;
        };
        let before =
            self.view.borrow().topic_by_id(topic.id).and_then(|old| capped(old, &self.settings_of(old)));
        if before != Some((min_insync_replicas, replicas)) {
            tracing::warn!(topic = %topic.name, min_insync_replicas, replicas,
                "min.insync.replicas exceeds the topic's replicas and is capped at their number; add \
                 replicas or lower the setting");
        }
    }
}

/// The setting and the fewest replicas of any partition, if those are fewer.
fn capped(topic: &Topic, settings: &TopicSettings) -> Option<(usize, usize)> {
    let fewest = topic.partitions.iter().map(|partition| partition.target_replicas().len()).min()?;
    (fewest < settings.replicas_min()).then(|| (settings.replicas_min(), fewest))
}
