//! The name of a partition in logs and errors. A checkpoint stores only the topic's id, so the engine
//! supplies the topic's name once it has loaded the metadata. Until then the label gives the id, which is
//! also the name of the topic's directory.

use flumen_model::{Error, PartitionNumber, RaftGroupId, TopicId};
use std::cell::OnceCell;
use std::fmt;

/// Identifies the partition that a Raft group replicates. It displays as `partition orders/3`, or as
/// `Raft group 17 (partition 3 of topic id ...)` while the topic's name is unknown.
#[derive(Debug)]
pub struct PartitionLabel {
    pub(crate) raft_group: RaftGroupId,
    pub(crate) partition: PartitionNumber,
    topic_id: TopicId,
    topic_name: OnceCell<Box<str>>,
}

impl PartitionLabel {
    /// Creates a label without a topic name. The internal Raft groups get the names of Kafka's internal
    /// topics.
    pub fn new(raft_group: RaftGroupId, topic_id: TopicId, partition: PartitionNumber) -> PartitionLabel {
        let topic_name = match raft_group {
            RaftGroupId::METADATA => OnceCell::from(Box::from("__cluster_metadata")),
            RaftGroupId::OFFSETS => OnceCell::from(Box::from("__consumer_offsets")),
            _ => OnceCell::new(),
        };
        PartitionLabel { raft_group, partition, topic_id, topic_name }
    }

    /// Sets the topic's name. Topics are never renamed, so later calls do nothing.
    pub(crate) fn set_topic_name(&self, name: &str) {
        self.topic_name.get_or_init(|| name.into());
    }

    /// The value of the log field `topic`: the topic's name if it is known, otherwise its id.
    pub(crate) fn topic(&self) -> &dyn fmt::Display {
        match self.topic_name.get() {
            Some(name) => name,
            None => &self.topic_id,
        }
    }

    /// Prefixes an error's message with this label.
    #[cold]
    pub(crate) fn annotate(&self, error: Error) -> Error {
        Error::new(error.code, format!("{self}: {error}"))
    }
}

impl fmt::Display for PartitionLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PartitionLabel { raft_group, partition, topic_id, .. } = self;
        match self.topic_name.get() {
            Some(name) => write!(f, "partition {name}/{partition}"),
            None => write!(f, "Raft group {raft_group} (partition {partition} of topic id {topic_id})"),
        }
    }
}

/// Logs an event at a `tracing` level with the fields `topic`, `partition` and `group` of a
/// [`PartitionLabel`].
macro_rules! partition_event {
    ($level:ident, $label:expr, $($rest:tt)+) => {{
        let label: &$crate::PartitionLabel = &$label;
        tracing::$level!(
            topic = %label.topic(), partition = label.partition.0, group = label.raft_group.0, $($rest)+
        )
    }};
}
pub(crate) use partition_event;
