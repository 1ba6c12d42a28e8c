//! Validation of a produced batch before the leader appends it: every check that Kafka makes without
//! decompressing. It allocates only to build an error.

use super::{BatchView, invalid};
use crate::batch::Compression;
use crate::error::{Code, Error, Result};
use crate::ids::UnixMillis;
use crate::records::Records;

/// The timestamp range of a produced batch. It comes from the records of an uncompressed batch, and from the
/// header of a compressed one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Times {
    /// The earliest timestamp, ignoring records without one (-1). It is `i64::MAX` if no record has a
    /// timestamp.
    pub oldest: UnixMillis,
    /// The latest timestamp, never below the batch's base timestamp; -1 if there is none.
    pub newest: UnixMillis,
}

impl Times {
    const NONE: UnixMillis = UnixMillis(-1);

    fn of_header(batch: &BatchView<'_>) -> Times {
        let times = Times { oldest: UnixMillis(i64::MAX), newest: batch.max_timestamp() };
        times.with(batch.base_timestamp())
    }

    fn with(self, time: UnixMillis) -> Times {
        let oldest = if time == Times::NONE { self.oldest } else { self.oldest.min(time) };
        Times { oldest, newest: self.newest.max(time) }
    }
}

/// [`check_produced`] for callers that do not need the timestamps.
pub fn validate_produced(bytes: &[u8], batch_bytes_max: usize) -> Result<BatchView<'_>> {
    check_produced(bytes, batch_bytes_max).map(|(batch, _)| batch)
}

/// Validates a produced batch. The input must be exactly one well-formed batch of at most `batch_bytes_max`
/// bytes, with a correct checksum, a record count that matches its offsets, no attribute that only a leader
/// may set, and a sequence number if it has a producer id.
///
/// The records of an uncompressed batch are checked too; a compressed batch is not decompressed. The header's
/// max timestamp is not validated: use the returned [`Times`], see
/// [`correct_max_timestamp`](super::correct_max_timestamp).
///
/// Source: Kafka's `LogValidator.validateBatch`, `UnifiedLog.analyzeAndValidateRecords`, `ProduceRequest`.
pub fn check_produced(bytes: &[u8], batch_bytes_max: usize) -> Result<(BatchView<'_>, Times)> {
    // Checked before parsing, so that a batch over the hard limit is reported as too large and not as
    // malformed.
    if bytes.len() > batch_bytes_max {
        return Err(too_large(bytes.len(), batch_bytes_max));
    }
    let batch = BatchView::parse(bytes)?;
    if batch.total_bytes() != bytes.len() {
        return Err(invalid(format!(
            "the batch has {} bytes but {} were sent; send exactly one batch per partition",
            batch.total_bytes(),
            bytes.len()
        )));
    }
    check_offsets(&batch)?;
    check_attributes(&batch)?;
    check_producer(&batch)?;
    batch.check_crc()?;
    let times = match batch.compression() {
        Compression::None => scan_records(&batch).map_or_else(|| check_records(&batch), Ok)?,
        _ => Times::of_header(&batch),
    };
    Ok((batch, times))
}

fn check_offsets(batch: &BatchView<'_>) -> Result<()> {
    if batch.base_offset().0 != 0 {
        return Err(invalid(format!(
            "a produced batch must start at offset 0, but this one starts at {}; the leader assigns offsets",
            batch.base_offset()
        )));
    }
    if u64::from(batch.record_count()) != u64::from(batch.last_offset_delta()) + 1 {
        return Err(invalid(format!(
            "the batch declares {} records but its last offset delta is {}; the count must be the \
             delta plus one",
            batch.record_count(),
            batch.last_offset_delta()
        )));
    }
    Ok(())
}

fn check_attributes(batch: &BatchView<'_>) -> Result<()> {
    if batch.is_control() {
        return Err(invalid("clients may not write control batches"));
    }
    if batch.has_delete_horizon() {
        return Err(invalid("clients may not set the delete horizon; only compaction does"));
    }
    if batch.is_append_time() {
        return Err(Error::new(
            Code::InvalidTimestamp,
            "clients may not set the LogAppendTime attribute; set the topic's message.timestamp.type \
             instead",
        ));
    }
    Ok(())
}

fn check_producer(batch: &BatchView<'_>) -> Result<()> {
    if batch.producer_id().is_none() {
        return match batch.is_transactional() {
            true => Err(invalid("a transactional batch needs a producer id; call InitProducerId first")),
            false => Ok(()),
        };
    }
    if batch.base_sequence() < 0 || batch.producer_epoch() < 0 {
        return Err(invalid(format!(
            "the batch has a producer id, but epoch {} and base sequence {}; neither may be negative",
            batch.producer_epoch(),
            batch.base_sequence()
        )));
    }
    Ok(())
}

/// Accepts ordinary records without decoding them. `None` leaves the decision, and the error, to
/// [`check_records`].
fn scan_records(batch: &BatchView<'_>) -> Option<Times> {
    let mut rest = batch.payload();
    let base = batch.base_timestamp();
    let mut times = Times { oldest: UnixMillis(i64::MAX), newest: base };
    for place in 0..batch.record_count() {
        times = times.with(scan_record(&mut rest, base, place)?.timestamp);
    }
    rest.is_empty().then_some(times)
}

/// What the checks of a batch need to know of a valid record.
pub(super) struct ScannedRecord {
    timestamp: UnixMillis,
    pub(super) has_key: bool,
    pub(super) has_headers: bool,
}

/// Takes the record at index `place` off the front of `rest`, if it is complete, valid and ordinary.
#[inline(always)]
pub(super) fn scan_record(rest: &mut &[u8], base: UnixMillis, place: u32) -> Option<ScannedRecord> {
    let record = &mut field(rest, false)?.get(1..)?;
    let delta = i64::from(short_varint(record)?);
    let timestamp = UnixMillis(base.0.checked_add((delta >> 1) ^ -(delta & 1))?);
    short_varint(record).filter(|offset_delta| *offset_delta == 2 * place)?;
    // A null key has the length -1, which is encoded as 1.
    let has_key = short_varint(&mut { *record })? != 1;
    field(record, true)?;
    field(record, true)?;
    let headers = short_varint(record).filter(|headers| headers % 2 == 0)? / 2;
    for _ in 0..headers {
        field(record, false)?;
        field(record, true)?;
    }
    record.is_empty().then_some(ScannedRecord { timestamp, has_key, has_headers: headers > 0 })
}

/// A varint of up to three bytes, still zig-zag encoded.
#[inline(always)]
fn short_varint(bytes: &mut &[u8]) -> Option<u32> {
    let bits = |byte: &u8, place: u32| u32::from(byte & 0x7f) << (7 * place);
    let value;
    (value, *bytes) = match *bytes {
        [a @ ..0x80, rest @ ..] => (u32::from(*a), rest),
        [a, b @ ..0x80, rest @ ..] => (bits(a, 0) | bits(b, 1), rest),
        [a, b, c @ ..0x80, rest @ ..] => (bits(a, 0) | bits(b, 1) | bits(c, 2), rest),
        _ => return None,
    };
    Some(value)
}

/// Length-prefixed bytes.
#[inline(always)]
fn field<'a>(bytes: &mut &'a [u8], is_nullable: bool) -> Option<&'a [u8]> {
    let length = short_varint(bytes).filter(|length| length % 2 == 0 || (is_nullable && *length == 1))?;
    bytes.split_off(..length as usize / 2)
}

fn check_records(batch: &BatchView<'_>) -> Result<Times> {
    let mut times = Times { oldest: UnixMillis(i64::MAX), newest: batch.base_timestamp() };
    for (place, record) in Records::new(batch, batch.payload()).enumerate() {
        let record = record?;
        times = times.with(record.timestamp);
        if record.offset.0 != place as u64 {
            return Err(invalid(format!("the offset delta of record {place} is not its index in the batch")));
        }
    }
    Ok(times)
}

#[cold]
fn too_large(bytes: usize, batch_bytes_max: usize) -> Error {
    Error::new(
        Code::BatchTooLarge,
        format!(
            "the batch has {bytes} bytes, over the limit of {batch_bytes_max}; send smaller batches or raise \
             max.message.bytes"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::BATCH_HEADER_BYTES;

    #[test]
    fn the_scan_accepts_only_what_the_decoder_accepts_with_the_same_times() {
        // A record with a key, a value and a header, and one with nulls.
        let records = [24, 0, 6, 0, 2, b'k', 2, b'v', 2, 2, b'h', 2, b'x', 12, 0, 5, 2, 1, 1, 0];
        let mut valid = [&[0; BATCH_HEADER_BYTES][..], &records].concat();
        valid[11] = valid.len() as u8 - 12;
        valid[16] = 2;
        valid[26] = 1;
        valid[60] = 2;
        let places = || BATCH_HEADER_BYTES..valid.len();
        let mut accepted = 0;
        for (first, second) in places().flat_map(|first| places().map(move |second| (first, second))) {
            for values in (0..=255).flat_map(|one| [0, 1, 2, 3, 4, 0x80].map(|other| (other, one))) {
                let mut bytes = valid.clone();
                (bytes[first], bytes[second]) = values;
                let batch = BatchView::parse(&bytes).unwrap();
                if let Some(times) = scan_records(&batch) {
                    assert_eq!(check_records(&batch), Ok(times));
                    accepted += 1;
                }
            }
        }
        assert!(accepted > 1000);
    }
}
