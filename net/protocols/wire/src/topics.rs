//! Messages that create, alter and delete topics, and advance a partition's log start offset.

use crate::message::message;
use flumen_model::{Offset, RaftGroupId, TopicId};

message! {
    /// Creates a topic.
    struct CreateTopicRequest {
        /// The topic name.
        name: String,
        /// The number of partitions.
        partitions: u32,
        /// Settings under Kafka's names. Omitted settings have their defaults.
        settings: Vec<(String, String)>,
    }

    /// The topic has been created.
    struct CreateTopicReply {
        /// The topic id.
        id: TopicId,
        /// The first metadata version that includes the topic.
        metadata_version: u64,
    }

    /// Deletes a topic.
    struct DeleteTopicRequest {
        /// The topic name.
        name: String,
    }

    /// Changes a topic's settings atomically.
    struct AlterTopicRequest {
        /// The topic name.
        name: String,
        /// The changes. An empty value resets a setting to its default.
        settings: Vec<(String, String)>,
    }

    /// The change has been applied.
    struct MetadataVersion {
        /// The first metadata version that includes the change.
        metadata_version: u64,
    }

    /// Advances a log start offset; Kafka's DeleteRecords.
    struct TrimRequest {
        /// The partition's Raft group.
        group: RaftGroupId,
        /// Records below this offset are deleted.
        before_offset: Offset,
    }

    /// The result of a trim.
    struct TrimReply {
        /// The new log start offset.
        log_start: Offset,
    }
}
