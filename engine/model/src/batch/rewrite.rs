//! The header changes and checksums of a batch that the cleaner reads or rewrites.

use super::{ATTRIBUTE_APPEND_TIME, ATTRIBUTE_CODEC, CRC_STARTS, LENGTH_STARTS, header_mut};
use crate::ids::UnixMillis;

/// The bytes that one step checksums.
const CRC_STEP_BYTES: usize = 256 * 1024;

/// The checksum of a batch, computed in steps.
#[derive(Default)]
pub struct SlicedCrc {
    covered_bytes: usize,
    value: u32,
}

impl SlicedCrc {
    /// Returns the estimated nanoseconds that the step took, or `None` when the value is complete.
    pub fn step(&mut self, batch: &[u8]) -> Option<usize> {
        let chunk = batch[CRC_STARTS + self.covered_bytes..].chunks(CRC_STEP_BYTES).next()?;
        self.value = crc32c::crc32c_append(self.value, chunk);
        self.covered_bytes += chunk.len();
        Some(chunk.len() / 8)
    }

    /// The checksum of the bytes so far.
    pub fn value(&self) -> u32 {
        self.value
    }
}

/// Updates a batch's original header for the records that now follow it, except for the checksum.
pub fn describe_remaining(batch: &mut [u8], record_count: u32, newest: UnixMillis) {
    let length = batch.len() - LENGTH_STARTS;
    let header = header_mut(batch);
    header.length.set(length as i32);
    header.record_count.set(record_count as i32);
    if header.attributes.get() & ATTRIBUTE_APPEND_TIME == 0 {
        header.max_timestamp.set(newest.0);
    }
}

/// Removes the codec from the header of a batch whose records have been decompressed.
pub fn mark_uncompressed(batch: &mut [u8]) {
    let header = header_mut(batch);
    header.attributes.set(header.attributes.get() & !ATTRIBUTE_CODEC);
}

/// Stores a batch's checksum.
pub fn set_crc(batch: &mut [u8], crc: u32) {
    header_mut(batch).crc.set(crc);
}
