//! The times of a compressed batch's records, without the records: memory is that of the codec and of one piece of what
//! comes out, however much a small batch unpacks to.

use super::invalid;
use crate::batch::BatchView;
use crate::compression::{self, decompression_failed};
use crate::error::{Code, Error, Result};
use crate::ids::{Offset, UnixMillis};
use crate::limits::BATCH_BYTES_HARD_MAX;
use crate::varint::Reader;
use std::io::Read;

/// So much is unpacked at once.
const PIECE_BYTES: usize = 32 * 1024;
/// The widest front of a record: length, attributes, timestamp delta, offset delta.
const FRONT_BYTES_MAX: usize = 5 + 1 + 10 + 5;

/// What a walk comes to next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timed {
    /// A record, by its place and its time.
    Record(Offset, UnixMillis),
    /// Some more was unpacked: a moment to let others go first.
    Piece,
    /// All records were seen.
    End,
}

/// A walk over the records of a compressed batch whose times are their producer's.
pub struct TimeWalk<'a> {
    batch: BatchView<'a>,
    reader: Box<dyn Read + 'a>,
    /// The last piece, behind what was left of the one before.
    piece: Vec<u8>,
    /// Bytes of it that are done with.
    seen: usize,
    /// Bytes of the record before that are still to come.
    skip: usize,
    /// Bytes that may still be unpacked.
    bytes_left: usize,
    records_left: u32,
    is_at_end: bool,
}

impl<'a> TimeWalk<'a> {
    /// A walk that unpacks `bytes_max` at most. `Unsupported` when this build has no codecs.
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

    /// Goes on. `InvalidBatch` when the records are not what the batch says, `BatchTooLarge` when they go on too long.
    pub fn step(&mut self) -> Result<Timed> {
        let skipped = self.skip.min(self.piece.len() - self.seen);
        self.seen += skipped;
        self.skip -= skipped;
        let here = self.piece.len() - self.seen;
        let has_front = self.skip == 0 && (here >= FRONT_BYTES_MAX || self.is_at_end);
        match self.records_left {
            0 if here > 0 => Err(invalid("the batch has bytes behind the records that it counts")),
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
        let time = time.ok_or_else(|| invalid("a record's timestamp is out of all range"))?;
        let delta =
            u32::try_from(reader.int()?).ok().filter(|delta| *delta <= self.batch.last_offset_delta());
        let delta = delta.ok_or_else(|| invalid("a record's offset delta is over the batch's last"))?;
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
            Error::new(Code::BatchTooLarge, "the batch's records go on for longer than anybody looks")
        })?;
        Ok(())
    }
}
