//! The messages that start and observe compaction. Only a node that knows them has compacted topics, so they
//! need no feature bit.

use crate::fields::{Field, Reader};
use crate::message::message;
use bytes::BytesMut;
use flumen_model::node::compaction_report::CompactionReport;
use flumen_model::{NodeId, Offset, PartitionNumber, Result};

/// The most partitions that one [`CompactRequest`] or [`DescribeCompactionRequest`] may name.
pub const COMPACTION_PARTITIONS_MAX: usize = 256;

crate::cluster::in_order! {
    CompactionReport, at least 97 {
        ordered_up_to, ordered_horizon, passed, cleaned, horizon, bytes, dirty_bytes, is_pending,
        pass_bytes_done, pass_bytes_total, last_pass, last_pass_bytes_freed, hold, hold_detail
    }
}

message! {
    /// Starts the compaction of partitions, whatever their dirty ratio.
    struct CompactRequest {
        /// The topic.
        topic: String,
        /// Its partitions.
        partitions: Vec<PartitionNumber>,
    }

    /// What the leaders will compact.
    struct CompactReply {
        /// One entry per partition.
        partitions: Vec<CompactionTarget>,
    }

    /// The response of one partition's leader.
    struct CompactionTarget {
        /// The partition.
        partition: PartitionNumber,
        /// Why the request failed, in which case the offsets are 0; otherwise empty.
        error: String,
        /// The offset up to which the partition will be compacted.
        up_to: Offset,
        /// The high watermark. It is above `up_to` if records are younger than `min.compaction.lag.ms`.
        high_watermark: Offset,
    }

    /// Requests the state of compaction on all replicas of partitions.
    struct DescribeCompactionRequest {
        /// The topic.
        topic: String,
        /// Its partitions.
        partitions: Vec<PartitionNumber>,
    }

    /// The state of compaction.
    struct DescribeCompactionReply {
        /// One entry per replica, by partition and node.
        replicas: Vec<ReplicaCompaction>,
    }

    /// The response of one replica.
    struct ReplicaCompaction {
        /// The partition.
        partition: PartitionNumber,
        /// The replica's node.
        node: NodeId,
        /// Why there is no report, in which case its fields are 0; otherwise empty.
        error: String,
        /// The replica's report.
        report: CompactionReport,
    }
}
