//! The transactions that are open in one partition. A partition command opens one, and its marker closes it.
//! A batch alone opens nothing, since release 0.1.0 stored native batches with the transactional attribute.
//! The crate's `FORMAT.md` has the layouts.

use crate::metadata::flat::{ReadContext, Reader, put_count, put_head, put_producer};
use crate::mirrored::MirrorCommand;
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::node::transactions::{ProducerEpoch, TransactionNumber};
use flumen_model::{Code, Offset, ProducerId, Result};
use std::collections::{BTreeMap, BTreeSet};

const OPEN: u16 = 2;
const ENDED: u16 = 7;
/// The number of producers whose last ended transaction is kept. It is part of the format.
const ENDED_MAX: usize = 4096;
const READING: ReadContext =
    ReadContext { what: "transaction command of a partition", malformed: Code::Corrupt };

/// A transaction that has batches in the partition, and no marker yet.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// Its producer.
    pub producer: ProducerEpoch,
    /// Its number.
    pub number: TransactionNumber,
    /// The offset of its first batch.
    pub first_offset: Offset,
}

impl OpenTransaction {
    fn put(&self, out: &mut BytesMut) {
        put_producer(out, self.producer);
        out.put_u64_le(self.number.0);
        out.put_u64_le(self.first_offset.0);
    }

    fn read(reader: &mut Reader<'_>) -> Result<OpenTransaction> {
        Ok(OpenTransaction {
            producer: reader.producer()?,
            number: TransactionNumber(reader.u64()?),
            first_offset: Offset(reader.u64()?),
        })
    }
}

/// A partition command. It takes no offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionCommand {
    /// Precedes a transaction's first batch.
    Open(OpenTransaction),
    /// Takes the place of the marker of a transaction that is not open, so that it cannot open later.
    Ended(ProducerId, TransactionNumber),
}

impl TransactionCommand {
    /// Encodes the command.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(32);
        match self {
            TransactionCommand::Open(open) => {
                put_head(&mut out, OPEN, 1);
                open.put(&mut out);
            }
            TransactionCommand::Ended(producer, number) => {
                put_head(&mut out, ENDED, 1);
                put_ended(&mut out, (producer, number));
            }
        }
        out.freeze()
    }

    /// Decodes a partition command; `None` if it is of another kind.
    ///
    /// # Errors
    /// [`Code::Corrupt`] for invalid bytes, [`Code::Unsupported`] for a version of a later release.
    pub fn decode(bytes: &[u8]) -> Result<Option<TransactionCommand>> {
        let mut reader = Reader::new(bytes, READING);
        let command = match reader.head()? {
            (OPEN, 1) => TransactionCommand::Open(OpenTransaction::read(&mut reader)?),
            (ENDED, 1) => {
                read_ended(&mut reader).map(|(id, number)| TransactionCommand::Ended(id, number))?
            }
            (kind @ (OPEN | ENDED), version) => return Err(reader.unsupported(kind, version)),
            _ => return Ok(None),
        };
        reader.end().map(|()| Some(command))
    }
}

/// The open transactions of a partition, and the last ended one of its recent producers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenTransactions {
    open: BTreeMap<ProducerId, OpenTransaction>,
    by_offset: BTreeSet<(Offset, ProducerId)>,
    ended: BTreeMap<ProducerId, TransactionNumber>,
    ended_by_number: BTreeSet<(TransactionNumber, ProducerId)>,
    /// The ended transactions that the next sweep removes. They are not marked in snapshots.
    stale: Vec<(TransactionNumber, ProducerId)>,
}

impl OpenTransactions {
    /// A producer's open transaction.
    pub fn of(&self, producer: ProducerId) -> Option<OpenTransaction> {
        self.open.get(&producer).copied()
    }

    /// All open transactions, by producer id.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = OpenTransaction> {
        self.open.values().copied()
    }

    /// The first offset of the oldest open transaction.
    pub fn first_offset(&self) -> Option<Offset> {
        self.by_offset.first().map(|(offset, _)| *offset)
    }

    /// Whether this transaction of the producer, or a later one, has ended here.
    pub fn has_ended(&self, producer: ProducerId, number: TransactionNumber) -> bool {
        self.ended.get(&producer).is_some_and(|ended| *ended >= number)
    }

    /// Whether any transaction of the producer has ended here.
    pub fn has_any_ended(&self, producer: ProducerId) -> bool {
        self.ended.contains_key(&producer)
    }

    /// Forgets the ended transactions whose producers were unknown at the previous sweep, and still are.
    pub fn sweep_ended(&mut self, is_known: impl Fn(ProducerId) -> bool) {
        for (number, producer) in std::mem::take(&mut self.stale) {
            if !is_known(producer) && self.ended_by_number.remove(&(number, producer)) {
                self.ended.remove(&producer);
            }
        }
        self.stale.extend(self.ended_by_number.iter().filter(|(_, producer)| !is_known(*producer)));
    }

    /// Applies a command.
    pub fn apply(&mut self, command: TransactionCommand) {
        match command {
            TransactionCommand::Open(open) => {
                let open = self.open.entry(open.producer.id).or_insert(open);
                self.by_offset.insert((open.first_offset, open.producer.id));
            }
            TransactionCommand::Ended(producer, number) => self.note_ended(producer, number),
        }
    }

    /// Applies a mirror's command.
    pub fn apply_mirrored(&mut self, command: MirrorCommand) {
        match command {
            MirrorCommand::Begin { .. } | MirrorCommand::Promote => *self = OpenTransactions::default(),
            MirrorCommand::ReleaseCommitted => {
                self.open.retain(|_, open| open.number != TransactionNumber::MIRRORED_COMMIT);
                self.by_offset.retain(|(_, producer)| self.open.contains_key(producer));
            }
            MirrorCommand::Synced(_) | MirrorCommand::EndCopy(_) | MirrorCommand::Source(_) => {}
        }
    }

    /// Applies a producer's marker.
    pub fn close(&mut self, producer: ProducerId) {
        if let Some(open) = self.open.remove(&producer) {
            self.by_offset.remove(&(open.first_offset, producer));
            self.note_ended(producer, open.number);
        }
    }

    fn note_ended(&mut self, producer: ProducerId, number: TransactionNumber) {
        if number.is_mirrored() || self.has_ended(producer, number) {
            return;
        }
        if let Some(earlier) = self.ended.insert(producer, number) {
            self.ended_by_number.remove(&(earlier, producer));
        } else if self.ended.len() > ENDED_MAX
            && let Some((_, oldest)) = self.ended_by_number.pop_first()
        {
            self.ended.remove(&oldest);
        }
        self.ended_by_number.insert((number, producer));
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        put_count(out, self.open.len());
        self.iter().for_each(|open| open.put(out));
        put_count(out, self.ended.len());
        self.ended.iter().for_each(|ended| put_ended(out, ended));
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<OpenTransactions> {
        let open = reader.sorted(OpenTransaction::read, |open| &open.producer.id)?;
        let ended = reader.sorted(read_ended, |(producer, _)| producer)?;
        Ok(OpenTransactions {
            open: open.iter().map(|open| (open.producer.id, *open)).collect(),
            by_offset: open.iter().map(|open| (open.first_offset, open.producer.id)).collect(),
            ended_by_number: ended.iter().map(|(producer, number)| (*number, *producer)).collect(),
            ended: ended.into_iter().collect(),
            stale: Vec::new(),
        })
    }
}

fn put_ended(out: &mut BytesMut, (producer, number): (&ProducerId, &TransactionNumber)) {
    out.put_i64_le(producer.0);
    out.put_u64_le(number.0);
}

fn read_ended(reader: &mut Reader<'_>) -> Result<(ProducerId, TransactionNumber)> {
    Ok((ProducerId(reader.i64()?), TransactionNumber(reader.u64()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ended_transaction_outlasts_its_producer_by_a_whole_sweep_interval() {
        let mut all = OpenTransactions::default();
        let ended = |id, number| TransactionCommand::Ended(ProducerId(id), TransactionNumber(number));
        let sweep = |all: &mut OpenTransactions| {
            all.sweep_ended(|producer| producer.0 == 1);
            Vec::from_iter(all.ended.keys().map(|producer| producer.0))
        };
        (1..=3).for_each(|id| all.apply(ended(id, id as u64)));
        assert_eq!(sweep(&mut all), [1, 2, 3]);
        all.apply(ended(3, 4));
        assert_eq!([sweep(&mut all), sweep(&mut all)], [vec![1, 3], vec![1]]);
    }
}
