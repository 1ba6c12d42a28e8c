//! The self-describing payload of a benchmark record: its writer, its number and a checksum. Does no I/O.

/// Bytes before the padding: writer and number.
const HEAD_BYTES: usize = 8;
const CHECKSUM_BYTES: usize = 4;

/// A record's identity: its writer, and its sequence number within that writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RecordId {
    pub(super) writer: u32,
    pub(super) number: u32,
}

impl RecordId {
    /// Encodes the record's value, with `filling_bytes` of padding.
    pub(super) fn value(self, filling_bytes: usize) -> Vec<u8> {
        let mut value = Vec::with_capacity(HEAD_BYTES + filling_bytes + CHECKSUM_BYTES);
        value.extend_from_slice(&self.writer.to_le_bytes());
        value.extend_from_slice(&self.number.to_le_bytes());
        value.resize(HEAD_BYTES + filling_bytes, self.number as u8);
        let checksum = crc32c::crc32c(&value);
        value.extend_from_slice(&checksum.to_le_bytes());
        value
    }

    /// Decodes a record's value. Returns `None` if the benchmark cannot have written it.
    pub(super) fn read(value: &[u8]) -> Option<RecordId> {
        let (content, checksum) = value.split_last_chunk::<CHECKSUM_BYTES>()?;
        let (writer, rest) = content.split_first_chunk::<4>()?;
        let number = rest.first_chunk::<4>()?;
        let mark = RecordId { writer: u32::from_le_bytes(*writer), number: u32::from_le_bytes(*number) };
        (crc32c::crc32c(content) == u32::from_le_bytes(*checksum)).then_some(mark)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_flipped_bit_invalidates_a_record() {
        let mark = RecordId { writer: 3, number: 70_000 };
        let value = mark.value(5);
        assert_eq!(RecordId::read(&value), Some(mark));
        for bit in 0..value.len() * 8 {
            let mut changed = value.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(RecordId::read(&changed), None, "bit {bit}");
        }
        assert_eq!(RecordId::read(&value[..11]), None);
    }
}
