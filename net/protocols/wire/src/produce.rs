//! The Produce messages, a fixed head followed by the unmodified record batch, and InitProducer for
//! idempotent producers.

use crate::fields::{Reader, malformed, truncated};
use crate::frame::FrameHeader;
use crate::kind::FrameKind;
use crate::message::{Body, message};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Offset, ProducerId, RaftGroupId, Result, UnixMillis};
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The acknowledgement that a producer waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
#[repr(u8)]
pub enum Acks {
    /// None; there is no reply.
    None = 0,
    /// The batch is on the leader's stable storage.
    Leader = 1,
    /// The batch meets the topic's durability setting; Kafka's `acks=all`.
    #[default]
    Quorum = 2,
}

/// The fixed part of a Produce body, which is followed by the batch.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct ProduceHead {
    group: U64,
    acks: u8,
    reserved: [u8; 7],
}

/// The size of a Produce body before the batch.
pub const PRODUCE_HEAD_BYTES: usize = size_of::<ProduceHead>();

const _: () = assert!(PRODUCE_HEAD_BYTES == 16, "the head is 16 bytes without padding");

impl ProduceHead {
    /// Creates the head.
    pub fn new(group: RaftGroupId, acks: Acks) -> ProduceHead {
        ProduceHead { group: U64::new(group.0), acks: acks as u8, reserved: [0; 7] }
    }

    /// Splits a Produce body into its head and batch, without copying or allocating.
    pub fn split(body: &[u8]) -> Result<(&ProduceHead, &[u8])> {
        let (head, batch) = ProduceHead::ref_from_prefix(body).map_err(|_| truncated())?;
        head.check()?;
        Ok((head, batch))
    }

    /// The partition's Raft group.
    pub fn group(&self) -> RaftGroupId {
        RaftGroupId(self.group.get())
    }

    /// The required acknowledgement.
    pub fn acks(&self) -> Acks {
        match self.acks {
            0 => Acks::None,
            1 => Acks::Leader,
            _ => Acks::Quorum,
        }
    }

    fn check(&self) -> Result<()> {
        if self.acks > Acks::Quorum as u8 || self.reserved != [0; 7] {
            return Err(malformed("a Produce head must have acks 0, 1 or 2, followed by seven zero bytes"));
        }
        Ok(())
    }
}

/// Appends one batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProduceRequest {
    /// The partition's Raft group.
    pub group: RaftGroupId,
    /// The required acknowledgement.
    pub acks: Acks,
    /// The record batch.
    pub batch: Bytes,
}

impl Body for ProduceRequest {
    fn put(&self, out: &mut BytesMut) {
        out.put_slice(ProduceHead::new(self.group, self.acks).as_bytes());
        out.put_slice(&self.batch);
    }

    fn get(body: &Bytes) -> Result<ProduceRequest> {
        let mut reader = Reader::new(body);
        let head: &ProduceHead = reader.view()?;
        head.check()?;
        Ok(ProduceRequest { group: head.group(), acks: head.acks(), batch: reader.tail() })
    }
}

/// Appends the frame header and head of a Produce request to `out`. The caller sends the batch as a separate
/// slice of `batch_bytes` bytes.
///
/// # Panics
/// When the batch exceeds the hard size limit, which the batch builder enforces.
pub fn encode_produce_header(
    correlation: u32,
    group: RaftGroupId,
    acks: Acks,
    batch_bytes: usize,
    out: &mut BytesMut,
) {
    let body_bytes = PRODUCE_HEAD_BYTES + batch_bytes;
    out.put_slice(FrameHeader::new(FrameKind::Produce.number(), correlation, body_bytes).as_bytes());
    out.put_slice(ProduceHead::new(group, acks).as_bytes());
}

message! {
    /// The batch has been appended with the requested durability.
    struct ProduceReply {
        /// The offset of the first record. For a duplicate, the offset of the original append.
        base_offset: Offset,
        /// The append time, if the topic uses `LogAppendTime`.
        append_time: Option<UnixMillis>,
        /// The log start offset.
        log_start: Offset,
    }

    /// Requests a producer id.
    struct InitProducerRequest {}

    /// A unique producer id.
    struct InitProducerReply {
        /// The producer id to put in every batch.
        producer_id: ProducerId,
        /// The producer epoch to put in every batch.
        producer_epoch: i16,
    }
}
