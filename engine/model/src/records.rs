//! The records of a batch: an iterator over uncompressed bytes, and bounded decompression. Null and empty
//! values are distinct, duplicate header keys are preserved, and nothing is allocated per record. Every
//! number in a payload is untrusted and is checked here.
//!
//! ```text
//! record: length varint · attributes i8 · timestamp delta varlong · offset delta varint · key · value ·
//!         header count varint · headers (key, value)        key, value: length varint (-1 null) · bytes
//! ```

#[cfg(test)]
mod tests;
mod times;

pub use times::{TimeWalk, Timed};

use crate::batch::{BatchView, Compression};
use crate::compression;
use crate::error::{Code, Error, Result};
use crate::ids::{Offset, UnixMillis};
use crate::varint::Reader;
use std::borrow::Cow;

/// A zero-copy view of one record.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    /// The offset in the partition.
    pub offset: Offset,
    /// The producer's timestamp, or the append time if the topic uses `LogAppendTime`.
    pub timestamp: UnixMillis,
    /// The key. `None` differs from an empty key.
    pub key: Option<&'a [u8]>,
    /// The value. `None` is a tombstone, which differs from an empty value.
    pub value: Option<&'a [u8]>,
    /// The headers, in order.
    pub headers: Headers<'a>,
}

/// One header of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHeader<'a> {
    /// The key. Kafka requires UTF-8, but this is not checked.
    pub key: &'a [u8],
    /// The value. `None` differs from an empty value.
    pub value: Option<&'a [u8]>,
}

/// An iterator over a record's headers, in order and with duplicates. They are validated when the record is
/// read, so iterating cannot fail.
#[derive(Clone, Copy, Debug)]
pub struct Headers<'a> {
    left: usize,
    reader: Reader<'a>,
}

impl<'a> Headers<'a> {
    /// Validates a record's headers, which must end exactly where the record ends.
    fn read(mut reader: Reader<'a>) -> Result<Headers<'a>> {
        let left = reader.len()?;
        let headers = Headers { left, reader };
        for _ in 0..left {
            read_header(&mut reader)?;
        }
        if !reader.is_empty() {
            return Err(invalid("a record has trailing bytes after its headers"));
        }
        Ok(headers)
    }
}

impl<'a> Iterator for Headers<'a> {
    type Item = RecordHeader<'a>;

    fn next(&mut self) -> Option<RecordHeader<'a>> {
        self.left = self.left.checked_sub(1)?;
        Some(read_header(&mut self.reader).expect("the headers were validated when the record was read"))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Headers<'_> {}

fn read_header<'a>(reader: &mut Reader<'a>) -> Result<RecordHeader<'a>> {
    let key_bytes = reader.len()?;
    Ok(RecordHeader { key: reader.take(key_bytes)?, value: reader.nullable()? })
}

/// An iterator over the records of a batch. It ends after the first error. It is an error if the payload has
/// fewer records than the header declares, or trailing bytes.
#[derive(Clone, Debug)]
pub struct Records<'a> {
    reader: Reader<'a>,
    left: u32,
    base_offset: Offset,
    /// The smallest offset delta that the next record may have.
    delta_min: u32,
    delta_max: u32,
    times: Times,
    ended: bool,
}

#[derive(Clone, Copy, Debug)]
enum Times {
    From(i64),
    All(UnixMillis),
}

impl<'a> Records<'a> {
    /// Iterates over the records of `batch`. `payload` is the batch's own payload if it is uncompressed, and
    /// otherwise the output of [`decompress`].
    pub fn new(batch: &BatchView<'_>, payload: &'a [u8]) -> Records<'a> {
        let times = match batch.is_append_time() {
            true => Times::All(batch.max_timestamp()),
            false => Times::From(batch.base_timestamp().0),
        };
        Records {
            reader: Reader::new(payload),
            left: batch.record_count(),
            base_offset: batch.base_offset(),
            delta_min: 0,
            delta_max: batch.last_offset_delta(),
            times,
            ended: false,
        }
    }

    fn read(&mut self) -> Result<Record<'a>> {
        let record_bytes = self.reader.len()?;
        let mut record = Reader::new(self.reader.take(record_bytes)?);
        let _attributes = record.byte()?;
        let timestamp_delta = record.long()?;
        let offset_delta = self.offset_delta(record.int()?)?;
        Ok(Record {
            offset: self.base_offset.plus(u64::from(offset_delta)),
            timestamp: self.timestamp(timestamp_delta)?,
            key: record.nullable()?,
            value: record.nullable()?,
            headers: Headers::read(record)?,
        })
    }

    fn offset_delta(&mut self, delta: i32) -> Result<u32> {
        let delta =
            u32::try_from(delta).ok().filter(|delta| (self.delta_min..=self.delta_max).contains(delta));
        let delta = delta.ok_or_else(|| {
            invalid("a record's offset delta is not ascending or exceeds the batch's last offset delta")
        })?;
        self.delta_min = delta + 1;
        Ok(delta)
    }

    fn timestamp(&self, delta: i64) -> Result<UnixMillis> {
        match self.times {
            Times::All(time) => Ok(time),
            Times::From(base) => {
                let time = base.checked_add(delta);
                time.map(UnixMillis).ok_or_else(|| invalid("a record's timestamp is out of range"))
            }
        }
    }

    /// Ends the iteration, with an error if there are trailing bytes.
    fn finish(&mut self) -> Option<Result<Record<'a>>> {
        self.ended = true;
        (!self.reader.is_empty())
            .then(|| Err(invalid("the batch has trailing bytes after its declared records")))
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>>;

    #[inline]
    fn next(&mut self) -> Option<Result<Record<'a>>> {
        if self.ended {
            return None;
        }
        if self.left == 0 {
            return self.finish();
        }
        self.left -= 1;
        let record = self.read();
        self.ended = record.is_err();
        Some(record)
    }
}

impl std::iter::FusedIterator for Records<'_> {}

/// Returns the batch's uncompressed records: borrowed if the batch is not compressed, otherwise decompressed
/// up to `bytes_max` bytes. Fails with `BatchTooLarge` above that limit, `InvalidBatch` if decompression
/// fails, and `Unsupported` if this build has no codecs.
pub fn decompress<'a>(batch: &BatchView<'a>, bytes_max: usize) -> Result<Cow<'a, [u8]>> {
    if batch.compression() == Compression::None {
        return Ok(Cow::Borrowed(batch.payload()));
    }
    let mut out = Vec::new();
    compression::decompress(batch.compression(), batch.payload(), &mut out, bytes_max)?;
    Ok(Cow::Owned(out))
}

/// Like [`decompress`], but reuses the caller's buffer. `scratch` is overwritten only if the batch is
/// compressed.
pub fn open<'a>(batch: &BatchView<'a>, scratch: &'a mut Vec<u8>, bytes_max: usize) -> Result<Records<'a>> {
    if batch.compression() == Compression::None {
        return Ok(Records::new(batch, batch.payload()));
    }
    scratch.clear();
    compression::decompress(batch.compression(), batch.payload(), scratch, bytes_max)?;
    Ok(Records::new(batch, scratch))
}

#[cold]
fn invalid(message: &str) -> Error {
    Error::new(Code::InvalidBatch, message)
}
