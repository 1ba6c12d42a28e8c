//! The assembly of a data object: blocks of verbatim batches, and then their index.

use crate::tiered::{Block, Document, Extent, ObjectIndex, ObjectName};
use bytes::{Bytes, BytesMut};
use flumen_model::Offset;
use flumen_model::batch::Batches;
use flumen_model::node::transactions::AbortedTransaction;
use std::collections::BTreeMap;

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
            (block.end, block.max_timestamp) =
                (batch.next_offset(), block.max_timestamp.max(batch.max_timestamp()));
            (block.bytes, block.crc) =
                (block.bytes + bytes.len() as u32, crc32c::crc32c_append(block.crc, bytes));
        }
    }

    /// The object's extent and its bytes; `None` without a batch.
    pub(super) fn finish(self, name: ObjectName, position: u64) -> Option<(Extent, Vec<Bytes>)> {
        let (end, end_position) = (self.end(), position + self.bytes() as u64);
        let max_timestamp = self.blocks.iter().map(|block| block.max_timestamp).max()?;
        let index =
            ObjectIndex { blocks: self.blocks, aborted: self.aborted.into_values().collect() }.encode(name);
        let extent = Extent {
            name,
            base: self.base,
            end,
            position,
            end_position,
            max_timestamp,
            index_bytes: index.len() as u32,
        };
        Some((extent, self.parts.into_iter().map(BytesMut::freeze).chain([index]).collect()))
    }
}
