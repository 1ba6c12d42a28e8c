//! Kafka's four compression codecs, in the framings that its clients use. Decompression is bounded: an
//! untrusted length field never determines the size of an allocation. The codecs are compiled in with the
//! `compression` feature.

use crate::batch::Compression;
use crate::error::{Code, Error, Result};
use bytes::BytesMut;
use std::io::Read;

#[cfg(feature = "compression")]
mod codecs;
#[cfg(feature = "compression")]
pub(crate) mod encoder;
#[cfg(feature = "compression")]
pub(crate) mod stream;

#[cfg(not(feature = "compression"))]
mod codecs {
    use super::{BytesMut, Compression, Read, Result, check_available};

    pub(super) fn compress(_: Compression, _: &[u8], _: &mut BytesMut) {
        unreachable!("the builder rejects codecs that this build does not have");
    }

    pub(super) fn decompress(codec: Compression, _: &[u8], _: &mut Vec<u8>, _: usize) -> Result<()> {
        check_available(codec)
    }

    pub(super) fn reader(codec: Compression, packed: &[u8], _: usize) -> Result<Box<dyn Read + '_>> {
        check_available(codec)?;
        Ok(Box::new(packed))
    }
}

/// Fails with `Unsupported` if this build does not include the codec.
pub(crate) fn check_available(codec: Compression) -> Result<()> {
    if codec == Compression::None || cfg!(feature = "compression") {
        return Ok(());
    }
    Err(Error::new(
        Code::Unsupported,
        format!("this program was built without compression and cannot handle {} batches", codec.name()),
    ))
}

/// Compresses `plain` and appends it to `out`. The codec must be available, and not `None`.
pub(crate) fn compress(codec: Compression, plain: &[u8], out: &mut BytesMut) {
    codecs::compress(codec, plain, out);
}

/// Decompresses at most `bytes_max` bytes and appends them to `out`. The codec must not be `None`.
pub(crate) fn decompress(
    codec: Compression,
    compressed: &[u8],
    out: &mut Vec<u8>,
    bytes_max: usize,
) -> Result<()> {
    codecs::decompress(codec, compressed, out, bytes_max)
}

/// Returns a reader that decompresses on demand. Snappy blocks are decompressed whole, and each is limited to
/// `block_bytes_max`.
pub(crate) fn reader(
    codec: Compression,
    compressed: &[u8],
    block_bytes_max: usize,
) -> Result<Box<dyn Read + '_>> {
    codecs::reader(codec, compressed, block_bytes_max)
}

/// The error for data that a codec cannot decompress.
#[cold]
pub(crate) fn decompression_failed(codec: Compression, why: impl std::fmt::Display) -> Error {
    Error::new(Code::InvalidBatch, format!("failed to decompress the batch's {} data: {why}", codec.name()))
}
