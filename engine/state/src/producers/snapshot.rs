//! The snapshot of the producer table, which is part of a partition's checkpoint. It contains only committed
//! state, least recently used producer first. The crate's `FORMAT.md` has the layout. Restoring treats counts
//! as untrusted.

use super::history::ProducerHistory;
use super::sequence::BatchMetadata;
use super::{NONE, Producers, Slot};
use crate::metadata::flat::{ReadContext, Reader, put_count, put_fixed};
use bytes::{BufMut, BytesMut};
use flumen_model::node::limits::PRODUCER_BATCHES_KEPT;
use flumen_model::{Code, Error, Offset, ProducerId, Result, UnixMillis};
use smallvec::SmallVec;
use zerocopy::little_endian::{I16, I32, I64, U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The only supported version.
const VERSION: u16 = 1;

const READING: ReadContext = ReadContext { what: "producer snapshot", malformed: Code::Corrupt };

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct ProducerRow {
    producer: I64,
    run: U32,
    epoch: I16,
    kept: U16,
}

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct BatchRow {
    base_offset: U64,
    timestamp: I64,
    first_sequence: I32,
    last_offset_delta: U32,
}

impl Producers {
    /// Appends the committed table to `out`.
    pub fn snapshot(&self, out: &mut BytesMut) {
        // Growing the buffer in steps would copy a large table several times.
        out.reserve(self.known * (size_of::<ProducerRow>() + PRODUCER_BATCHES_KEPT * size_of::<BatchRow>()));
        out.put_u16_le(VERSION);
        put_count(out, self.known);
        for Slot { producer, history, .. } in self.by_last_use() {
            let batches = history.batches();
            put_fixed(
                out,
                &ProducerRow {
                    producer: producer.0.into(),
                    run: history.run().into(),
                    epoch: history.epoch().into(),
                    kept: (batches.len() as u16).into(),
                },
            );
            batches.iter().for_each(|batch| put_fixed(out, &BatchRow::from(batch)));
        }
    }

    /// Restores the table from a snapshot. If that has more than `producers_max` producers, because the limit
    /// was lowered, the most recently used remain.
    ///
    /// # Errors
    /// [`Code::Unsupported`] for a version of another release, [`Code::Corrupt`] for invalid bytes.
    pub fn restore(bytes: &[u8], producers_max: usize) -> Result<Producers> {
        Producers::new(producers_max).with_snapshot(bytes)
    }

    /// As [`Producers::restore`], into an empty table. Its pinned producers remain too.
    ///
    /// # Errors
    /// As [`Producers::restore`].
    pub fn with_snapshot(mut self, bytes: &[u8]) -> Result<Producers> {
        let mut reader = Reader::new(bytes, READING);
        let version = reader.u16()?;
        if version != VERSION {
            let message =
                format!("the producer snapshot has version {version}, this release reads {VERSION}");
            return Err(Error::new(Code::Unsupported, message));
        }

        let count = reader.count(size_of::<ProducerRow>() + size_of::<BatchRow>())?;
        for place in 0..count {
            let (producer, history) = read_producer(&mut reader)?;
            if count - place <= self.producers_max || self.pinned.contains(&producer) {
                self.insert_restored(producer, history).map_err(|why| reader.malformed(why))?;
            }
        }
        reader.end()?;
        Ok(self)
    }

    fn insert_restored(
        &mut self,
        producer: ProducerId,
        history: ProducerHistory,
    ) -> std::result::Result<(), &'static str> {
        if self.by_id.contains_key(&producer) {
            return Err("a producer appears twice");
        }
        let key = self.slot_of(producer);
        self.slots[key] =
            Slot { history, newest_pending: NONE, is_restored: true, ..self.slots[key].clone() };
        self.link_newest(key);
        Ok(())
    }
}

fn read_producer(reader: &mut Reader<'_>) -> Result<(ProducerId, ProducerHistory)> {
    let row: &ProducerRow = reader.fixed()?;
    let kept = usize::from(row.kept.get());
    if kept > PRODUCER_BATCHES_KEPT || row.producer.get() < 0 {
        return Err(reader.malformed("a producer has a negative id or too many batches"));
    }
    let mut batches = SmallVec::<BatchMetadata, PRODUCER_BATCHES_KEPT>::new();
    for _ in 0..kept {
        batches.push(reader.fixed::<BatchRow>()?.into());
    }
    let history = ProducerHistory::restored(row.epoch.get(), row.run.get(), &batches);
    Ok((
        ProducerId(row.producer.get()),
        history.ok_or_else(|| reader.malformed("a producer's batches are inconsistent"))?,
    ))
}

impl From<&BatchMetadata> for BatchRow {
    fn from(batch: &BatchMetadata) -> BatchRow {
        BatchRow {
            base_offset: batch.base_offset.0.into(),
            timestamp: batch.timestamp.0.into(),
            first_sequence: batch.first_sequence.into(),
            last_offset_delta: batch.last_offset_delta.into(),
        }
    }
}

impl From<&BatchRow> for BatchMetadata {
    fn from(row: &BatchRow) -> BatchMetadata {
        BatchMetadata {
            first_sequence: row.first_sequence.get(),
            last_offset_delta: row.last_offset_delta.get(),
            base_offset: Offset(row.base_offset.get()),
            timestamp: UnixMillis(row.timestamp.get()),
        }
    }
}
