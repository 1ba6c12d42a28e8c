//! The streaming Snappy decoder: the Java library's framing, or one raw block as librdkafka and the Go
//! clients write it.
//!
//! The library decodes a block only as a whole, and a raw block can expand to 21 times the batch. Blocks over
//! [`WHOLE_BLOCK_BYTES_MAX`] are therefore decoded here, in steps.

use super::{Decoder, STEP_BYTES};
use crate::batch::Compression;
use crate::compression::codecs::{SnappyBlocks, unsnappy_block};
use crate::compression::decompression_failed;
use crate::error::{Error, Result};

/// The largest block that is decoded in one step: LZ4's largest.
const WHOLE_BLOCK_BYTES_MAX: usize = 4 * 1024 * 1024;

pub(super) struct Snappy<'a> {
    blocks: SnappyBlocks<'a>,
    large: Option<LargeBlock<'a>>,
    /// The output, after the history that a large block still refers to.
    buffer: Vec<u8>,
    history_bytes: usize,
}

impl<'a> Snappy<'a> {
    pub(super) fn new(payload: &'a [u8]) -> Snappy<'a> {
        Snappy { blocks: SnappyBlocks::new(payload), large: None, buffer: Vec::new(), history_bytes: 0 }
    }
}

impl Decoder for Snappy<'_> {
    fn advance(&mut self) -> Result<bool> {
        if let Some(large) = self.large.as_mut().filter(|large| !large.is_done()) {
            if self.buffer.len() / 2 > large.distance_max {
                self.buffer.drain(..self.buffer.len() - large.distance_max);
            }
            self.history_bytes = self.buffer.len();
            return large.advance(&mut self.buffer).map(|()| true);
        }
        let Some(block) = self.blocks.next()? else { return Ok(false) };
        self.buffer.clear();
        self.history_bytes = 0;
        match snap::raw::decompress_len(block).map_err(corrupt)? {
            ..=WHOLE_BLOCK_BYTES_MAX => unsnappy_block(block, &mut self.buffer, WHOLE_BLOCK_BYTES_MAX)?,
            bytes => self.large = Some(LargeBlock::new(block, bytes)),
        }
        Ok(true)
    }

    fn output(&self) -> &[u8] {
        &self.buffer[self.history_bytes..]
    }
}

/// A block that is read in two passes: the first finds how much history its copies need, the second decodes
/// it.
struct LargeBlock<'a> {
    first_pass: &'a [u8],
    second_pass: &'a [u8],
    /// 64 KiB at most with most encoders; the format has no limit.
    distance_max: usize,
    bytes_left: usize,
}

impl<'a> LargeBlock<'a> {
    fn new(block: &'a [u8], bytes: usize) -> LargeBlock<'a> {
        let length_bytes = block.iter().take_while(|byte| **byte >= 0x80).count() + 1;
        let elements = block.get(length_bytes..).unwrap_or_default();
        LargeBlock { first_pass: elements, second_pass: elements, distance_max: 0, bytes_left: bytes }
    }

    fn is_done(&self) -> bool {
        self.bytes_left == 0 && self.second_pass.is_empty()
    }

    fn advance(&mut self, buffer: &mut Vec<u8>) -> Result<()> {
        if self.first_pass.is_empty() {
            return self.decode(buffer);
        }
        let until = self.first_pass.len().saturating_sub(STEP_BYTES);
        while self.first_pass.len() > until {
            if let Element::Copy { distance, .. } = Element::read(&mut self.first_pass)? {
                self.distance_max = self.distance_max.max(distance);
            }
        }
        Ok(())
    }

    fn decode(&mut self, buffer: &mut Vec<u8>) -> Result<()> {
        let start = buffer.len();
        while buffer.len() - start < STEP_BYTES && !self.second_pass.is_empty() {
            match Element::read(&mut self.second_pass)? {
                Element::Literal(bytes) => buffer.extend_from_slice(bytes),
                Element::Copy { distance, bytes } => {
                    let from = buffer.len().checked_sub(distance).filter(|_| distance > 0);
                    let from = from.ok_or_else(|| corrupt("a copy starts outside the block"))?;
                    let end = buffer.len() + bytes;
                    // A copy may overlap its own output.
                    while buffer.len() < end {
                        buffer.extend_from_within(from..buffer.len().min(from + end - buffer.len()));
                    }
                }
            }
        }
        match self.bytes_left.checked_sub(buffer.len() - start) {
            Some(left) if left == 0 || !self.second_pass.is_empty() => self.bytes_left = left,
            _ => return Err(corrupt("the block's length is wrong")),
        }
        Ok(())
    }
}

enum Element<'a> {
    Literal(&'a [u8]),
    Copy { distance: usize, bytes: usize },
}

impl<'a> Element<'a> {
    fn read(rest: &mut &'a [u8]) -> Result<Element<'a>> {
        let tag = take_number(rest, 1)?;
        let upper = tag >> 2;
        Ok(match tag & 0b11 {
            0 => {
                let last = if upper < 60 { upper } else { take_number(rest, upper - 59)? };
                Element::Literal(rest.split_off(..=last).ok_or_else(truncated)?)
            }
            1 => Element::Copy { distance: (tag >> 5) << 8 | take_number(rest, 1)?, bytes: (upper & 7) + 4 },
            2 => Element::Copy { distance: take_number(rest, 2)?, bytes: upper + 1 },
            _ => Element::Copy { distance: take_number(rest, 4)?, bytes: upper + 1 },
        })
    }
}

/// A little-endian number of one to four bytes.
fn take_number(rest: &mut &[u8], bytes: usize) -> Result<usize> {
    let bytes = rest.split_off(..bytes).ok_or_else(truncated)?;
    Ok(bytes.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)))
}

fn truncated() -> Error {
    corrupt("the block is truncated")
}

fn corrupt(cause: impl std::fmt::Display) -> Error {
    decompression_failed(Compression::Snappy, cause)
}
