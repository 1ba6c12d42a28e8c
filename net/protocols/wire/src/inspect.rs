//! Inspection messages: Describe, Status and Ping.

use crate::fields::{malformed, number};
use crate::message::message;
use flumen_model::{Code, Offset, RaftGroupId, Result};
use zerocopy::little_endian::U16;

/// The health of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum GroupState {
    /// Readable and writable.
    Healthy = 0,
    /// Acked data is corrupt. The partition is read-only up to the corruption.
    Damaged = 1,
    /// The disk is full. The partition is readable but rejects appends.
    Full = 2,
}

fn group_state(wire: u8) -> Result<GroupState> {
    match wire {
        0 => Ok(GroupState::Healthy),
        1 => Ok(GroupState::Damaged),
        2 => Ok(GroupState::Full),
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
    GroupState = u8, |own: &GroupState| *own as u8, group_state;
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
        groups: Vec<GroupDescription>,
    }

    /// The state of a partition. On error, all other fields except `group` are zero.
    struct GroupDescription {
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
        state: GroupState,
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
