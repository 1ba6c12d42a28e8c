//! What a record of this bench says of itself: who wrote it, its number, and a checksum over all of it. Pure.

/// Bytes in front of the filling: writer and number.
const HEAD_BYTES: usize = 8;
const CHECKSUM_BYTES: usize = 4;

/// A record's name: its writer, and its number among those of this writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RecordId {
    pub(super) writer: u32,
    pub(super) number: u32,
}

impl RecordId {
    /// The value of the record, with so many bytes of filling.
    pub(super) fn value(self, filling_bytes: usize) -> Vec<u8> {
        let mut value = Vec::with_capacity(HEAD_BYTES + filling_bytes + CHECKSUM_BYTES);
        value.extend_from_slice(&self.writer.to_le_bytes());
        value.extend_from_slice(&self.number.to_le_bytes());
        value.resize(HEAD_BYTES + filling_bytes, self.number as u8);
        let checksum = crc32c::crc32c(&value);
        value.extend_from_slice(&checksum.to_le_bytes());
        value
    }

    /// The name of a record that was read; none when nobody here can have written it so.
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
    fn a_record_is_known_by_its_value_and_any_changed_bit_makes_it_a_strangers() {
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
