//! Inspection messages: Describe, Status and Ping.

use crate::fields::{malformed, number};
use crate::message::message;
use flumen_model::{Code, Offset, RaftGroupId, Result};
use zerocopy::little_endian::U16;

/// The health of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum PartitionState {
    /// Readable and writable.
    Healthy = 0,
    /// Acked data is corrupt. The partition is read-only up to the corruption.
    Damaged = 1,
    /// The disk is full. The partition is readable but rejects appends.
    Full = 2,
}

fn group_state(wire: u8) -> Result<PartitionState> {
    match wire {
        0 => Ok(PartitionState::Healthy),
        1 => Ok(PartitionState::Damaged),
        2 => Ok(PartitionState::Full),
        other => Err(malformed(format!("partition state {other} is unknown in this protocol version"))),
    }
}

fn code(wire: U16) -> Result<Option<Code>> {
    match wire.get() {
        0 => Ok(None),
        number => Code::from_number(number)
            .map(Some)
            .ok_or_else(|| malformed(format!("unknown error code {number}"))),
    }
}

number! {
    PartitionState = u8, |own: &PartitionState| *own as u8, group_state;
    Option<Code> = U16, |own: &Option<Code>| U16::new(own.map_or(0, |code| code as u16)), code;
}

message! {
    /// Requests the state of partitions.
    struct DescribeRequest {
        /// The partitions' Raft groups.
        groups: Vec<RaftGroupId>,
    }

    /// The state of the requested partitions.
    struct DescribeReply {
        /// One entry per partition, in request order.
        groups: Vec<PartitionDescription>,
    }

    /// The state of a partition. On error, all other fields except `group` are zero.
    struct PartitionDescription {
        /// The partition's Raft group.
        group: RaftGroupId,
        /// The error, if the partition cannot be described here.
        error: Option<Code>,
        /// The log start offset.
        log_start: Offset,
        /// The offset after the last committed record.
        high_watermark: Offset,
        /// The offset after the last record.
        log_end: Offset,
        /// The size of all batches from the log start offset.
        bytes: u64,
        /// The leader epoch.
        leader_epoch: u32,
        /// The partition's health.
        state: PartitionState,
        /// The first corrupt offset.
        damaged_from: Option<Offset>,
    }

    /// Requests an empty reply.
    struct PingRequest {}

    /// Requests the node's status.
    struct StatusRequest {}

    /// The node's status.
    struct StatusReply {
        /// A JSON object, for operators and monitoring.
        json: String,
    }
}
