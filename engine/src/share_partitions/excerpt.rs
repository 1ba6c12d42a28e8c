//! A copy of a batch with only its acquired records, in the form of a compacted batch. Jobs become ready one
//! by one, so workers would otherwise download and decode each batch many times.

use crate::shares::Acquired;
use bytes::Bytes;
use flumen_model::batch::{BatchView, Compression};
use flumen_model::node::codec::{Reader, SlicedCrc, describe_remaining, set_crc};

/// The most records in one copy. With [`BYTES_MAX`], it bounds the copy's time.
const RECORDS_MAX: u32 = 16_384;
const BYTES_MAX: usize = 256 << 10;

/// `None` if the whole batch should be sent.
pub(super) fn excerpt(batch: &BatchView<'_>, acquired: &[Acquired]) -> Option<Bytes> {
    let count = acquired.iter().map(|range| (range.end.0 - range.first.0) as u32).sum::<u32>();
    let all = batch.record_count();
    if batch.compression() != Compression::None
        || batch.has_gaps()
        || all > RECORDS_MAX
        || 4 * count > 3 * all
    {
        return None;
    }
    let payload = batch.payload();
    let mut reader = Reader::new(batch.payload());
    let mut next = batch.base_offset();
    let mut position_of = |offset| {
        while next < offset {
            let bytes = reader.len().ok()?;
            reader.take(bytes).ok()?;
            next = next.plus(1);
        }
        Some(payload.len() - reader.left())
    };
    let header = &batch.bytes()[..batch.total_bytes() - payload.len()];
    let mut copy =
        Vec::with_capacity(BYTES_MAX.min(header.len() + payload.len() / all as usize * (count as usize + 1)));
    copy.extend_from_slice(header);
    for range in acquired {
        let records = &payload[position_of(range.first)?..position_of(range.end)?];
        if copy.len() + records.len() > BYTES_MAX {
            return None;
        }
        copy.extend_from_slice(records);
    }
    describe_remaining(&mut copy, count, batch.max_timestamp());
    let mut crc = SlicedCrc::default();
    while crc.step(&copy).is_some() {}
    set_crc(&mut copy, crc.value());
    Some(copy.into())
}
