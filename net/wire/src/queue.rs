//! Queues: records that a worker has for itself for a while, what it says of them, and how a queue stands. From version 3 on.

use crate::fields::{Field, Reader, malformed};
use crate::frame::FrameHeader;
use crate::kind::FrameKind;
use crate::message::{Body, message};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Code, Offset, RaftGroupId, Result, UnixMillis};

message! {
    /// Asks for records of a queue that become the worker's own for a while.
    struct TakeRequest {
        /// Partitions that one shard leads, in the order in which they are looked at.
        groups: Vec<RaftGroupId>,
        /// The worker: a number that it has drawn.
        worker: u64,
        /// The most records.
        records_max: u32,
        /// The most bytes of batches; one batch comes even when it is larger.
        bytes_max: u32,
        /// How long to wait for the first record, in milliseconds.
        wait_ms: u32,
    }

    /// Records that are the worker's own.
    struct LentRecords {
        /// The first.
        first: Offset,
        /// The one behind the last.
        end: Offset,
        /// How often they were delivered, this time counted; at least.
        deliveries: u8,
    }

    /// Says what has become of records: all of it counts, or nothing.
    struct SettleRequest {
        /// The partition.
        group: RaftGroupId,
        /// The worker that has them.
        worker: u64,
        /// What it says.
        settlements: Vec<Settlement>,
    }

    /// What a worker says of neighbouring records.
    struct Settlement {
        /// The first.
        first: Offset,
        /// The one behind the last.
        end: Offset,
        /// What has become of them.
        verdict: Verdict,
    }

    /// Asks how queues stand.
    struct DescribeQueuesRequest {
        /// Partitions of queues.
        groups: Vec<RaftGroupId>,
    }

    /// How queues stand.
    struct DescribeQueuesReply {
        /// In the order of the request.
        queues: Vec<QueueDescription>,
    }

    /// How a queue's partition stands.
    struct QueueDescription {
        /// The partition.
        group: RaftGroupId,
        /// Why it says nothing else.
        error: Option<Code>,
        /// Records that nobody has.
        ready: u64,
        /// Records that workers have.
        lent: u64,
        /// Records that were given back and wait for their next delivery.
        waiting: u64,
        /// Records that wait for their dead letters to be written.
        dead: u64,
        /// The first that is not settled.
        first: Offset,
        /// The end of what can be read.
        end: Offset,
        /// The time of the first that is not settled, if there is one.
        since: Option<UnixMillis>,
    }
}

/// What has become of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is done, and gone.
    Accept,
    /// Somebody shall try again: after so many milliseconds, or when the queue says.
    Release(Option<u32>),
    /// It can never be done.
    Reject,
    /// It is still worked on.
    Renew,
    /// It was not looked at: that was no delivery.
    Return,
}

/// The release that leaves the time to the queue.
const DEFAULT_RELEASE_DELAY: u32 = u32::MAX;

impl Field for Verdict {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut BytesMut) {
        let (number, after) = match self {
            Verdict::Accept => (1, None),
            Verdict::Release(after) => (2, Some(after.unwrap_or(DEFAULT_RELEASE_DELAY))),
            Verdict::Reject => (3, None),
            Verdict::Renew => (4, None),
            Verdict::Return => (5, None),
        };
        out.put_u8(number);
        after.into_iter().for_each(|after| out.put_u32_le(after));
    }

    fn get(reader: &mut Reader<'_>) -> Result<Verdict> {
        Ok(match reader.read::<u8>()? {
            1 => Verdict::Accept,
            2 => {
                Verdict::Release(Some(reader.read::<u32>()?).filter(|after| *after != DEFAULT_RELEASE_DELAY))
            }
            3 => Verdict::Reject,
            4 => Verdict::Renew,
            5 => Verdict::Return,
            other => return Err(malformed(format!("{other} says nothing of a record; it must be 1 to 5"))),
        })
    }
}

/// Records that a worker has for itself for a while.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TakeReply {
    /// The partition that had them; 0 when none had any in time.
    pub group: RaftGroupId,
    /// The records, by offset.
    pub lent: Vec<LentRecords>,
    /// Whole batches with them, and with others between.
    pub batches: Bytes,
}

impl Body for TakeReply {
    fn put(&self, out: &mut BytesMut) {
        self.group.put(out);
        self.lent.put(out);
        out.put_slice(&self.batches);
    }

    fn get(body: &Bytes) -> Result<TakeReply> {
        let mut reader = Reader::new(body);
        Ok(TakeReply { group: reader.read()?, lent: reader.read()?, batches: reader.tail() })
    }
}

/// Writes everything of a reply before its batches behind `out`; they follow as slices of their own, of exactly `batches_bytes`
/// bytes together.
///
/// # Panics
/// When the batches are over the frame limit: the server bounds what it lends at once.
pub fn encode_take_reply_header(
    correlation: u32,
    group: RaftGroupId,
    lent: &Vec<LentRecords>,
    batches_bytes: usize,
    out: &mut BytesMut,
) {
    let mut body = BytesMut::new();
    body.put_u16_le(0);
    group.put(&mut body);
    lent.put(&mut body);
    let header = FrameHeader::new(FrameKind::Take.reply_number(), correlation, body.len() + batches_bytes);
    out.put_slice(zerocopy::IntoBytes::as_bytes(&header));
    out.put_slice(&body);
}
