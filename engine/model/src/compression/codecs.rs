//! The codec implementations. Every decoder stops at the caller's size limit, and every encoder writes a
//! framing that Kafka's own clients read.

use super::decompression_failed;
use crate::batch::Compression;
use crate::error::{Code, Error, Result};
use bytes::{BufMut, BytesMut};
use std::io::{self, Read, Write};
use zerocopy::big_endian::U32;
use zerocopy::{FromBytes, IntoBytes};

/// Kafka's default level.
pub(super) const ZSTD_LEVEL: i32 = 3;
/// 128 MiB: the window that level 22 declares, and the largest that Kafka's broker and Java consumer accept.
/// Only the part that output is written to becomes resident.
pub(super) const ZSTD_WINDOW_LOG_MAX: u32 = 27;
/// 8 MiB, the window of level 19: the limit for readers that stay open while their caller yields, since there
/// may be many.
const ZSTD_READER_WINDOW_LOG_MAX: u32 = 23;
/// The Java library's framing: magic, version and oldest compatible version.
pub(super) const SNAPPY_HEADER: [u8; 16] = *b"\x82SNAPPY\x00\x00\x00\x00\x01\x00\x00\x00\x01";
/// The Java library's block size.
pub(super) const SNAPPY_BLOCK_BYTES: usize = 32 * 1024;

pub(super) fn compress(codec: Compression, plain: &[u8], out: &mut BytesMut) {
    let written = match codec {
        Compression::None => unreachable!("nothing to compress"),
        Compression::Gzip => gzip(plain, out),
        Compression::Snappy => snappy(plain, out),
        Compression::Lz4 => lz4(plain, out),
        Compression::Zstd => zstd::stream::copy_encode(plain, out.writer(), ZSTD_LEVEL),
    };
    written.expect("compressing memory into memory does not fail");
}

fn gzip(plain: &[u8], out: &mut BytesMut) -> io::Result<()> {
    let mut encoder = flate2::write::GzEncoder::new(out.writer(), flate2::Compression::default());
    encoder.write_all(plain)?;
    encoder.finish().map(drop)
}

/// Kafka's Java reader accepts only independent blocks.
pub(super) fn lz4_frame() -> lz4_flex::frame::FrameInfo {
    lz4_flex::frame::FrameInfo::new()
        .block_size(lz4_flex::frame::BlockSize::Max64KB)
        .block_mode(lz4_flex::frame::BlockMode::Independent)
}

fn lz4(plain: &[u8], out: &mut BytesMut) -> io::Result<()> {
    let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(lz4_frame(), out.writer());
    encoder.write_all(plain)?;
    encoder.finish().map(drop).map_err(io::Error::other)
}

fn snappy(plain: &[u8], out: &mut BytesMut) -> io::Result<()> {
    let mut encoder = snap::raw::Encoder::new();
    out.put_slice(&SNAPPY_HEADER);
    for block in plain.chunks(SNAPPY_BLOCK_BYTES) {
        let compressed = encoder.compress_vec(block).map_err(io::Error::other)?;
        out.put_slice(U32::new(compressed.len() as u32).as_bytes());
        out.put_slice(&compressed);
    }
    Ok(())
}

pub(super) fn decompress(
    codec: Compression,
    compressed: &[u8],
    out: &mut Vec<u8>,
    bytes_max: usize,
) -> Result<()> {
    match codec {
        Compression::None => unreachable!("nothing to decompress"),
        Compression::Snappy => unsnappy(compressed, out, bytes_max),
        Compression::Zstd => drain(codec, zstd_reader(compressed, ZSTD_WINDOW_LOG_MAX)?, out, bytes_max),
        _ => drain(codec, reader(codec, compressed, bytes_max)?, out, bytes_max),
    }
}

pub(super) fn reader(
    codec: Compression,
    compressed: &[u8],
    block_bytes_max: usize,
) -> Result<Box<dyn Read + '_>> {
    Ok(match codec {
        Compression::None => Box::new(compressed),
        Compression::Gzip => Box::new(flate2::read::MultiGzDecoder::new(compressed)),
        Compression::Snappy => Box::new(Unsnappy::new(compressed, block_bytes_max)),
        Compression::Lz4 => Box::new(lz4_flex::frame::FrameDecoder::new(compressed)),
        Compression::Zstd => Box::new(zstd_reader(compressed, ZSTD_READER_WINDOW_LOG_MAX)?),
    })
}

fn zstd_reader(compressed: &[u8], window_log_max: u32) -> Result<impl Read + '_> {
    let failed = |error| decompression_failed(Compression::Zstd, error);
    let mut decoder = zstd::stream::read::Decoder::with_buffer(compressed).map_err(failed)?;
    decoder.window_log_max(window_log_max).map_err(failed)?;
    Ok(decoder)
}

/// Reads to the end, or until the output exceeds the limit by one byte.
fn drain(codec: Compression, reader: impl Read, out: &mut Vec<u8>, bytes_max: usize) -> Result<()> {
    let before = out.len();
    reader.take(bytes_max as u64 + 1).read_to_end(out).map_err(|e| decompression_failed(codec, e))?;
    check_size(out.len() - before, bytes_max)
}

fn unsnappy(compressed: &[u8], out: &mut Vec<u8>, bytes_max: usize) -> Result<()> {
    let start = out.len();
    let mut blocks = SnappyBlocks::new(compressed);
    while let Some(block) = blocks.next()? {
        unsnappy_block(block, out, bytes_max - (out.len() - start))?;
    }
    Ok(())
}

/// An iterator over the blocks of the Java framing, or over the single raw block that some other clients
/// write.
pub(super) struct SnappyBlocks<'a> {
    rest: &'a [u8],
    is_framed: bool,
}

impl<'a> SnappyBlocks<'a> {
    pub(super) fn new(compressed: &'a [u8]) -> SnappyBlocks<'a> {
        let framed = strip_snappy_header(compressed);
        SnappyBlocks { rest: framed.unwrap_or(compressed), is_framed: framed.is_some() }
    }

    pub(super) fn next(&mut self) -> Result<Option<&'a [u8]>> {
        if !self.is_framed {
            self.is_framed = true;
            return Ok(Some(std::mem::take(&mut self.rest)));
        }
        // The Java library reads concatenated streams.
        self.rest = strip_snappy_header(self.rest).unwrap_or(self.rest);
        if self.rest.is_empty() {
            return Ok(None);
        }
        let cut = || decompression_failed(Compression::Snappy, "a block is truncated");
        let (len, rest) = U32::read_from_prefix(self.rest).map_err(|_| cut())?;
        let (block, rest) = rest.split_at_checked(len.get() as usize).ok_or_else(cut)?;
        self.rest = rest;
        Ok(Some(block))
    }
}

/// Strips the header of the Java framing, ignoring its version fields.
fn strip_snappy_header(compressed: &[u8]) -> Option<&[u8]> {
    compressed.strip_prefix(&SNAPPY_HEADER[..8])?.get(8..)
}

/// A reader that decompresses one block at a time.
struct Unsnappy<'a> {
    blocks: SnappyBlocks<'a>,
    block_bytes_max: usize,
    block: Vec<u8>,
    /// The bytes of the block that were already consumed.
    read: usize,
}

impl<'a> Unsnappy<'a> {
    fn new(compressed: &'a [u8], block_bytes_max: usize) -> Unsnappy<'a> {
        Unsnappy { blocks: SnappyBlocks::new(compressed), block_bytes_max, block: Vec::new(), read: 0 }
    }
}

impl Read for Unsnappy<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.read == self.block.len() {
            let Some(block) = self.blocks.next().map_err(io::Error::other)? else { return Ok(0) };
            self.block.clear();
            self.read = 0;
            unsnappy_block(block, &mut self.block, self.block_bytes_max).map_err(io::Error::other)?;
        }
        let bytes = (&self.block[self.read..]).read(out)?;
        self.read += bytes;
        Ok(bytes)
    }
}

pub(super) fn unsnappy_block(block: &[u8], out: &mut Vec<u8>, bytes_max: usize) -> Result<()> {
    // The declared size is untrusted. It is checked against the limit, and against the most that Snappy can
    // expand this many bytes to (a three-byte copy produces at most 64 bytes).
    let len = snap::raw::decompress_len(block).map_err(|e| decompression_failed(Compression::Snappy, e))?;
    check_size(len, bytes_max)?;
    if len > block.len().saturating_mul(64) {
        return Err(decompression_failed(
            Compression::Snappy,
            "a block declares more bytes than it can expand to",
        ));
    }
    let start = out.len();
    out.resize(start + len, 0);
    snap::raw::Decoder::new()
        .decompress(block, &mut out[start..])
        .map(drop)
        .map_err(|e| decompression_failed(Compression::Snappy, e))
}

fn check_size(bytes: usize, bytes_max: usize) -> Result<()> {
    if bytes <= bytes_max {
        return Ok(());
    }
    Err(Error::new(
        Code::BatchTooLarge,
        format!("the batch's records are over {bytes_max} bytes once decompressed; send smaller batches"),
    ))
}
