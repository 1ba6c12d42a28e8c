//! Record payloads. A value holds the record's id and bytes that are unique to that record and position, so
//! misplaced, mixed or invented data is always detected. A value can be regenerated from its id and length.

use flumen_model::batch::{Batches, Stop};
use flumen_model::records;
use std::fmt;

/// A record's id, assigned in send order across all clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordId(pub u64);

impl fmt::Display for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "record {}", self.0)
    }
}

/// The shortest value: id and length.
pub const VALUE_BYTES_MIN: usize = 16;
/// The maximum decompressed size of a batch.
const OPEN_BYTES_MAX: usize = 64 << 20;

fn word(id: u64, place: u64) -> u64 {
    (id ^ place.wrapping_mul(0x9e37_79b9_7f4a_7c15)).wrapping_mul(0xbf58_476d_1ce4_e5b9).rotate_left(23)
}

/// A record's value: id and length, little-endian, then words derived from the id and their position.
pub fn value(id: RecordId, len: usize) -> Vec<u8> {
    let len = len.max(VALUE_BYTES_MIN);
    let mut out = Vec::with_capacity(len + 8);
    out.extend(id.0.to_le_bytes());
    out.extend((len as u64).to_le_bytes());
    let mut place = 0;
    while out.len() < len {
        out.extend(word(id.0, place).to_le_bytes());
        place += 1;
    }
    out.truncate(len);
    out
}

/// The id in a value, if every byte matches that id.
pub fn id_of(value: &[u8]) -> Option<RecordId> {
    let id = u64::from_le_bytes(value.get(..8)?.try_into().ok()?);
    let len = u64::from_le_bytes(value.get(8..16)?.try_into().ok()?);
    let rest = value.get(VALUE_BYTES_MIN..)?;
    let (words, tail) = rest.as_chunks::<8>();
    let fits = |(place, part): (usize, &[u8; 8])| word(id, place as u64) == u64::from_le_bytes(*part);
    let is_whole = len == value.len() as u64
        && words.iter().enumerate().all(fits)
        && word(id, words.len() as u64).to_le_bytes()[..tail.len()] == *tail;
    is_whole.then_some(RecordId(id))
}

/// A record as it was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeenRecord {
    /// The offset.
    pub offset: u64,
    /// The id; `None` if the value matches no record.
    pub id: Option<RecordId>,
    /// The timestamp.
    pub timestamp: i64,
}

/// The contents of one fetch response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FetchedBatches {
    /// The base offset and next offset of each batch, in response order.
    pub batches: Vec<(u64, u64)>,
    /// All records.
    pub records: Vec<SeenRecord>,
    /// The decoding or checksum error, if any.
    pub broken: Option<String>,
}

/// Decodes batches as a consumer would, and verifies their checksums.
pub fn open(run: &[u8]) -> FetchedBatches {
    let mut reading = FetchedBatches::default();
    let mut batches = Batches::new(run);
    for batch in batches.by_ref() {
        if let Err(error) = batch.check_crc() {
            reading.broken = Some(error.to_string());
            return reading;
        }
        reading.batches.push((batch.base_offset().0, batch.next_offset().0));
        let mut scratch = Vec::new();
        let opened = match records::open(&batch, &mut scratch, OPEN_BYTES_MAX) {
            Ok(opened) => opened,
            Err(error) => {
                reading.broken = Some(error.to_string());
                return reading;
            }
        };
        for record in opened {
            match record {
                Ok(record) => reading.records.push(SeenRecord {
                    offset: record.offset.0,
                    id: record.value.and_then(id_of),
                    timestamp: record.timestamp.0,
                }),
                Err(error) => reading.broken = Some(error.to_string()),
            }
        }
    }
    match batches.stop() {
        Some(Stop::Malformed(error)) => reading.broken = Some(error.to_string()),
        Some(Stop::Partial) => reading.broken = Some("the last batch is cut off".to_string()),
        Some(Stop::End) | None => {}
    }
    reading
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_identifies_its_record_unless_a_byte_changes() {
        for len in [16, 17, 23, 24, 1000] {
            let mut bytes = value(RecordId(77), len);
            assert_eq!((id_of(&bytes), bytes.len()), (Some(RecordId(77)), len));
            let last = bytes.len() - 1;
            bytes[last] ^= 1;
            assert_ne!(id_of(&bytes), Some(RecordId(77)), "{len}");
        }
        assert_eq!(id_of(b"short"), None);
    }

    #[test]
    fn a_misplaced_piece_of_a_value_is_detected() {
        let mut bytes = value(RecordId(5), 4096);
        let piece = bytes[1024..1536].to_vec();
        bytes[2048..2560].copy_from_slice(&piece);
        assert_eq!(id_of(&bytes), None);
    }
}
