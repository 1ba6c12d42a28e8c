//! A copy of a batch with only its acquired records, in the form of a compacted batch. Jobs become ready one
//! by one, so workers would otherwise download and decode each batch many times.

use crate::shares::Acquired;
use bytes::Bytes;
use flumen_model::batch::{BatchView, Compression};
use flumen_model::node::codec::{Reader, SlicedCrc, describe_remaining, set_crc};

/// The most records in one copy. With [`BYTES_MAX`], it bounds the copy's time.
const RECORDS_MAX: u32 = 16_384;
const BYTES_MAX: usize = 512 << 10;

fn count_of(acquired: &[Acquired]) -> u32 {
    acquired.iter().map(|range| (range.end.0 - range.first.0) as u32).sum()
}

/// Whether these records of a batch are sent as an excerpt, if the batch is uncompressed.
pub(super) fn is_worth_an_excerpt(batch: &BatchView<'_>, acquired: &[Acquired]) -> bool {
    let all = batch.record_count();
    !batch.has_gaps() && all <= RECORDS_MAX && 4 * count_of(acquired) <= 3 * all
}

/// Whether the records after these ones take more than one further fetch of the same size.
pub(super) fn leaves_several_fetches(batch: &BatchView<'_>, acquired: &[Acquired]) -> bool {
    acquired.last().is_some_and(|last| last.end.plus(count_of(acquired).into()) < batch.next_offset())
}

/// `None` if the whole batch should be sent.
pub(super) fn excerpt(batch: &BatchView<'_>, acquired: &[Acquired]) -> Option<Bytes> {
    if batch.compression() != Compression::None || !is_worth_an_excerpt(batch, acquired) {
        return None;
    }
    let (count, all) = (count_of(acquired), batch.record_count());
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
