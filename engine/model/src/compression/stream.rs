//! Streaming decoders for validation. Each call does a bounded amount of work, also on input that produces no
//! output, and memory is bounded by the codec's window and not by the decompressed size.

mod gzip;
mod lz4;
mod snappy;
mod zstd;

use crate::batch::Compression;
use crate::error::Result;

/// The output of one step, where the codec lets the caller choose it.
const STEP_BYTES: usize = 32 * 1024;

/// A decoder of one batch's payload.
pub trait Decoder {
    /// Decodes some more and replaces [`Decoder::output`], possibly with nothing. Returns false at the end of
    /// the payload.
    fn advance(&mut self) -> Result<bool>;

    /// The bytes that the last successful [`Decoder::advance`] produced.
    fn output(&self) -> &[u8];
}

/// The decoder of a compressed payload. The codec must not be none.
pub fn decoder(codec: Compression, payload: &[u8]) -> Result<Box<dyn Decoder + '_>> {
    Ok(match codec {
        Compression::None => unreachable!("nothing to decompress"),
        Compression::Gzip => Box::new(gzip::Gzip::new(payload)),
        Compression::Snappy => Box::new(snappy::Snappy::new(payload)),
        Compression::Lz4 => Box::new(lz4::Lz4::new(payload)?),
        Compression::Zstd => Box::new(zstd::Zstd::new(payload)?),
    })
}
