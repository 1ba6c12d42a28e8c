//! The incremental codecs with which a node rewrites a batch in time slices.

pub use crate::batch::rewrite::{SlicedCrc, describe_remaining, mark_uncompressed, set_crc};
pub use crate::compression::encoder::Encoder;
pub use crate::compression::stream::{Decoder, decoder};
pub use crate::varint::{Reader, put as put_varint};
