//! The assembly of a data object: blocks of verbatim batches, and then their index.

use crate::tiered::{Block, Document, Extent, ObjectIndex, ObjectName};
use bytes::{Bytes, BytesMut};
use flumen_model::batch::{self, Batches};
use flumen_model::node::transactions::{AbortedTransaction, Decision, ProducerEpoch, marker};
use flumen_model::{Offset, ProducerId, UnixMillis};
use std::collections::BTreeMap;
use std::ops::Range;

/// A client's usual limit for one partition in a fetch.
const BLOCK_BYTES_MAX: usize = 1 << 20;

pub(super) struct ObjectBuilder {
    base: Offset,
    block_bytes: usize,
    blocks: Vec<Block>,
    /// The batches are copied, because the buffers of disk reads come from an arena that never shrinks.
    parts: Vec<BytesMut>,
    aborted: BTreeMap<(Offset, Offset), AbortedTransaction>,
}

impl ObjectBuilder {
    pub(super) fn new(base: Offset, object_bytes: usize) -> ObjectBuilder {
        ObjectBuilder {
            base,
            block_bytes: BLOCK_BYTES_MAX.min(object_bytes / 4),
            blocks: Vec::new(),
            parts: Vec::new(),
            aborted: BTreeMap::new(),
        }
    }

    /// An object for offsets whose records are lost. It has the abort markers that were among them, by the
    /// index of the object before: a backup and a mirror know aborts only from markers.
    pub(super) fn for_lost(
        offsets: Range<Offset>,
        aborted: &[AbortedTransaction],
        epoch: u32,
        time: UnixMillis,
    ) -> ObjectBuilder {
        let mut builder = ObjectBuilder::new(offsets.start, BLOCK_BYTES_MAX);
        let open = aborted.iter().filter(|one| one.marker_offset >= offsets.start);
        builder.add_aborted(open.clone().copied().collect());
        let last = Offset(offsets.end.0 - 1);
        let placeholder =
            (last, marker(ProducerEpoch { id: ProducerId(-1), epoch: -1 }, Decision::Commit, last, time));
        let mut batches = BTreeMap::from([placeholder]);
        batches.extend(open.map(|one| {
            (
                one.marker_offset,
                marker(ProducerEpoch { id: one.producer, epoch: 0 }, Decision::Abort, one.first_offset, time),
            )
        }));
        for (offset, bytes) in batches.range_mut(offsets) {
            batch::assign(bytes, *offset, epoch);
            builder.add(bytes);
        }
        builder
    }

    pub(super) fn end(&self) -> Offset {
        self.blocks.last().map_or(self.base, |block| block.end)
    }

    pub(super) fn bytes(&self) -> usize {
        self.blocks.last().map_or(0, |block| block.range().end as usize)
    }

    pub(super) fn add_aborted(&mut self, aborted: Vec<AbortedTransaction>) {
        self.aborted.extend(aborted.into_iter().map(|one| ((one.first_offset, one.marker_offset), one)));
    }

    pub(super) fn add(&mut self, run: &[u8]) {
        for batch in Batches::new(run) {
            let bytes = batch.bytes();
            if self.parts.last().is_none_or(|part| part.len() + bytes.len() > self.block_bytes) {
                self.blocks.push(Block {
                    position: self.bytes() as u32,
                    max_timestamp: batch.max_timestamp(),
                    ..Block::default()
                });
                self.parts.push(BytesMut::with_capacity(self.block_bytes.max(bytes.len())));
            }
            let last = self.blocks.len() - 1;
            self.parts[last].extend_from_slice(bytes);
            let block = &mut self.blocks[last];
            block.end = batch.next_offset();
            block.max_timestamp = block.max_timestamp.max(batch.max_timestamp());
            block.bytes += bytes.len() as u32;
            block.crc = crc32c::crc32c_append(block.crc, bytes);
        }
    }

    /// The object's extent and its bytes; `None` without a batch.
    pub(super) fn finish(self, name: ObjectName) -> Option<(Extent, Vec<Bytes>)> {
        debug_assert!(
            self.blocks.iter().map(|block| block.bytes as usize).eq(self.parts.iter().map(BytesMut::len)),
            "the index describes the bytes that are uploaded"
        );
        debug_assert!(
            self.blocks.is_sorted_by(|one, next| one.range().end == next.range().start),
            "the blocks of an object are consecutive"
        );
        let end = self.end();
        let end_position = self.bytes() as u64;
        let max_timestamp = self.blocks.iter().map(|block| block.max_timestamp).max()?;
        let index =
            ObjectIndex { blocks: self.blocks, aborted: self.aborted.into_values().collect() }.encode(name);
        let extent = Extent {
            name,
            base: self.base,
            end,
            position: 0,
            end_position,
            max_timestamp,
            index_bytes: index.len() as u32,
        };
        Some((extent, self.parts.into_iter().map(BytesMut::freeze).chain([index]).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_for_lost_offsets_has_their_abort_markers_and_reaches_their_end() {
        let aborted = [8, 12, 30].map(|at| AbortedTransaction {
            producer: ProducerId(at as i64),
            first_offset: Offset(at / 4),
            marker_offset: Offset(at),
        });
        let builder = ObjectBuilder::for_lost(Offset(10)..Offset(20), &aborted, 3, UnixMillis(5));
        let (object, parts) = builder.finish(ObjectName::default()).unwrap();
        let markers =
            Vec::from_iter(Batches::new(&parts[0]).filter_map(|batch| AbortedTransaction::of(batch.bytes())));
        assert_eq!((object.end, &markers[..]), (Offset(20), &aborted[1..2]));
        assert_eq!(ObjectIndex::decode(&parts[1], object.name).unwrap().aborted, aborted[1..]);
    }
}
