//! The messages behind the views of health and lag, with [`crate::node::FEATURE_HEALTH`].

use crate::message::message;
use flumen_model::{NodeId, Offset, RaftGroupId, TopicId};

/// The most partitions that one request of this module may name.
pub const HEALTH_PARTITIONS_MAX: usize = 2_000;

message! {
    /// Requests the health of partitions.
    struct DescribeHealthRequest {
        /// The partitions.
        raft_groups: Vec<RaftGroupId>,
    }
    /// The health of partitions.
    struct DescribeHealthReply {
        /// The partitions that exist and that the client may describe, in any order.
        partitions: Vec<PartitionHealth>,
    }
    /// The health of one partition.
    struct PartitionHealth {
        /// The partition.
        raft_group: RaftGroupId,
        /// The name of its status.
        status: String,
        /// The nodes of the ISR; empty if it is unknown.
        isr: Vec<NodeId>,
        /// The offline nodes among its replicas.
        offline: Vec<NodeId>,
    }
    /// Requests the gaps that data losses have left in the offsets of partitions. It needs
    /// [`crate::node::FEATURE_GAPS`].
    struct DescribeGapsRequest {
        /// The partitions.
        raft_groups: Vec<RaftGroupId>,
    }
    /// The gaps of the partitions that have a leader, and that the client may describe.
    struct DescribeGapsReply {
        /// The gaps of each partition, in any order.
        partitions: Vec<PartitionGaps>,
    }
    /// The gaps of one partition.
    struct PartitionGaps {
        /// The partition.
        raft_group: RaftGroupId,
        /// The gaps, in ascending order.
        gaps: Vec<OffsetGap>,
    }
    /// Requests what a `retention.bytes` would delete now. It needs [`crate::node::FEATURE_RETENTION_PREVIEW`].
    struct PreviewRetentionRequest {
        /// The partitions.
        raft_groups: Vec<RaftGroupId>,
        /// The limit for each.
        retention_bytes: u64,
    }
    /// The preview for the partitions that have a leader, and that the client may describe.
    struct PreviewRetentionReply {
        /// Each with the log start offset that it would get, in any order.
        partitions: Vec<(RaftGroupId, Offset)>,
    }
    /// A large range of offsets without records.
    struct OffsetGap {
        /// The first offset.
        start: Offset,
        /// The offset after the last.
        end: Offset,
    }
    /// Requests the topics of which a consumer group's members were assigned partitions.
    struct AssignedTopicsRequest {
        /// The group's name.
        group: String,
    }
    /// The topics of a group's latest assignment.
    struct AssignedTopicsReply {
        /// The topics that the client may describe.
        topics: Vec<TopicId>,
    }
}
