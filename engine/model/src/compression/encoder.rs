//! The streaming encoder of the cleaner. Each call compresses at most one small block, and returns its
//! estimated cost in nanoseconds. The framings and levels are those of [`super::compress`].

use super::codecs::{SNAPPY_BLOCK_BYTES, SNAPPY_HEADER, ZSTD_LEVEL, lz4_frame};
use crate::batch::Compression;
use crate::error::{Code, Error, Result};
use bytes::{BufMut, BytesMut};
use flate2::write::GzEncoder;
use lz4_flex::frame::FrameEncoder;
use std::io::{self, Write};
use zstd::zstd_safe::zstd_sys::ZSTD_EndDirective;
use zstd::zstd_safe::{
    CCtx, CParameter, InBuffer, OutBuffer, ResetDirective, compress_bound, get_error_name,
};

const BLOCK_BYTES: usize = SNAPPY_BLOCK_BYTES;
/// Gzip is ten times slower. Its calls need not end a block of the format, so small ones cost no compression
/// ratio.
const GZIP_BLOCK_BYTES: usize = 2 * 1024;
/// The estimated cost of setting up a codec for a payload.
const START_NANOS: usize = 10_000;

/// An encoder of one payload after the other.
#[derive(Default)]
pub struct Encoder {
    codec: Compression,
    is_started: bool,
    /// The bytes that are not compressed yet.
    block: Vec<u8>,
    compressed: Vec<u8>,
    gzip: Option<Box<GzEncoder<Vec<u8>>>>,
    lz4: Option<Box<FrameEncoder<Vec<u8>>>>,
    snappy: Option<Box<snap::raw::Encoder>>,
    zstd: Option<CCtx<'static>>,
}

impl Encoder {
    /// Starts a payload, and discards an unfinished one.
    pub fn begin(&mut self, codec: Compression) {
        self.codec = codec;
        self.is_started = false;
        self.gzip = None;
        self.lz4 = None;
        self.block.clear();
    }

    /// Consumes some of `input`. Fails with `Busy` if the codec cannot allocate its memory.
    #[inline]
    pub fn write(&mut self, input: &mut &[u8], out: &mut BytesMut) -> Result<usize> {
        let block_bytes = if self.codec == Compression::Gzip { GZIP_BLOCK_BYTES } else { BLOCK_BYTES };
        if self.block.len() == block_bytes {
            return self.compress_block(false, out);
        }
        let (consumed, rest) = input.split_at(input.len().min(block_bytes - self.block.len()));
        *input = rest;
        match self.codec {
            Compression::None => out.extend_from_slice(consumed),
            _ => self.block.extend_from_slice(consumed),
        }
        Ok(consumed.len() / 4)
    }

    /// Ends a payload of at least one byte. Fails like [`Encoder::write`].
    pub fn finish(&mut self, out: &mut BytesMut) -> Result<usize> {
        self.compress_block(true, out)
    }

    fn compress_block(&mut self, is_last: bool, out: &mut BytesMut) -> Result<usize> {
        let (result, nanos_per_byte) = match self.codec {
            Compression::None => return Ok(0),
            Compression::Gzip => (self.gzip(is_last, out), 25),
            Compression::Snappy => (self.snappy(out), 2),
            Compression::Lz4 => (self.lz4(is_last, out), 2),
            Compression::Zstd => (self.zstd(is_last, out), 4),
        };
        result.map_err(|error| {
            Error::new(
                Code::Busy,
                format!("failed to compress the batch with {}: {error}", self.codec.name()),
            )
        })?;
        let nanos = self.block.len() * nanos_per_byte + if self.is_started { 0 } else { START_NANOS };
        self.is_started = true;
        self.block.clear();
        Ok(nanos)
    }

    fn gzip(&mut self, is_last: bool, out: &mut BytesMut) -> io::Result<()> {
        let start = || Box::new(GzEncoder::new(Vec::new(), flate2::Compression::default()));
        let encoder = self.gzip.get_or_insert_with(start);
        encoder.write_all(&self.block)?;
        if is_last {
            encoder.try_finish()?;
        }
        move_bytes(encoder.get_mut(), out);
        Ok(())
    }

    fn lz4(&mut self, is_last: bool, out: &mut BytesMut) -> io::Result<()> {
        let start = || Box::new(FrameEncoder::with_frame_info(lz4_frame(), Vec::new()));
        let encoder = self.lz4.get_or_insert_with(start);
        encoder.write_all(&self.block)?;
        if is_last {
            encoder.try_finish()?
        } else {
            encoder.flush()?
        }
        move_bytes(encoder.get_mut(), out);
        Ok(())
    }

    fn snappy(&mut self, out: &mut BytesMut) -> io::Result<()> {
        let encoder = self.snappy.get_or_insert_with(|| Box::new(snap::raw::Encoder::new()));
        if !self.is_started {
            out.put_slice(&SNAPPY_HEADER);
        }
        self.compressed.resize(snap::raw::max_compress_len(self.block.len()), 0);
        let bytes = encoder.compress(&self.block, &mut self.compressed)?;
        out.put_u32(bytes as u32);
        out.put_slice(&self.compressed[..bytes]);
        Ok(())
    }

    fn zstd(&mut self, is_last: bool, out: &mut BytesMut) -> io::Result<()> {
        let failed = |code| io::Error::other(get_error_name(code));
        let context = match &mut self.zstd {
            Some(context) => context,
            none => none.insert(CCtx::try_create().ok_or(io::ErrorKind::OutOfMemory)?),
        };
        if !self.is_started {
            context.reset(ResetDirective::SessionOnly).map_err(failed)?;
            context.set_parameter(CParameter::CompressionLevel(ZSTD_LEVEL)).map_err(failed)?;
        }
        // Without the flush, zstd would collect 128 KiB and compress them in one call.
        let directive = if is_last { ZSTD_EndDirective::ZSTD_e_end } else { ZSTD_EndDirective::ZSTD_e_flush };
        let mut input = InBuffer::around(&self.block);
        loop {
            self.compressed.clear();
            self.compressed.reserve(compress_bound(BLOCK_BYTES));
            let mut output = OutBuffer::around(&mut self.compressed);
            let unflushed = context.compress_stream2(&mut output, &mut input, directive).map_err(failed)?;
            out.put_slice(&self.compressed);
            if unflushed == 0 && input.pos() == self.block.len() {
                return Ok(());
            }
        }
    }
}

fn move_bytes(from: &mut Vec<u8>, to: &mut BytesMut) {
    to.put_slice(from);
    from.clear();
}
