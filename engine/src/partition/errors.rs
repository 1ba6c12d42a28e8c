//! A partition's name, and the errors that appends and reads routinely get.

use super::Partition;
use crate::PartitionName;
use flumen_io::IoBackend;
use flumen_model::{Code, Error};

impl<B: IoBackend> Partition<B> {
    /// Its name in logs and errors. A recovered partition has its topic's id in place of the topic's name
    /// until the first metadata view arrives.
    pub fn name(&self) -> PartitionName {
        self.name
            .get()
            .cloned()
            .unwrap_or_else(|| PartitionName::new(self.topic, self.number, self.raft_group()))
    }

    /// Sets the topic's name, which never changes afterwards.
    pub(crate) fn set_topic_name(&self, topic: &str) {
        self.name.get_or_init(|| PartitionName::new(topic, self.number, self.raft_group()));
        self.log.set_topic_name(topic);
    }

    /// Whether the topic's name is known.
    pub(crate) fn is_named(&self) -> bool {
        self.name.get().is_some()
    }

    /// An error that names this partition.
    pub(crate) fn error(&self, code: Code, message: &str) -> Error {
        match self.name.get() {
            Some(name) => name.error(code, message),
            None => self.name().error(code, message),
        }
    }

    /// Adds this partition's name to the error of a layer that does not know it.
    pub(crate) fn named(&self, error: Error) -> Error {
        self.error(error.code, &error.message)
    }

    /// The error for a produce or fetch on a follower.
    pub(super) fn not_leader(&self) -> Error {
        self.error(Code::NotLeader, "this node is not the leader; refresh metadata and retry")
    }

    /// An unknown outcome: the next leader may commit the batch. Never `NotLeader`, which tells clients that
    /// nothing was written.
    pub(super) fn lost_leadership(&self) -> Error {
        self.error(
            Code::Timeout,
            "this node lost the leadership before the batch was committed, so the batch may or may not be \
             stored; retry",
        )
    }

    pub(super) fn no_leader_yet(&self) -> Error {
        self.error(Code::NotReady, "there is no leader yet; retry")
    }

    pub(super) fn backlogged(&self) -> Error {
        self.error(Code::Busy, "too many uncommitted batches; retry after an acknowledgement")
    }

    pub(crate) fn topic_deleted(&self) -> Error {
        self.error(Code::UnknownTopic, "the topic was deleted")
    }
}
