//! The journal's reference to a batch that bypassed it, and was written to its segment file before being
//! committed. The reference covers only the blocks that the batch occupies exclusively. Its head and tail
//! share blocks with other batches, and are stored in the frame.

use crate::codec::Reader;
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::batch::{BATCH_HEADER_BYTES, BatchView};
use flumen_model::copy;
use flumen_model::node::limits::{BATCH_BYTES_HARD_MAX, BLOCK_BYTES};
use std::ops::Range;

const BLOCK: u64 = BLOCK_BYTES as u64;
/// The size of the segment, position and length fields, which precede the head and tail.
const LOCATION_BYTES: usize = 16;

/// The location of a batch in a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchLocation {
    /// The segment's base offset, which is also its file name.
    pub(crate) segment: u64,
    /// The position of the batch's first byte.
    pub(crate) position: u64,
    /// The size of the batch.
    pub(crate) bytes: u64,
}

impl BatchLocation {
    pub(crate) fn end(&self) -> u64 {
        self.position + self.bytes
    }

    /// The blocks that a frame references; empty for a small batch. They never include the batch header,
    /// whose checksum verifies them.
    pub(crate) fn referenced(&self) -> Range<u64> {
        let start = (self.position + BATCH_HEADER_BYTES as u64).next_multiple_of(BLOCK);
        start..(self.end() - self.end() % BLOCK).max(start)
    }

    pub(crate) fn referenced_bytes(&self) -> u64 {
        self.referenced().end - self.referenced().start
    }

    fn head_bytes(&self) -> usize {
        (self.referenced().start - self.position) as usize
    }
}

/// The payload of a `Reference` frame.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Reference {
    pub(crate) location: BatchLocation,
    /// The head before the referenced blocks, followed by the tail after them.
    ends: Bytes,
}

impl Reference {
    /// Encodes the payload for a batch that has at least one referenced block.
    pub(crate) fn encode(location: BatchLocation, batch: &[u8]) -> Bytes {
        let (head, rest) = batch.split_at(location.head_bytes());
        let tail = &rest[location.referenced_bytes() as usize..];
        let mut out = BytesMut::with_capacity(LOCATION_BYTES + head.len() + tail.len());
        out.put_u64_le(location.segment);
        out.put_u32_le(u32::try_from(location.position).expect("positions in a segment fit in 32 bits"));
        out.put_u32_le(u32::try_from(location.bytes).expect("a batch is smaller than 4 GiB"));
        out.put_slice(head);
        out.put_slice(tail);
        out.freeze()
    }

    /// Decodes a payload; `None` if its sizes are inconsistent.
    pub(crate) fn decode(payload: &Bytes) -> Option<Reference> {
        let mut reader = Reader::new(payload.clone(), "a reference");
        let segment = reader.u64().ok()?;
        let position = reader.u32().ok()?;
        let bytes = reader.u32().ok()?;
        let location = BatchLocation { segment, position: position.into(), bytes: bytes.into() };
        let ends = payload.slice(LOCATION_BYTES..);
        let adds_up = location.referenced_bytes() > 0
            && location.referenced_bytes() + ends.len() as u64 == location.bytes;
        (adds_up && bytes as usize <= BATCH_BYTES_HARD_MAX).then_some(Reference { location, ends })
    }

    /// Reassembles the batch with the blocks read from the segment; `None` if it fails its checksum.
    pub(crate) fn batch(&self, blocks: &[u8]) -> Option<Bytes> {
        let (head, tail) = self.ends.split_at(self.location.head_bytes());
        let mut whole = BytesMut::with_capacity(self.location.bytes as usize);
        [head, blocks, tail].into_iter().for_each(|part| copy::append(&mut whole, part));
        let batch = BatchView::parse(&whole).ok()?;
        let is_intact = batch.total_bytes() == whole.len() && batch.check_crc().is_ok();
        is_intact.then(|| whole.freeze())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_model::UnixMillis;
    use flumen_model::batch::{BatchBuilder, Compression};
    use proptest::prelude::*;

    fn batch(value_bytes: usize) -> Bytes {
        let value: Vec<u8> = (0..value_bytes).map(|at| (at * 7 / 3) as u8).collect();
        let mut builder = BatchBuilder::new(1 << 16, Compression::None).expect("no codec is needed");
        builder.append(UnixMillis(1), None, Some(&value), &[]).expect("fits");
        Bytes::copy_from_slice(&builder.finish())
    }

    #[test]
    fn a_reference_has_exactly_these_bytes() {
        let batch: Vec<u8> = [vec![0xaa; 96], vec![0xbb; BLOCK_BYTES], vec![0xcc; 3]].concat();
        let location =
            BatchLocation { segment: 0x0102_0304_0506_0708, position: 4000, bytes: batch.len() as u64 };
        let numbers = [8, 7, 6, 5, 4, 3, 2, 1, 0xa0, 0x0f, 0, 0, 0x63, 0x10, 0, 0];
        assert_eq!(Reference::encode(location, &batch), [&numbers[..], &[0xaa; 96], &[0xcc; 3]].concat());
    }

    #[test]
    fn a_block_that_holds_part_of_the_header_is_stored_in_the_frame() {
        let referenced = |position| BatchLocation { segment: 0, position, bytes: 3 * BLOCK }.referenced();
        assert_eq!(referenced(0), BLOCK..3 * BLOCK);
        assert_eq!(referenced(BLOCK - 61), BLOCK..3 * BLOCK);
        assert_eq!(referenced(BLOCK - 60), 2 * BLOCK..3 * BLOCK);
    }

    proptest! {
        #[test]
        fn a_batch_is_reassembled_only_from_its_own_intact_blocks(
            position in 0..3 * BLOCK, value_bytes in 8_300..30_000usize, hit in any::<prop::sample::Index>(),
        ) {
            let batch = batch(value_bytes);
            let location = BatchLocation { segment: 7, position, bytes: batch.len() as u64 };
            let payload = Reference::encode(location, &batch);
            let reference = Reference::decode(&payload).expect("the sizes are consistent");
            let mut blocks = batch[location.head_bytes()..][..location.referenced_bytes() as usize].to_vec();
            prop_assert_eq!(reference.batch(&blocks), Some(batch));
            prop_assert_eq!(reference.batch(&blocks[BLOCK_BYTES..]), None, "the file is truncated");
            *hit.get_mut(&mut blocks) ^= 1;
            prop_assert_eq!(reference.batch(&blocks), None);
            prop_assert_eq!(Reference::decode(&payload.slice(..hit.index(payload.len()))), None);
        }

        #[test]
        fn arbitrary_sizes_never_panic_or_yield_a_batch(position in any::<u32>(), bytes in 0..20_000u32, ends in 0..9_000usize) {
            let payload = [&[0; 8][..], &position.to_le_bytes(), &bytes.to_le_bytes(), &vec![0; ends]].concat();
            let reference = Reference::decode(&payload.into());
            prop_assert_eq!(reference.and_then(|reference| reference.batch(&[])), None);
        }
    }
}
