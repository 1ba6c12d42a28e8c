//! Kafka's four codecs, as its clients write them, each bounded on the way back: no length field of a stranger
//! decides how much is allocated. Compiled in with the feature `compression`.

use crate::batch::Compression;
use crate::error::{Code, Error, Result};
use bytes::BytesMut;
use std::io::Read;

#[cfg(feature = "compression")]
mod codecs;
#[cfg(feature = "compression")]
pub(crate) mod stream;

#[cfg(not(feature = "compression"))]
mod codecs {
    use super::{BytesMut, Compression, Read, Result, check_available};

    pub(super) fn compress(_: Compression, _: &[u8], _: &mut BytesMut) {
        unreachable!("a builder refuses codecs that this build does not have");
    }

    pub(super) fn decompress(codec: Compression, _: &[u8], _: &mut Vec<u8>, _: usize) -> Result<()> {
        check_available(codec)
    }

    pub(super) fn reader(codec: Compression, packed: &[u8], _: usize) -> Result<Box<dyn Read + '_>> {
        check_available(codec)?;
        Ok(Box::new(packed))
    }
}

/// `Unsupported` when this build cannot read and write the codec.
pub(crate) fn check_available(codec: Compression) -> Result<()> {
    if codec == Compression::None || cfg!(feature = "compression") {
        return Ok(());
    }
    Err(Error::new(
        Code::Unsupported,
        format!("this program was built without compression and cannot handle {} batches", codec.name()),
    ))
}

/// Writes `plain` compressed behind `out`. The codec must be available and not none.
pub(crate) fn compress(codec: Compression, plain: &[u8], out: &mut BytesMut) {
    codecs::compress(codec, plain, out);
}

/// Writes `packed` uncompressed behind `out`, at most `bytes_max` bytes. The codec must not be none.
pub(crate) fn decompress(
    codec: Compression,
    compressed: &[u8],
    out: &mut Vec<u8>,
    bytes_max: usize,
) -> Result<()> {
    codecs::decompress(codec, compressed, out, bytes_max)
}

/// Reads `packed` uncompressed, as it is asked for. Snappy's blocks come whole, and none may be over `block_bytes_max`.
pub(crate) fn reader(
    codec: Compression,
    compressed: &[u8],
    block_bytes_max: usize,
) -> Result<Box<dyn Read + '_>> {
    codecs::reader(codec, compressed, block_bytes_max)
}

/// The error of data that a codec cannot read.
#[cold]
pub(crate) fn decompression_failed(codec: Compression, why: impl std::fmt::Display) -> Error {
    Error::new(Code::InvalidBatch, format!("the batch's {} data cannot be read: {why}", codec.name()))
}
