//! A streaming scan of the timestamps in a compressed batch. It needs memory only for the codec and one piece
//! of output, however large the batch is once decompressed.

use super::invalid;
use crate::batch::BatchView;
use crate::compression::{self, decompression_failed};
use crate::error::{Code, Error, Result};
use crate::ids::{Offset, UnixMillis};
use crate::limits::BATCH_BYTES_HARD_MAX;
use crate::varint::Reader;
use std::io::Read;

/// The bytes decompressed in one step.
const PIECE_BYTES: usize = 32 * 1024;
/// The longest record prefix that is parsed: length, attributes, timestamp delta and offset delta.
const FRONT_BYTES_MAX: usize = 5 + 1 + 10 + 5;

/// The result of one step of a [`TimeWalk`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timed {
    /// A record's offset and timestamp.
    Record(Offset, UnixMillis),
    /// Another piece was decompressed. The caller should yield to other tasks.
    Piece,
    /// All records were seen.
    End,
}

/// A scan over the timestamps of a compressed batch that uses `CreateTime`.
pub struct TimeWalk<'a> {
    batch: BatchView<'a>,
    reader: Box<dyn Read + 'a>,
    /// The unconsumed rest of the previous piece, followed by the latest piece.
    piece: Vec<u8>,
    /// The bytes of `piece` that are consumed.
    seen: usize,
    /// The bytes of the previous record that are still to be skipped.
    skip: usize,
    /// The bytes that may still be decompressed.
    bytes_left: usize,
    records_left: u32,
    is_at_end: bool,
}

impl<'a> TimeWalk<'a> {
    /// Starts a scan that decompresses at most `bytes_max` bytes. Fails with `Unsupported` if this build has
    /// no codecs.
    pub fn new(batch: BatchView<'a>, bytes_max: usize) -> Result<TimeWalk<'a>> {
        Ok(TimeWalk {
            batch,
            reader: compression::reader(batch.compression(), batch.payload(), BATCH_BYTES_HARD_MAX)?,
            piece: Vec::new(),
            seen: 0,
            skip: 0,
            bytes_left: bytes_max,
            records_left: batch.record_count(),
            is_at_end: false,
        })
    }

    /// Does the next step. Fails with `InvalidBatch` if the records do not match the header, and with
    /// `BatchTooLarge` if they exceed the limit.
    pub fn step(&mut self) -> Result<Timed> {
        let skipped = self.skip.min(self.piece.len() - self.seen);
        self.seen += skipped;
        self.skip -= skipped;
        let here = self.piece.len() - self.seen;
        let has_front = self.skip == 0 && (here >= FRONT_BYTES_MAX || self.is_at_end);
        match self.records_left {
            0 if here > 0 => Err(invalid("the batch has trailing bytes after its declared records")),
            0 if self.skip == 0 && self.is_at_end => Ok(Timed::End),
            1.. if has_front => self.record(),
            _ if self.is_at_end => Err(invalid("the batch ends within a record")),
            _ => self.unpack().map(|()| Timed::Piece),
        }
    }

    fn record(&mut self) -> Result<Timed> {
        let front = &self.piece[self.seen..];
        let mut reader = Reader::new(front);
        let record_bytes = reader.len()?;
        self.skip = front.len() - reader.left() + record_bytes;
        self.records_left -= 1;
        let _attributes = reader.byte()?;
        let time = self.batch.base_timestamp().0.checked_add(reader.long()?);
        let time = time.ok_or_else(|| invalid("a record's timestamp is out of range"))?;
        let delta =
            u32::try_from(reader.int()?).ok().filter(|delta| *delta <= self.batch.last_offset_delta());
        let delta =
            delta.ok_or_else(|| invalid("a record's offset delta exceeds the batch's last offset delta"))?;
        Ok(Timed::Record(self.batch.base_offset().plus(u64::from(delta)), UnixMillis(time)))
    }

    fn unpack(&mut self) -> Result<()> {
        self.piece.drain(..self.seen);
        self.seen = 0;
        let kept = self.piece.len();
        self.piece.resize(kept + PIECE_BYTES, 0);
        let read = self.reader.read(&mut self.piece[kept..]);
        let read = read.map_err(|error| decompression_failed(self.batch.compression(), error))?;
        self.piece.truncate(kept + read);
        self.is_at_end = read == 0;
        self.bytes_left = self.bytes_left.checked_sub(read).ok_or_else(|| {
            Error::new(
                Code::BatchTooLarge,
                "the batch's decompressed records exceed the limit for a timestamp lookup",
            )
        })?;
        Ok(())
    }
}
