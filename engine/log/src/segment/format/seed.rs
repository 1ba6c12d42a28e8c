//! The seeds of a segment's checksums. They make a chunk or index entry from another data directory,
//! partition, segment or position fail its check like corrupt data. Seeds are deterministic and not secret.

use crate::segment::files::SegmentId;
use crc32c::crc32c_append;

/// The seed that takes the place of the partition's seed for the segments of a generation.
pub(crate) fn generation_seed(partition_seed: u32, generation: u64) -> u32 {
    match generation {
        0 => partition_seed,
        _ => crc32c_append(partition_seed, &generation.to_le_bytes()),
    }
}

/// The seed of one segment, derived from the partition's seed and the segment's base offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentSeed(u32);

impl SegmentSeed {
    /// The seed of the segment that begins at `base_offset`.
    pub(crate) fn new(partition_seed: u32, base_offset: u64) -> SegmentSeed {
        SegmentSeed(crc32c_append(partition_seed, &base_offset.to_le_bytes()))
    }

    /// The seed of a segment of any generation.
    pub(crate) fn of(partition_seed: u32, segment: SegmentId) -> SegmentSeed {
        SegmentSeed::new(generation_seed(partition_seed, segment.generation), segment.base_offset)
    }

    /// The initial value of a chunk's checksum.
    pub(crate) fn chunk(self, chunk: u32) -> u32 {
        crc32c_append(self.0, &chunk.to_le_bytes())
    }

    /// The checksum of an index entry, header or footer.
    pub(crate) fn of_meta(self, bytes: &[u8]) -> u32 {
        crc32c_append(!self.0, bytes)
    }

    /// The value that an index header stores to distinguish a foreign index from a corrupt one.
    pub(crate) fn fingerprint(self) -> u32 {
        crc32c_append(self.0, b"flumen segment")
    }
}
