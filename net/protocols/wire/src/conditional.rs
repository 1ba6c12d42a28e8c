//! The Produce request with an expected offset, which [`ProduceHead`] and [`Acks`] cannot represent.

use crate::fields::truncated;
use crate::{Acks, FrameHeader, FrameKind, PRODUCE_HEAD_BYTES, ProduceHead};
use bytes::{Buf, BufMut, BytesMut};
use flumen_model::{Offset, RaftGroupId, Result};
use zerocopy::IntoBytes;

/// The acks value and the reserved bytes of a conditional head.
const CONDITIONAL: [u8; 8] = 3_u64.to_le_bytes();
const HEAD_BYTES: usize = PRODUCE_HEAD_BYTES + size_of::<u64>();

/// The head of a Produce request of either form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnyProduceHead {
    /// The partition's Raft group.
    pub raft_group: RaftGroupId,
    /// The required acknowledgement.
    pub acks: Acks,
    is_conditional: bool,
}

impl AnyProduceHead {
    /// Parses the start of a Produce body.
    pub fn parse(mut body: &[u8]) -> Result<AnyProduceHead> {
        if body.get(size_of::<u64>()..PRODUCE_HEAD_BYTES) != Some(&CONDITIONAL) {
            let (head, _) = ProduceHead::split(body)?;
            return Ok(AnyProduceHead { raft_group: head.group(), acks: head.acks(), is_conditional: false });
        }
        if body.len() < HEAD_BYTES {
            return Err(truncated());
        }
        Ok(AnyProduceHead {
            raft_group: RaftGroupId(body.get_u64_le()),
            acks: Acks::Quorum,
            is_conditional: true,
        })
    }

    /// The position of the batch in the body.
    pub fn bytes(self) -> usize {
        if self.is_conditional { HEAD_BYTES } else { PRODUCE_HEAD_BYTES }
    }

    /// The expected offset in the body that this head was parsed from.
    pub fn expected_offset(self, body: &[u8]) -> Option<Offset> {
        self.is_conditional.then(|| Offset((&body[PRODUCE_HEAD_BYTES..]).get_u64_le()))
    }
}

/// As [`crate::encode_produce_header`], for a batch that is appended only at the `expected` offset.
pub fn encode_conditional_produce_header(
    correlation: u32,
    raft_group: RaftGroupId,
    expected: Offset,
    batch_bytes: usize,
    out: &mut BytesMut,
) {
    out.put_slice(
        FrameHeader::new(FrameKind::Produce.number(), correlation, HEAD_BYTES + batch_bytes).as_bytes(),
    );
    out.put_u64_le(raft_group.0);
    out.put_slice(&CONDITIONAL);
    out.put_u64_le(expected.0);
}
