//! An estimate of a message's memory, before the library decodes it. Four bytes of input can take 700 there, and
//! it has no limit of its own.

use crate::limits::{Budget, deeper};
use crate::{Result, reason};
use prost_reflect::prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{Kind, MessageDescriptor};

/// A record up to this size takes less than 3 MiB, so it needs no estimate.
pub(super) const UNCHECKED_BYTES_MAX: usize = 4096;
/// A value in a list that has just doubled its capacity.
const VALUE_BYTES: usize = 128;
/// The first node of a message's tree of fields.
const MESSAGE_BYTES: usize = 1024;

pub(super) fn charge(
    message: &MessageDescriptor,
    mut bytes: &[u8],
    depth: usize,
    budget: &mut Budget,
) -> Result<()> {
    let depth = deeper(depth)?;
    budget.charge(if bytes.is_empty() { 0 } else { MESSAGE_BYTES })?;
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(&mut bytes).map_err(reason)?;
        let before = bytes;
        skip_field(wire_type, number, &mut bytes, DecodeContext::default()).map_err(reason)?;
        let mut field = &before[..before.len() - bytes.len()];
        budget.charge(VALUE_BYTES)?;
        match wire_type {
            // Groups are rare, so the worst case will do.
            WireType::StartGroup => budget.charge(field.len().saturating_mul(MESSAGE_BYTES / 2))?,
            WireType::LengthDelimited => {
                decode_varint(&mut field).map_err(reason)?;
                let kind = message.get_field(number).map(|field| field.kind());
                match kind.or_else(|| Some(message.get_extension(number)?.kind())) {
                    Some(Kind::Message(nested)) => charge(&nested, field, depth, budget)?,
                    None | Some(Kind::String | Kind::Bytes) => budget.charge(field.len())?,
                    Some(packed) => {
                        budget.charge(packed_count(&packed, field).saturating_mul(VALUE_BYTES))?
                    }
                }
            }
            _ => {}
        }
    }
    Ok(())
}

fn packed_count(kind: &Kind, bytes: &[u8]) -> usize {
    match kind.wire_type() {
        WireType::ThirtyTwoBit => bytes.len() / 4,
        WireType::SixtyFourBit => bytes.len() / 8,
        // The last byte of a varint has no continuation bit.
        _ => bytes.iter().filter(|byte| **byte < 0x80).count(),
    }
}
