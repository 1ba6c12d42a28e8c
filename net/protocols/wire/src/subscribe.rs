//! Subscription messages. A client grants credit in bytes, and the server pushes batches as they are
//! committed, without polling. Batches are sent unmodified after a fixed head.

use crate::fields::{Field, Reader, truncated};
use crate::frame::{self, FrameHeader};
use crate::kind::FrameKind;
use crate::message::{Body, message};
use crate::reply;
use crate::routes::Leader;
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Error, Offset, RaftGroupId, Result};
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

message! {
    /// Subscribes to a partition.
    struct SubscribeRequest {
        /// The partition's Raft group.
        group: RaftGroupId,
        /// The client's id for the subscription, unique on this connection. Pushes carry it as their
        /// correlation id.
        handle: u32,
        /// The offset to start at. The first batch may begin before it.
        offset: Offset,
        /// The initial credit, in bytes of batches. A single batch may exceed it.
        credit_bytes: u32,
    }

    /// The subscription has started.
    struct SubscribeReply {
        /// The first offset that will be pushed.
        offset: Offset,
        /// The offset after the last committed record.
        high_watermark: Offset,
        /// The log start offset.
        log_start: Offset,
    }

    /// Grants more credit.
    struct CreditRequest {
        /// The subscription handle.
        handle: u32,
        /// The bytes to add to the remaining credit.
        credit_bytes: u32,
    }

    /// Ends a subscription.
    struct UnsubscribeRequest {
        /// The subscription handle.
        handle: u32,
    }
}

/// The fixed part of a Push, which is followed by whole batches.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct PushHead {
    group: U64,
    high_watermark: U64,
    log_start: U64,
}

/// The size of a Push body before the batches.
pub const PUSH_HEAD_BYTES: usize = size_of::<PushHead>();

impl PushHead {
    /// Creates the head.
    pub fn new(group: RaftGroupId, high_watermark: Offset, log_start: Offset) -> PushHead {
        PushHead {
            group: U64::new(group.0),
            high_watermark: U64::new(high_watermark.0),
            log_start: U64::new(log_start.0),
        }
    }

    /// Splits a Push body into its head and batches, without copying or allocating.
    pub fn split(body: &[u8]) -> Result<(&PushHead, &[u8])> {
        PushHead::ref_from_prefix(body).map_err(|_| truncated())
    }

    /// The partition's Raft group.
    pub fn group(&self) -> RaftGroupId {
        RaftGroupId(self.group.get())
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

/// Batches of a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Push {
    /// The partition's Raft group.
    pub group: RaftGroupId,
    /// The offset after the last committed record.
    pub high_watermark: Offset,
    /// The log start offset.
    pub log_start: Offset,
    /// Concatenated whole batches. The first may begin before the requested offset.
    pub batches: Bytes,
}

impl Body for Push {
    fn put(&self, out: &mut BytesMut) {
        out.put_slice(PushHead::new(self.group, self.high_watermark, self.log_start).as_bytes());
        out.put_slice(&self.batches);
    }

    fn get(body: &Bytes) -> Result<Push> {
        let mut reader = Reader::new(body);
        let head: &PushHead = reader.view()?;
        Ok(Push {
            group: head.group(),
            high_watermark: head.high_watermark(),
            log_start: head.log_start(),
            batches: reader.tail(),
        })
    }
}

/// Appends the frame header and head of a Push to `out`. The caller sends the batches as separate slices,
/// `batches_bytes` bytes in total.
///
/// # Panics
/// When the batches exceed the frame limit. The server bounds the size of a push.
pub fn encode_push_header(handle: u32, head: PushHead, batches_bytes: usize, out: &mut BytesMut) {
    let body_bytes = PUSH_HEAD_BYTES + batches_bytes;
    out.put_slice(FrameHeader::new(FrameKind::Push.number(), handle, body_bytes).as_bytes());
    out.put_slice(head.as_bytes());
}

/// Appends the end of a subscription, with its reason, to `out`.
pub fn encode_push_end(handle: u32, why: &Error, out: &mut BytesMut) {
    encode_push_end_led(handle, why, None, out);
}

/// Like [`encode_push_end`]. A `NotLeader` error may include the leader, for clients of version 2 or later.
pub fn encode_push_end_led(handle: u32, why: &Error, leader: Option<&Leader>, out: &mut BytesMut) {
    frame::write(FrameKind::PushEnd.number(), handle, out, |out| reply::put_error(why, leader, out))
        .expect("an error message is truncated to fit");
}

/// Decodes the reason why a subscription ended.
pub fn decode_push_end(body: &Bytes) -> Result<Error> {
    let mut reader = Reader::new(body);
    let code = u16::get(&mut reader)?;
    reply::get_error(code, &mut reader).map(|(error, _)| error)
}
