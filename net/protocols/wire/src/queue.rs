//! Queue messages: acquiring records, acknowledging them, and describing a queue. Since protocol version 3.

use crate::fields::{Field, Reader, malformed};
use crate::frame::FrameHeader;
use crate::kind::FrameKind;
use crate::message::{Body, message};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Code, Offset, RaftGroupId, Result, UnixMillis};

message! {
    /// Acquires queue records, which are then locked for this worker.
    struct AcquireRequest {
        /// Partitions led by one shard, in the order in which to try them.
        groups: Vec<RaftGroupId>,
        /// The worker id, a random number chosen by the client.
        worker: u64,
        /// The maximum number of records.
        records_max: u32,
        /// The size limit for batches. A single batch may exceed it.
        bytes_max: u32,
        /// How long to wait for the first record, in milliseconds.
        wait_ms: u32,
    }

    /// A range of acquired records.
    struct AcquiredRecords {
        /// The first offset.
        first: Offset,
        /// The end offset, exclusive.
        end: Offset,
        /// A lower bound on the delivery count, including this delivery.
        deliveries: u8,
    }

    /// Acknowledges records atomically.
    struct AcknowledgeRequest {
        /// The partition's Raft group.
        group: RaftGroupId,
        /// The worker that holds the records.
        worker: u64,
        /// The acknowledgements.
        settlements: Vec<Acknowledgement>,
    }

    /// An acknowledgement of consecutive records.
    struct Acknowledgement {
        /// The first offset.
        first: Offset,
        /// The end offset, exclusive.
        end: Offset,
        /// The acknowledgement type.
        verdict: AcknowledgeType,
    }

    /// Requests the status of queues.
    struct DescribeQueuesRequest {
        /// The Raft groups of the queues' partitions.
        groups: Vec<RaftGroupId>,
    }

    /// The status of queues.
    struct DescribeQueuesReply {
        /// One entry per partition, in request order.
        queues: Vec<QueueDescription>,
    }

    /// The status of one partition of a queue.
    struct QueueDescription {
        /// The partition's Raft group.
        group: RaftGroupId,
        /// The error, if the other fields are not valid.
        error: Option<Code>,
        /// The number of available records.
        ready: u64,
        /// The number of acquired records.
        lent: u64,
        /// The number of released records that wait for redelivery.
        waiting: u64,
        /// The number of records whose dead-letter records are not written yet.
        dead: u64,
        /// The first unacknowledged offset.
        first: Offset,
        /// The high watermark.
        end: Offset,
        /// The timestamp of the first unacknowledged record, if there is one.
        since: Option<UnixMillis>,
    }
}

/// The type of an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The record was processed, and is never redelivered.
    Accept,
    /// Redeliver the record after this many milliseconds, or after the queue's default delay.
    Release(Option<u32>),
    /// The record can never be processed.
    Reject,
    /// The record is still being processed; renew its lock.
    Renew,
    /// The record was not processed, and this delivery does not count.
    Return,
}

/// The wire value of a release with the queue's default delay.
const DEFAULT_RELEASE_DELAY: u32 = u32::MAX;

impl Field for AcknowledgeType {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut BytesMut) {
        let (number, after) = match self {
            AcknowledgeType::Accept => (1, None),
            AcknowledgeType::Release(after) => (2, Some(after.unwrap_or(DEFAULT_RELEASE_DELAY))),
            AcknowledgeType::Reject => (3, None),
            AcknowledgeType::Renew => (4, None),
            AcknowledgeType::Return => (5, None),
        };
        out.put_u8(number);
        after.into_iter().for_each(|after| out.put_u32_le(after));
    }

    fn get(reader: &mut Reader<'_>) -> Result<AcknowledgeType> {
        Ok(match reader.read::<u8>()? {
            1 => AcknowledgeType::Accept,
            2 => AcknowledgeType::Release(
                Some(reader.read::<u32>()?).filter(|after| *after != DEFAULT_RELEASE_DELAY),
            ),
            3 => AcknowledgeType::Reject,
            4 => AcknowledgeType::Renew,
            5 => AcknowledgeType::Return,
            other => return Err(malformed(format!("an acknowledgement type must be 1 to 5, not {other}"))),
        })
    }
}

/// The records that a worker has acquired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcquireReply {
    /// The Raft group of the records' partition; 0 if the wait timed out.
    pub group: RaftGroupId,
    /// The acquired ranges, in offset order.
    pub lent: Vec<AcquiredRecords>,
    /// Whole batches that contain the acquired records, and possibly others.
    pub batches: Bytes,
}

impl Body for AcquireReply {
    fn put(&self, out: &mut BytesMut) {
        self.group.put(out);
        self.lent.put(out);
        out.put_slice(&self.batches);
    }

    fn get(body: &Bytes) -> Result<AcquireReply> {
        AcquireReply::decode_reusing(body, Vec::new())
    }
}

impl AcquireReply {
    /// As [`Body::get`], with the memory of an earlier reply's ranges.
    pub fn decode_reusing(body: &Bytes, mut lent: Vec<AcquiredRecords>) -> Result<AcquireReply> {
        let mut reader = Reader::new(body);
        let group = reader.read()?;
        lent.clear();
        for _ in 0..reader.read::<u32>()? {
            lent.push(reader.read()?);
        }
        Ok(AcquireReply { group, lent, batches: reader.tail() })
    }
}

/// Appends the reply without its batches to `out`. The caller sends the batches as separate slices,
/// `batches_bytes` bytes in total.
///
/// # Panics
/// When the batches exceed the frame limit. The server bounds what a request acquires.
pub fn encode_acquire_reply_header(
    correlation: u32,
    group: RaftGroupId,
    lent: &Vec<AcquiredRecords>,
    batches_bytes: usize,
    out: &mut BytesMut,
) {
    let mut body = BytesMut::new();
    body.put_u16_le(0);
    group.put(&mut body);
    lent.put(&mut body);
    let header = FrameHeader::new(FrameKind::Acquire.reply_number(), correlation, body.len() + batches_bytes);
    out.put_slice(zerocopy::IntoBytes::as_bytes(&header));
    out.put_slice(&body);
}
