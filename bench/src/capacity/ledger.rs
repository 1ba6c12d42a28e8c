//! The batch that a load replays, and the ledger of its acks. Each copy ends in a serial number, so that the
//! read-back detects a lost, repeated, misplaced or changed batch in constant memory. No I/O.

use super::loads::Load;
use bytes::Bytes;
use flumen_io::rng::Rng;
use flumen_model::UnixMillis;
use flumen_model::batch::{BATCH_HEADER_BYTES, BatchBuilder, BatchView, Compression};
use flumen_model::error::Result;
use std::ops::Range;

/// The checksum in a batch's header, which covers all that follows it.
const CRC: Range<usize> = 17..21;
/// The serial number at the end of the last value, and that record's count of headers.
const TAIL_BYTES: usize = 8 + 1;

/// How much of a fetched batch is compared with the template.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    /// Its size and its count of records, which takes the same time for any size.
    Size,
    /// Also every byte of its records.
    Contents,
}

/// An encoded batch.
pub(super) struct Template {
    pub(super) bytes: Bytes,
    records: u32,
    crc_before_tail: u32,
}

impl Template {
    /// The values are random, so that no layer gains by compression.
    pub(super) fn new(load: &Load, now: UnixMillis) -> Result<Template> {
        assert!(load.record_bytes >= 8, "a value holds the serial number");
        let mut builder = BatchBuilder::new(usize::MAX, Compression::None)?;
        let mut rng = Rng::new(1);
        let mut value = vec![0; load.record_bytes as usize];
        for _ in 0..load.records {
            value.fill_with(|| rng.next_u64() as u8);
            builder.append(now, None, Some(&value), &[])?;
        }
        let bytes = builder.finish();
        let crc_before_tail = crc32c::crc32c(&bytes[CRC.end..bytes.len() - TAIL_BYTES]);
        Ok(Template { bytes, records: load.records, crc_before_tail })
    }

    /// Writes a serial number into a copy of the batch. Only its tail is checksummed again.
    pub(super) fn stamp(&self, copy: &mut [u8], serial: u64) {
        let tail = &mut copy[self.bytes.len() - TAIL_BYTES..];
        tail[..8].copy_from_slice(&serial.to_be_bytes());
        let crc = crc32c::crc32c_append(self.crc_before_tail, tail);
        copy[CRC].copy_from_slice(&crc.to_be_bytes());
    }

    /// The serial number of a batch, if its records are otherwise those of the template.
    pub(super) fn serial_of(&self, batch: &BatchView<'_>, comparison: Comparison) -> Option<u64> {
        let same = &self.bytes[BATCH_HEADER_BYTES..self.bytes.len() - TAIL_BYTES];
        let tail = match comparison {
            Comparison::Size => batch.payload().get(same.len()..)?,
            Comparison::Contents => batch.payload().strip_prefix(same)?,
        };
        let [serial @ .., 0] = tail else { return None };
        let serial = u64::from_be_bytes(serial.try_into().ok()?);
        (batch.record_count() == self.records).then_some(serial)
    }
}

/// A summary of the batches of one partition, which does not depend on their order of arrival.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Ledger {
    pub(super) offsets: Range<u64>,
    pub(super) batches: u64,
    digest: u64,
}

impl Ledger {
    pub(super) fn add(&mut self, offsets: Range<u64>, serial: u64) {
        // The generator's first number serves as a hash.
        let hash = Rng::new(Rng::new(serial).next_u64() ^ offsets.start).next_u64();
        self.digest = self.digest.wrapping_add(hash);
        self.offsets = match self.batches {
            0 => offsets,
            _ => self.offsets.start.min(offsets.start)..self.offsets.end.max(offsets.end),
        };
        self.batches += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamped_copy_is_a_valid_batch_and_any_other_change_is_detected() {
        let load = Load { name: "", partitions: 1, clients: 1, in_flight: 1, records: 3, record_bytes: 8 };
        let template = Template::new(&load, UnixMillis(5)).unwrap();
        let mut copy = template.bytes.to_vec();
        template.stamp(&mut copy, 77);
        BatchView::parse(&copy).unwrap().check_crc().unwrap();
        let serial = |bytes: &[u8], how| template.serial_of(&BatchView::parse(bytes).unwrap(), how);
        assert_eq!([Comparison::Size, Comparison::Contents].map(|how| serial(&copy, how)), [Some(77); 2]);
        for at in BATCH_HEADER_BYTES..copy.len() {
            let mut changed = copy.clone();
            changed[at] ^= 1;
            assert_ne!(serial(&changed, Comparison::Contents), Some(77), "{at}");
        }
        let longer = Template::new(&Load { record_bytes: 9, ..load }, UnixMillis(5)).unwrap();
        assert_eq!(serial(&longer.bytes, Comparison::Size), None);
    }

    #[test]
    fn ledgers_are_equal_only_with_each_batch_at_its_offset() {
        let ledger = |batches: &[(u64, u64)]| {
            let mut ledger = Ledger::default();
            batches.iter().for_each(|&(offset, serial)| ledger.add(offset..offset + 2, serial));
            ledger
        };
        let acked = ledger(&[(6, 2), (4, 1), (8, 3)]);
        assert_eq!(acked.offsets, 4..10);
        assert_eq!(acked, ledger(&[(4, 1), (6, 2), (8, 3)]));
        assert_ne!(acked, ledger(&[(4, 2), (6, 1), (8, 3)]));
        assert_ne!(acked, ledger(&[(4, 1), (6, 1), (8, 3)]));
        assert_ne!(acked, ledger(&[(4, 1), (8, 3)]));
    }
}
