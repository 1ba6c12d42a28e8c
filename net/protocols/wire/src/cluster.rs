//! Messages for admin operations on a cluster or topic. Since protocol version 4.

use crate::fields::{Field, Reader, malformed};
use crate::message::message;
use bytes::BytesMut;
use flumen_model::cluster::{AdminOperation, QuorumLoss, ReassignmentProgress};
use flumen_model::{NodeId, Result, ShardId};

message! {
    /// Requests an admin operation.
    struct AdminOperationRequest {
        /// The operation.
        order: AdminOperation,
    }

    /// The controller has accepted the operation.
    struct AdminOperationReply {
        /// The cluster's progress.
        progress: ReassignmentProgress,
    }

    /// Requests a forced reconfiguration without some nodes.
    struct RecoverRequest {
        /// The nodes that are permanently lost.
        lost: Vec<NodeId>,
        /// Whether to execute it. Otherwise this is a dry run.
        is_confirmed: bool,
    }

    /// The data loss of a forced reconfiguration.
    struct RecoverReply {
        /// The Raft groups that have lost a majority of their voters.
        losses: Vec<QuorumLoss>,
    }

    /// Adds partitions to a topic.
    struct GrowTopicRequest {
        /// The topic name.
        name: String,
        /// The new total number of partitions.
        partitions: u32,
    }

    /// Requests the replica assignment of a topic.
    struct ReplicasRequest {
        /// The topic name.
        topic: String,
    }

    /// The replica assignment of a topic.
    struct ReplicasReply {
        /// Indexed by partition number. Empty on a standalone node or for an unknown topic.
        partitions: Vec<PartitionReplicas>,
    }

    /// The replica assignment of one partition.
    struct PartitionReplicas {
        /// The leader, if known.
        leader: Option<NodeId>,
        /// The target replicas, with the preferred leader first.
        wanted: Vec<(NodeId, ShardId)>,
        /// The previous replicas, during a reassignment.
        before: Vec<(NodeId, ShardId)>,
    }
}

/// Implements the codec for structs of `flumen-model`, field by field.
macro_rules! in_order {
    ($($name:ident, at least $bytes:literal { $($field:ident),* })*) => {$(
        impl Field for $name {
            const BYTES_MIN: usize = $bytes;

            fn put(&self, out: &mut BytesMut) {
                $(self.$field.put(out);)*
            }

            fn get(reader: &mut Reader<'_>) -> Result<Self> {
                Ok($name { $($field: reader.read()?,)* })
            }
        }
    )*};
}
pub(crate) use in_order;

in_order! {
    ReassignmentProgress, at least 29 {
        moving, waiting, bytes_left, leaders_astray, is_balancing, leaving, obstacles
    }
    QuorumLoss, at least 36 { group, topic, partition, keeper, end, records_missing }
}

impl Field for AdminOperation {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut BytesMut) {
        match self.clone() {
            AdminOperation::Look => 0u8.put(out),
            AdminOperation::Balance => 1u8.put(out),
            AdminOperation::StopBalance => 2u8.put(out),
            AdminOperation::Drain(node) => (3u8, node).put(out),
            AdminOperation::Undrain(node) => (4u8, node).put(out),
            AdminOperation::Remove(node, may_shrink) => (5u8, (node, may_shrink)).put(out),
            AdminOperation::Move(group, to) => (6u8, (group, to)).put(out),
            AdminOperation::Replicate(topic, replicas) => (7u8, (topic, replicas)).put(out),
            AdminOperation::Finalize => 8u8.put(out),
        }
    }

    fn get(reader: &mut Reader<'_>) -> Result<AdminOperation> {
        Ok(match reader.read::<u8>()? {
            0 => AdminOperation::Look,
            1 => AdminOperation::Balance,
            2 => AdminOperation::StopBalance,
            3 => AdminOperation::Drain(reader.read()?),
            4 => AdminOperation::Undrain(reader.read()?),
            5 => AdminOperation::Remove(reader.read()?, reader.read()?),
            6 => AdminOperation::Move(reader.read()?, reader.read()?),
            7 => AdminOperation::Replicate(reader.read()?, reader.read()?),
            8 => AdminOperation::Finalize,
            other => {
                return Err(malformed(format!(
                    "admin operation {other} is unknown in this protocol version"
                )));
            }
        })
    }
}
