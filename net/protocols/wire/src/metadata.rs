//! The Metadata messages: topics, their partitions and the owning shards, which a client needs to route its
//! requests.

use crate::message::message;
use flumen_model::{RaftGroupId, ShardId, TopicId};

message! {
    /// Requests topic metadata.
    struct MetadataRequest {
        /// The topic names; an empty list requests all topics.
        topics: Vec<String>,
    }

    /// The metadata of the requested topics.
    struct MetadataReply {
        /// Increases with every metadata change.
        metadata_version: u64,
        /// The topics. A requested topic that is missing here does not exist.
        topics: Vec<TopicMetadata>,
    }

    /// A topic.
    struct TopicMetadata {
        /// The topic name.
        name: String,
        /// The topic id. A recreated topic gets a new one.
        id: TopicId,
        /// Whether the topic is internal and rejects user records.
        internal: bool,
        /// The topic's settings, under Kafka's names.
        settings: Vec<(String, String)>,
        /// The partitions, indexed by number.
        partitions: Vec<PartitionMetadata>,
    }

    /// A partition.
    struct PartitionMetadata {
        /// The partition's Raft group, which identifies it in every request.
        group: RaftGroupId,
        /// The shard that owns it.
        shard: ShardId,
        /// The leader epoch.
        leader_epoch: u32,
    }
}
