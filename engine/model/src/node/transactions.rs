//! Transaction markers, and the other values of transactions that the log, the engine and the protocols
//! share.

use crate::batch::{self, BatchView, Batches};
use crate::ids::{Offset, ProducerId, UnixMillis};
use crate::records::Records;
use bytes::{Bytes, BytesMut};
use rkyv::{Archive, Deserialize, Serialize};
use std::ops::Range;

/// The keys of Kafka's control records: version 0, and the type.
const ABORT_KEY: [u8; 4] = [0, 0, 0, 0];
const COMMIT_KEY: [u8; 4] = [0, 0, 0, 1];
/// A commit's key with a version that Kafka does not have. A closing librdkafka consumer commits the offset
/// after each marker that it has prefetched, and so skips its unread records. It ignores a control record of
/// another version.
const GAP_KEY: [u8; 4] = [0, 1, 0, 1];
/// Kafka's value of a marker: version 0, and a coordinator epoch, which is always 0 here.
const KAFKA_VALUE_BYTES: usize = 6;

/// One incarnation of a producer.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProducerEpoch {
    /// The producer id.
    pub id: ProducerId,
    /// The epoch. A higher one fences the lower ones.
    pub epoch: i16,
}

impl ProducerEpoch {
    /// The producer of the batch at the start of `bytes`, if that holds records of a transaction. It reads
    /// only these fields, and validates nothing.
    #[inline]
    pub fn of_transactional(bytes: &[u8]) -> Option<ProducerEpoch> {
        batch::transactional_producer(bytes)
    }
}

/// The cluster-wide number of a transaction. It tells apart transactions that share a producer epoch, so that
/// a repeated or late marker cannot end a later one.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransactionNumber(pub u64);

impl TransactionNumber {
    /// The number of every mirrored transaction that its source has committed.
    pub const MIRRORED_COMMIT: TransactionNumber = TransactionNumber(u64::MAX - 1);
    /// The number of every mirrored transaction that its source has aborted.
    pub const MIRRORED_ABORT: TransactionNumber = TransactionNumber(u64::MAX);

    /// Whether another cluster has decided the transaction. The local coordinator must never end it.
    pub fn is_mirrored(self) -> bool {
        self >= TransactionNumber::MIRRORED_COMMIT
    }
}

/// How a transaction ends.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Its records and offsets are discarded.
    Abort,
    /// Its records and offsets become visible.
    Commit,
}

impl Decision {
    /// The decision in a marker of Flumen or Kafka; `None` for any other batch.
    pub fn of_marker(batch: &BatchView<'_>) -> Option<Decision> {
        batch.producer_id().filter(|_| batch.is_control())?;
        match Records::new(batch, batch.payload()).next()?.ok()?.key?.try_into() {
            Ok(ABORT_KEY) => Some(Decision::Abort),
            Ok(COMMIT_KEY) => Some(Decision::Commit),
            _ => None,
        }
    }
}

/// What a reader sees of transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// Everything below the high watermark; Kafka's `read_uncommitted`.
    Uncommitted,
    /// Everything below the last stable offset, and a list by which the client drops aborted records; Kafka's
    /// `read_committed`.
    Committed,
    /// Only committed records. The node replaces aborted batches by control batches.
    #[default]
    Filtered,
}

/// The records of one producer that an abort marker discards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The producer id.
    pub producer: ProducerId,
    /// The offset of the transaction's first batch in the partition.
    pub first_offset: Offset,
    /// The offset of the marker.
    pub marker_offset: Offset,
}

impl AbortedTransaction {
    /// The transaction that the batch at the start of `bytes` aborts, if it is an abort marker.
    #[inline]
    pub fn of(bytes: &[u8]) -> Option<AbortedTransaction> {
        if batch::has_control_attribute(bytes) { AbortedTransaction::of_control(bytes) } else { None }
    }

    fn of_control(bytes: &[u8]) -> Option<AbortedTransaction> {
        let batch = BatchView::parse(bytes).ok()?;
        let record = Records::new(&batch, batch.payload()).next()?.ok()?;
        let value = record.value.filter(|_| record.key == Some(&ABORT_KEY))?;
        let first_offset = Offset(u64::from_be_bytes(*value.get(KAFKA_VALUE_BYTES..)?.first_chunk()?));
        let producer = batch.producer_id()?;
        let marker_offset = batch.base_offset();
        (first_offset < marker_offset).then_some(AbortedTransaction { producer, first_offset, marker_offset })
    }
}

/// Encodes a marker at offset 0. An abort marker has the transaction's first offset after Kafka's value, so
/// that the aborted transactions follow from the batches alone: backfills, repairs and backups copy nothing
/// else.
pub fn marker(
    producer: ProducerEpoch,
    decision: Decision,
    first_offset: Offset,
    time: UnixMillis,
) -> BytesMut {
    let mut value = [0; KAFKA_VALUE_BYTES + 8];
    value[KAFKA_VALUE_BYTES..].copy_from_slice(&first_offset.0.to_be_bytes());
    match decision {
        Decision::Abort => batch::control_batch(producer, time, 0, &ABORT_KEY, &value),
        Decision::Commit => batch::control_batch(producer, time, 0, &COMMIT_KEY, &value[..KAFKA_VALUE_BYTES]),
    }
}

/// Encodes a control batch over the offsets of an aborted batch. It moves every client's position past them.
pub fn placeholder(aborted: &BatchView<'_>) -> BytesMut {
    let producer = ProducerEpoch::of_transactional(aborted.bytes()).unwrap_or_default();
    let time = aborted.max_timestamp();
    let delta = aborted.last_offset_delta();
    let mut bytes = batch::control_batch(producer, time, delta, &ABORT_KEY, &[0; KAFKA_VALUE_BYTES]);
    batch::assign(&mut bytes, aborted.base_offset(), aborted.leader_epoch().max(0) as u32);
    bytes
}

/// Encodes a control batch at offset 0 that only moves a client's position. It has no producer, so it ends no
/// transaction.
pub fn gap_marker(time: UnixMillis) -> BytesMut {
    let producer = ProducerEpoch { id: ProducerId(-1), epoch: -1 };
    batch::control_batch(producer, time, 0, &GAP_KEY, &[0; KAFKA_VALUE_BYTES])
}

/// A [`gap_marker`] at `last`, the last offset of a gap.
pub fn gap_placeholder(last: Offset, leader_epoch: u32) -> BytesMut {
    let mut bytes = gap_marker(UnixMillis(-1));
    batch::assign(&mut bytes, last, leader_epoch);
    bytes
}

/// Replaces the gap markers of release 0.1.2, which have the key of a commit, in a run of batches for a Kafka
/// client. It copies only a run that has one.
pub fn upgrade_gap_markers(run: &mut Bytes) {
    let is_outdated = |batch: &BatchView<'_>| {
        batch.is_control()
            && batch.producer_id().is_none()
            && Records::new(batch, batch.payload()).flatten().any(|record| record.key == Some(&COMMIT_KEY))
    };
    if !Batches::new(run).any(|batch| is_outdated(&batch)) {
        return;
    }
    let mut upgraded = BytesMut::with_capacity(run.len());
    for stored in Batches::new(run) {
        if is_outdated(&stored) {
            let mut marker = gap_marker(stored.max_timestamp());
            batch::assign(&mut marker, stored.base_offset(), stored.leader_epoch() as u32);
            upgraded.extend_from_slice(&marker);
        } else {
            upgraded.extend_from_slice(stored.bytes());
        }
    }
    *run = upgraded.freeze();
}

/// The aborted transactions that overlap a range of offsets, for lookups by batch.
#[derive(Clone, Debug, Default)]
pub struct AbortedSet(Vec<(ProducerId, Range<Offset>)>);

impl AbortedSet {
    /// Indexes a list.
    pub fn new(aborted: &[AbortedTransaction]) -> AbortedSet {
        let mut ranges: Vec<_> =
            aborted.iter().map(|one| (one.producer, one.first_offset..one.marker_offset)).collect();
        ranges.sort_unstable_by_key(|(producer, range)| (*producer, range.start));
        AbortedSet(ranges)
    }

    /// Whether the batch holds aborted records.
    pub fn contains(&self, batch: &BatchView<'_>) -> bool {
        let Some(producer) = ProducerEpoch::of_transactional(batch.bytes()) else { return false };
        let after =
            self.0.partition_point(|(id, range)| (*id, range.start) <= (producer.id, batch.base_offset()));
        self.0[..after]
            .last()
            .is_some_and(|(id, range)| *id == producer.id && batch.base_offset() < range.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{BatchBuilder, Compression, Sequence};

    const PRODUCER: ProducerEpoch = ProducerEpoch { id: ProducerId(7), epoch: 3 };

    fn records_at(offset: u64, producer: i64) -> BytesMut {
        let mut builder = BatchBuilder::new(1000, Compression::None).unwrap();
        (0..200).take_while(|_| builder.append(UnixMillis(5), None, None, &[]).is_ok()).count();
        builder.set_sequence(Sequence {
            producer_id: ProducerId(producer),
            producer_epoch: 3,
            base_sequence: 0,
        });
        builder.set_transactional(true);
        let mut bytes = BytesMut::from(builder.finish());
        batch::assign(&mut bytes, Offset(offset), 1);
        bytes
    }

    #[test]
    fn only_a_commit_marker_without_a_producer_becomes_a_gap_marker() {
        let commit = |producer| marker(producer, Decision::Commit, Offset(0), UnixMillis(5));
        let run_with = |mut middle: BytesMut| {
            batch::assign(&mut middle, Offset(999), 4);
            Bytes::from([commit(PRODUCER), middle, records_at(1000, 7)].concat())
        };
        let mut run = run_with(commit(ProducerEpoch { id: ProducerId(-1), epoch: -1 }));
        upgrade_gap_markers(&mut run);
        assert_eq!(run, run_with(gap_marker(UnixMillis(5))));
    }

    #[test]
    fn a_commit_marker_has_the_bytes_of_kafka() {
        let bytes = marker(PRODUCER, Decision::Commit, Offset(4), UnixMillis(9));
        let batch = BatchView::parse(&bytes).unwrap();
        assert_eq!((bytes.len(), batch.attributes(), batch.base_sequence()), (78, 0x30, -1));
        assert_eq!(batch.payload(), [0x20, 0, 0, 0, 8, 0, 0, 0, 1, 0x0c, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!((batch.check_crc(), AbortedTransaction::of(&bytes)), (Ok(()), None));
    }

    #[test]
    fn an_abort_marker_discards_only_the_batches_of_its_transaction() {
        let mut bytes = marker(PRODUCER, Decision::Abort, Offset(400), UnixMillis(9));
        batch::assign(&mut bytes, Offset(900), 1);
        let aborted = AbortedSet::new(&[AbortedTransaction::of(&bytes).unwrap()]);
        let contains = |(offset, id)| aborted.contains(&BatchView::parse(&records_at(offset, id)).unwrap());
        let cases = [(400, 7), (700, 7), (200, 7), (901, 7), (500, 6), (500, 8)];
        assert_eq!(cases.map(contains), [true, true, false, false, false, false]);
    }

    #[test]
    fn a_placeholder_has_its_record_at_the_last_offset_of_the_aborted_batch() {
        let original = records_at(400, 7);
        let original = BatchView::parse(&original).unwrap();
        let bytes = placeholder(&original);
        let batch = BatchView::parse(&bytes).unwrap();
        let offsets: Vec<_> =
            Records::new(&batch, batch.payload()).map(|record| record.unwrap().offset).collect();
        assert_eq!((batch.base_offset(), offsets), (Offset(400), vec![original.last_offset()]));
        assert!(batch.is_control() && batch.check_crc().is_ok());
    }
}
