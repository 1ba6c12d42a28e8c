//! The name by which logs and errors refer to a partition: `orders/3`. Users do not know Raft group ids, and
//! mistake them for consumer groups.

use crate::metadata::MetadataView;
use flumen_model::{Code, Error, PartitionNumber, RaftGroupId};
use std::fmt;
use std::sync::Arc;

/// A topic and a partition number, displayed as `orders/3`. Cloning it does not allocate.
///
/// The internal Raft groups have the names that Kafka uses for them: `__cluster_metadata/0` and
/// `__consumer_offsets/0`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionName {
    /// The whole name, formatted once so that an error only has to copy it.
    text: Arc<str>,
    partition: PartitionNumber,
    raft_group: RaftGroupId,
}

impl PartitionName {
    /// The name of a partition. `topic` is the topic's name, or its id if the name is unknown.
    pub fn new(
        topic: impl fmt::Display,
        partition: PartitionNumber,
        raft_group: RaftGroupId,
    ) -> PartitionName {
        PartitionName { text: format!("{topic}/{}", partition.0).into(), partition, raft_group }
    }

    /// The name of any Raft group according to the metadata; `None` if the metadata does not contain it.
    pub fn find(view: &MetadataView, raft_group: RaftGroupId) -> Option<PartitionName> {
        let (topic, partition) = match raft_group {
            RaftGroupId::METADATA => ("__cluster_metadata", PartitionNumber(0)),
            RaftGroupId::OFFSETS => ("__consumer_offsets", PartitionNumber(0)),
            _ => view.partition(raft_group).map(|(topic, placed)| (topic.name.as_str(), placed.number))?,
        };
        Some(PartitionName::new(topic, partition, raft_group))
    }

    /// Like [`PartitionName::find`], with a placeholder for an unknown Raft group: `(unknown)/0`.
    pub fn in_view(view: &MetadataView, raft_group: RaftGroupId) -> PartitionName {
        PartitionName::find(view, raft_group)
            .unwrap_or_else(|| PartitionName::new("(unknown)", PartitionNumber(0), raft_group))
    }

    /// The topic, for the log field `topic`.
    pub fn topic(&self) -> &str {
        self.text.rsplit_once('/').map_or(&self.text, |(topic, _)| topic)
    }

    /// The partition number, for the log field `partition`.
    pub fn partition(&self) -> u32 {
        self.partition.0
    }

    /// The partition's Raft group, for the log field `group`.
    pub fn raft_group(&self) -> RaftGroupId {
        self.raft_group
    }

    /// An error about this partition. Like [`Error::new`] it allocates once and does no formatting, so it
    /// suits the hot path.
    pub fn error(&self, code: Code, message: &str) -> Error {
        Error::new(code, ["partition ", &self.text, ": ", message].concat())
    }
}

impl fmt::Display for PartitionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Logs an event with the fields `topic`, `partition` and `group`: `log_partition!(warn, name, %error, "…")`.
macro_rules! log_partition {
    ($level:ident, $name:expr, $($rest:tt)+) => {{
        let name: &$crate::PartitionName = &$name;
        tracing::$level!(
            topic = %name.topic(), partition = name.partition(), group = name.raft_group().0, $($rest)+
        )
    }};
}
pub(crate) use log_partition;
