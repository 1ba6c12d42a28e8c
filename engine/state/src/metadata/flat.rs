//! The little-endian codec that the commands and snapshots of all state machines share: a bounds-checked
//! reader and a few writers. Lengths are untrusted: nothing is allocated or skipped until the bytes are known
//! to be present.

use bytes::{BufMut, BytesMut};
use flumen_model::node::transactions::ProducerEpoch;
use flumen_model::{Code, Error, ProducerId, Result, TopicId};
use uuid::Uuid;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// Describes the input, for error messages and the error code.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadContext {
    /// The input's name in messages, such as "metadata snapshot".
    pub(crate) what: &'static str,
    /// [`Code::Corrupt`] for stored data, [`Code::InvalidRequest`] for a command.
    pub(crate) malformed: Code,
}

/// A sequential, bounds-checked reader.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
    reading: ReadContext,
}

impl<'a> Reader<'a> {
    /// A reader of all of `bytes`.
    pub(crate) fn new(bytes: &'a [u8], reading: ReadContext) -> Reader<'a> {
        Reader { rest: bytes, reading }
    }

    /// An error that names the input and what is wrong with it.
    pub(crate) fn malformed(&self, why: &str) -> Error {
        Error::new(self.reading.malformed, format!("the {} is malformed: {why}", self.reading.what))
    }

    /// The next `len` bytes.
    pub(crate) fn bytes(&mut self, len: usize) -> Result<&'a [u8]> {
        let (bytes, rest) =
            self.rest.split_at_checked(len).ok_or_else(|| self.malformed("it is truncated"))?;
        self.rest = rest;
        Ok(bytes)
    }

    /// The next fixed-size structure.
    pub(crate) fn fixed<T: FromBytes + KnownLayout + Immutable + Unaligned>(&mut self) -> Result<&'a T> {
        let bytes = self.bytes(size_of::<T>())?;
        Ok(T::ref_from_bytes(bytes).expect("an unaligned view of exactly its own size"))
    }

    /// The next byte.
    pub(crate) fn u8(&mut self) -> Result<u8> {
        Ok(*self.fixed::<u8>()?)
    }

    /// The next `u16`.
    pub(crate) fn u16(&mut self) -> Result<u16> {
        Ok(self.fixed::<zerocopy::little_endian::U16>()?.get())
    }

    /// The next `u32`.
    pub(crate) fn u32(&mut self) -> Result<u32> {
        Ok(self.fixed::<zerocopy::little_endian::U32>()?.get())
    }

    /// The next `i32`.
    pub(crate) fn i32(&mut self) -> Result<i32> {
        Ok(self.fixed::<zerocopy::little_endian::I32>()?.get())
    }

    /// The next `u64`.
    pub(crate) fn u64(&mut self) -> Result<u64> {
        Ok(self.fixed::<zerocopy::little_endian::U64>()?.get())
    }

    /// The next `i64`.
    pub(crate) fn i64(&mut self) -> Result<i64> {
        Ok(self.fixed::<zerocopy::little_endian::I64>()?.get())
    }

    /// The next byte, which must be 0 or 1.
    pub(crate) fn flag(&mut self) -> Result<bool> {
        match self.u8()? {
            byte @ (0 | 1) => Ok(byte == 1),
            _ => Err(self.malformed("a flag is neither 0 nor 1")),
        }
    }

    /// A flag, followed by a value if it is set.
    pub(crate) fn option<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<Option<T>> {
        self.flag()?.then(|| read(self)).transpose()
    }

    /// The next producer id and epoch.
    pub(crate) fn producer(&mut self) -> Result<ProducerEpoch> {
        Ok(ProducerEpoch { id: ProducerId(self.i64()?), epoch: self.u16()? as i16 })
    }

    /// A list in strictly ascending order of `key`.
    pub(crate) fn sorted<T, K: Ord + ?Sized>(
        &mut self,
        read: impl Fn(&mut Self) -> Result<T>,
        key: impl Fn(&T) -> &K,
    ) -> Result<Vec<T>> {
        let items: Vec<T> = self.list(read)?;
        match items.is_sorted_by(|one, next| key(one) < key(next)) {
            true => Ok(items),
            false => Err(self.malformed("a list is out of order")),
        }
    }

    /// The next topic id: 16 bytes in the order of its text form.
    pub(crate) fn topic_id(&mut self) -> Result<TopicId> {
        Ok(TopicId(self.uuid()?))
    }

    /// The next UUID: 16 bytes in the order of its text form.
    pub(crate) fn uuid(&mut self) -> Result<Uuid> {
        Ok(Uuid::from_bytes(*self.fixed::<[u8; 16]>()?))
    }

    /// The next value, read by a decoder that returns how many bytes it consumed.
    pub(crate) fn part<T>(&mut self, decode: impl FnOnce(&'a [u8]) -> Result<(T, usize)>) -> Result<T> {
        let (part, len) = decode(self.rest)?;
        self.bytes(len)?;
        Ok(part)
    }

    /// A command's header: its kind and version.
    pub(crate) fn head(&mut self) -> Result<(u16, u16)> {
        Ok((self.u16()?, self.u16()?))
    }

    /// The error for a kind or version that this release does not support.
    pub(crate) fn unsupported(&self, kind: u16, version: u16) -> Error {
        let what = self.reading.what;
        let message = format!(
            "this release does not support a {what} of kind {kind}, version {version}; upgrade to \
                 a newer release"
        );
        Error::new(Code::Unsupported, message)
    }

    /// A count of items of at least `item_bytes` each. It is rejected if that many cannot follow, so a vector
    /// reserved for it is never larger than the input.
    pub(crate) fn count(&mut self, item_bytes: usize) -> Result<usize> {
        let count = self.u32()? as usize;
        match count.checked_mul(item_bytes) {
            Some(bytes) if bytes <= self.rest.len() => Ok(count),
            _ => Err(self.malformed("a count exceeds the remaining bytes")),
        }
    }

    /// A count followed by that many non-empty items. Memory use grows only with the bytes read.
    pub(crate) fn list<T, L: FromIterator<T>>(&mut self, read: impl Fn(&mut Self) -> Result<T>) -> Result<L> {
        (0..self.count(1)?).map(|_| read(self)).collect()
    }

    /// A string: `u32` length and UTF-8.
    pub(crate) fn string(&mut self) -> Result<&'a str> {
        let len = self.u32()? as usize;
        let bytes = self.bytes(len)?;
        std::str::from_utf8(bytes).map_err(|_| self.malformed("a string is not UTF-8"))
    }

    /// Whether all bytes are read.
    pub(crate) fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    /// Checks that all input was consumed. Trailing bytes are an error, not an extension.
    pub(crate) fn end(self) -> Result<()> {
        if self.rest.is_empty() { Ok(()) } else { Err(self.malformed("it has trailing bytes")) }
    }
}

/// Appends a command's header: its kind and version.
pub(crate) fn put_head(out: &mut BytesMut, kind: u16, version: u16) {
    out.put_u16_le(kind);
    out.put_u16_le(version);
}

/// Appends a string: `u32` length and UTF-8.
pub(crate) fn put_string(out: &mut BytesMut, string: &str) {
    put_count(out, string.len());
    out.extend_from_slice(string.as_bytes());
}

/// Appends a count or length as `u32`.
pub(crate) fn put_count(out: &mut BytesMut, count: usize) {
    let count = u32::try_from(count).expect("limits keep every count and length below 4 GiB");
    out.put_u32_le(count);
}

/// Appends a count and the items.
pub(crate) fn put_list<T>(out: &mut BytesMut, items: &[T], put: impl Fn(&mut BytesMut, &T)) {
    put_count(out, items.len());
    items.iter().for_each(|item| put(out, item));
}

/// Appends a flag, and the value if there is one.
pub(crate) fn put_option<T>(out: &mut BytesMut, value: Option<T>, put: impl FnOnce(&mut BytesMut, T)) {
    out.put_u8(value.is_some().into());
    if let Some(value) = value {
        put(out, value);
    }
}

/// Appends a producer id and epoch.
pub(crate) fn put_producer(out: &mut BytesMut, producer: ProducerEpoch) {
    out.put_i64_le(producer.id.0);
    out.put_i16_le(producer.epoch);
}

/// Appends a fixed-size structure.
pub(crate) fn put_fixed<T: IntoBytes + Immutable>(out: &mut BytesMut, fixed: &T) {
    out.extend_from_slice(fixed.as_bytes());
}
