//! The streaming LZ4 decoder: exactly one frame, since Java and librdkafka consumers read no second one.
//!
//! The library decodes the blocks. Its frame reader is not used: it accepts a truncated frame, and it clears
//! a buffer of the declared block size for each frame, which is 4 MiB for every batch of the Go clients.
//!
//! ```text
//! magic u32 · flags u8 · block size u8 · [content size u64] · header checksum u8
//! blocks: length u32 (top bit: stored uncompressed) · bytes · [checksum u32]
//! end mark 0u32 · [content checksum u32]
//! ```

use super::Decoder;
use crate::batch::Compression;
use crate::compression::decompression_failed;
use crate::error::{Error, Result};
use lz4_flex::block::{DecompressError, decompress_into, decompress_into_with_dict};
use std::hash::Hasher;
use twox_hash::XxHash32;

const MAGIC: u32 = 0x184d_2204;
/// The flags that must be version 1, without the reserved bit and without a dictionary.
const FIXED_FLAGS: u8 = 0b1100_0011;
const VERSION_1: u8 = 0b0100_0000;
const INDEPENDENT_BLOCKS: u8 = 1 << 5;
const BLOCK_CHECKSUMS: u8 = 1 << 4;
const CONTENT_SIZE: u8 = 1 << 3;
const CONTENT_CHECKSUM: u8 = 1 << 2;
const STORED_BLOCK: u32 = 1 << 31;
/// How far a linked block may refer back.
const WINDOW_BYTES: usize = 64 * 1024;
/// The output buffer starts at this multiple of a block's bytes, and grows by it.
const GROWTH: usize = 8;

pub(super) struct Lz4<'a> {
    rest: &'a [u8],
    flags: u8,
    block_bytes_max: usize,
    declared_bytes: Option<u64>,
    decoded_bytes: u64,
    content_hash: XxHash32,
    /// The end of the earlier output, for linked blocks.
    window: Vec<u8>,
    output: Vec<u8>,
    filled: usize,
}

impl<'a> Lz4<'a> {
    pub(super) fn new(mut rest: &'a [u8]) -> Result<Lz4<'a>> {
        if take_u32(&mut rest)? != MAGIC {
            return Err(corrupt("it is not an LZ4 frame"));
        }
        let descriptor = rest;
        let [flags, block_size] = take(&mut rest)?;
        if flags & FIXED_FLAGS != VERSION_1 || !matches!(block_size, 0x40 | 0x50 | 0x60 | 0x70) {
            return Err(corrupt("the frame has unsupported flags or an unknown block size"));
        }
        let declared_bytes = (flags & CONTENT_SIZE != 0).then(|| take(&mut rest)).transpose()?;
        let checksum = XxHash32::oneshot(0, &descriptor[..descriptor.len() - rest.len()]);
        if take(&mut rest)? != [(checksum >> 8) as u8] {
            return Err(corrupt("the header checksum is wrong"));
        }
        Ok(Lz4 {
            rest,
            flags,
            block_bytes_max: 1 << (8 + 2 * (block_size >> 4)),
            declared_bytes: declared_bytes.map(u64::from_le_bytes),
            decoded_bytes: 0,
            content_hash: XxHash32::with_seed(0),
            window: Vec::new(),
            output: Vec::new(),
            filled: 0,
        })
    }

    fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    fn decompress(&mut self, block: &[u8]) -> Result<usize> {
        let mut bytes = block.len();
        loop {
            bytes = (bytes * GROWTH).max(self.output.len()).min(self.block_bytes_max);
            self.output.resize(bytes, 0);
            let result = match self.window.is_empty() {
                true => decompress_into(block, &mut self.output),
                false => decompress_into_with_dict(block, &mut self.output, &self.window),
            };
            match result {
                Err(DecompressError::OutputTooSmall { .. }) if bytes < self.block_bytes_max => {}
                result => return result.map_err(corrupt),
            }
        }
    }

    fn finish(&mut self) -> Result<()> {
        if self.has(CONTENT_CHECKSUM) && take_u32(&mut self.rest)? != self.content_hash.finish_32() {
            return Err(corrupt("the content checksum is wrong"));
        }
        if self.declared_bytes.is_some_and(|declared| declared != self.decoded_bytes) {
            return Err(corrupt("the content size is wrong"));
        }
        if !self.rest.is_empty() {
            return Err(corrupt("bytes follow the frame"));
        }
        Ok(())
    }
}

impl Decoder for Lz4<'_> {
    fn advance(&mut self) -> Result<bool> {
        let header = take_u32(&mut self.rest)?;
        if header == 0 {
            return self.finish().map(|()| false);
        }
        let bytes = (header & !STORED_BLOCK) as usize;
        if bytes > self.block_bytes_max {
            return Err(corrupt("a block is larger than the frame allows"));
        }
        let block = self.rest.split_off(..bytes).ok_or_else(truncated)?;
        if self.has(BLOCK_CHECKSUMS) && take_u32(&mut self.rest)? != XxHash32::oneshot(0, block) {
            return Err(corrupt("a block checksum is wrong"));
        }
        self.filled = if header & STORED_BLOCK == 0 {
            self.decompress(block)?
        } else {
            self.output.resize(self.output.len().max(bytes), 0);
            self.output[..bytes].copy_from_slice(block);
            bytes
        };
        // Some encoders end with an empty block. Java's reader and ours take it for the end of the data.
        if self.filled == 0 && !self.rest.starts_with(&[0; 4]) {
            return Err(corrupt("an empty block is not the last one"));
        }
        let output = &self.output[..self.filled];
        self.decoded_bytes += output.len() as u64;
        if self.has(CONTENT_CHECKSUM) {
            self.content_hash.write(output);
        }
        if !self.has(INDEPENDENT_BLOCKS) {
            self.window.extend_from_slice(&output[output.len().saturating_sub(WINDOW_BYTES)..]);
            if self.window.len() > 2 * WINDOW_BYTES {
                self.window.drain(..self.window.len() - WINDOW_BYTES);
            }
        }
        Ok(true)
    }

    fn output(&self) -> &[u8] {
        &self.output[..self.filled]
    }
}

fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N]> {
    let (bytes, tail) = rest.split_first_chunk().ok_or_else(truncated)?;
    *rest = tail;
    Ok(*bytes)
}

fn take_u32(rest: &mut &[u8]) -> Result<u32> {
    take(rest).map(u32::from_le_bytes)
}

fn truncated() -> Error {
    corrupt("the frame is truncated")
}

fn corrupt(cause: impl std::fmt::Display) -> Error {
    decompression_failed(Compression::Lz4, cause)
}
