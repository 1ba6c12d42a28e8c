//! The Fetch and ListOffsets messages.

use crate::fields::{Reader, number, truncated};
use crate::frame::FrameHeader;
use crate::kind::FrameKind;
use crate::message::{Body, message};
use crate::reply::CODE_BYTES;
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Offset, RaftGroupId, Result, UnixMillis};
use zerocopy::little_endian::{I64, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

message! {
    /// Requests batches starting at an offset.
    struct FetchRequest {
        /// The partition's Raft group.
        group: RaftGroupId,
        /// The offset to fetch from. The first batch may begin before it.
        offset: Offset,
        /// The size limit for batches. A single batch may exceed it.
        bytes_max: u32,
        /// How long to wait for `bytes_min`, in milliseconds.
        wait_ms: u32,
        /// The reply waits for this many bytes, or for `wait_ms`.
        bytes_min: u32,
    }
}

/// The fixed part of a fetch reply, which is followed by whole batches.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct FetchReplyHead {
    high_watermark: U64,
    log_start: U64,
}

impl FetchReplyHead {
    /// Creates the head.
    pub fn new(high_watermark: Offset, log_start: Offset) -> FetchReplyHead {
        FetchReplyHead { high_watermark: U64::new(high_watermark.0), log_start: U64::new(log_start.0) }
    }

    /// Splits a successful fetch reply into its head and batches, without copying.
    pub fn split(body: &[u8]) -> Result<(&FetchReplyHead, &[u8])> {
        FetchReplyHead::ref_from_prefix(body).map_err(|_| truncated())
    }

    /// The offset after the last committed record.
    pub fn high_watermark(&self) -> Offset {
        Offset(self.high_watermark.get())
    }

    /// The log start offset.
    pub fn log_start(&self) -> Offset {
        Offset(self.log_start.get())
    }
}

/// Batches starting at the requested offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchReply {
    /// The offset after the last committed record.
    pub high_watermark: Offset,
    /// The log start offset.
    pub log_start: Offset,
    /// Concatenated whole batches; empty if the wait timed out.
    pub batches: Bytes,
}

impl Body for FetchReply {
    fn put(&self, out: &mut BytesMut) {
        out.put_slice(FetchReplyHead::new(self.high_watermark, self.log_start).as_bytes());
        out.put_slice(&self.batches);
    }

    fn get(body: &Bytes) -> Result<FetchReply> {
        let mut reader = Reader::new(body);
        let head: &FetchReplyHead = reader.view()?;
        Ok(FetchReply {
            high_watermark: head.high_watermark(),
            log_start: head.log_start(),
            batches: reader.tail(),
        })
    }
}

/// Appends a fetch reply without its batches to `out`. The caller sends the batches as separate slices,
/// `batches_bytes` bytes in total.
///
/// # Panics
/// When the batches exceed the frame limit. The server bounds what it reads.
pub fn encode_fetch_reply_header(
    correlation: u32,
    head: FetchReplyHead,
    batches_bytes: usize,
    out: &mut BytesMut,
) {
    let body_bytes = CODE_BYTES + size_of::<FetchReplyHead>() + batches_bytes;
    out.put_slice(FrameHeader::new(FrameKind::Fetch.reply_number(), correlation, body_bytes).as_bytes());
    out.put_u16_le(0);
    out.put_slice(head.as_bytes());
}

/// The offset to look up. Encoded as Kafka's special timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetOf {
    /// The high watermark: the offset of the next visible record.
    Latest,
    /// The log start offset.
    Earliest,
    /// The record with the highest timestamp.
    MaxTimestamp,
    /// The first record with this timestamp or a later one.
    Time(UnixMillis),
}

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;

impl OffsetOf {
    fn to_wire(self) -> I64 {
        I64::new(match self {
            OffsetOf::Latest => LATEST,
            OffsetOf::Earliest => EARLIEST,
            OffsetOf::MaxTimestamp => MAX_TIMESTAMP,
            OffsetOf::Time(time) => time.0,
        })
    }

    fn of_wire(wire: I64) -> OffsetOf {
        match wire.get() {
            LATEST => OffsetOf::Latest,
            EARLIEST => OffsetOf::Earliest,
            MAX_TIMESTAMP => OffsetOf::MaxTimestamp,
            time => OffsetOf::Time(UnixMillis(time)),
        }
    }
}

number! {
    OffsetOf = I64, |own: &OffsetOf| own.to_wire(), |wire| Ok(OffsetOf::of_wire(wire));
}

message! {
    /// Looks up an offset by timestamp, or the start or end of the log.
    struct ListOffsetsRequest {
        /// The partition's Raft group.
        group: RaftGroupId,
        /// The offset to look up.
        of: OffsetOf,
    }

    /// The result of an offset lookup.
    struct ListOffsetsReply {
        /// The offset; `None` if all records are older.
        offset: Option<Offset>,
        /// The record's timestamp, for a lookup by timestamp.
        timestamp: Option<UnixMillis>,
    }
}
