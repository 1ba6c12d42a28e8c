//! The encoding of primitive values: little-endian integers, strings and lists with a u32 count, and Flumen's
//! ids. Decoding is bounded: a count is accepted only if that many values of the minimum size fit the
//! remaining input.

use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{
    Code, Error, NodeId, Offset, ProducerId, RaftGroupId, Result, ShardId, TopicId, UnixMillis,
};
use uuid::Uuid;
use zerocopy::little_endian::{I16, I32, I64, U16, U32, U64};
use zerocopy::{FromBytes, Immutable, KnownLayout, Unaligned};

/// A cursor in a frame body.
pub(crate) struct Reader<'a> {
    body: &'a Bytes,
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(crate) fn new(body: &'a Bytes) -> Reader<'a> {
        Reader { body, rest: body }
    }

    pub(crate) fn read<T: Field>(&mut self) -> Result<T> {
        T::get(self)
    }

    /// Returns a fixed-size value without copying.
    pub(crate) fn view<T: FromBytes + KnownLayout + Immutable + Unaligned>(&mut self) -> Result<&'a T> {
        let (value, rest) = T::ref_from_prefix(self.rest).map_err(|_| truncated())?;
        self.rest = rest;
        Ok(value)
    }

    /// Returns the remaining bytes, sharing the body's memory.
    pub(crate) fn tail(&mut self) -> Bytes {
        let tail = self.body.slice_ref(self.rest);
        self.rest = &[];
        tail
    }

    /// Whether all bytes have been read.
    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Fails if any bytes remain.
    pub(crate) fn finish(&self) -> Result<()> {
        match self.rest.len() {
            0 => Ok(()),
            left => Err(malformed(format!(
                "the message has {left} trailing bytes; use the negotiated protocol version"
            ))),
        }
    }

    fn read_count(&mut self, item_bytes_min: usize) -> Result<usize> {
        let count = self.view::<U32>()?.get() as usize;
        let fits = self.rest.len() / item_bytes_min.max(1);
        if count > fits { Err(truncated()) } else { Ok(count) }
    }

    fn bytes(&mut self) -> Result<&'a [u8]> {
        let count = self.read_count(1)?;
        let (bytes, rest) = self.rest.split_at(count);
        self.rest = rest;
        Ok(bytes)
    }
}

/// A value that can be encoded in a body.
pub(crate) trait Field: Sized {
    /// The minimum encoded size.
    const BYTES_MIN: usize;

    fn put(&self, out: &mut BytesMut);
    fn get(reader: &mut Reader<'_>) -> Result<Self>;
}

/// Implements [`Field`] for numbers: `type = wire type, encode, decode`.
macro_rules! number {
    ($($own:ty = $wire:ty, $out:expr, $in:expr;)*) => {$(
        impl $crate::fields::Field for $own {
            const BYTES_MIN: usize = size_of::<$wire>();

            fn put(&self, out: &mut bytes::BytesMut) {
                let number: $wire = $out(self);
                bytes::BufMut::put_slice(out, zerocopy::IntoBytes::as_bytes(&number));
            }

            fn get(reader: &mut $crate::fields::Reader<'_>) -> flumen_model::Result<Self> {
                $in(*reader.view::<$wire>()?)
            }
        }
    )*};
}
pub(crate) use number;

number! {
    u8 = u8, |own: &u8| *own, Ok;
    u16 = U16, |own: &u16| U16::new(*own), |wire: U16| Ok(wire.get());
    u32 = U32, |own: &u32| U32::new(*own), |wire: U32| Ok(wire.get());
    u64 = U64, |own: &u64| U64::new(*own), |wire: U64| Ok(wire.get());
    i16 = I16, |own: &i16| I16::new(*own), |wire: I16| Ok(wire.get());
    i32 = I32, |own: &i32| I32::new(*own), |wire: I32| Ok(wire.get());
    bool = u8, |own: &bool| u8::from(*own), flag;
    RaftGroupId = U64, |own: &RaftGroupId| U64::new(own.0), |wire: U64| Ok(RaftGroupId(wire.get()));
    Offset = U64, |own: &Offset| U64::new(own.0), |wire: U64| Ok(Offset(wire.get()));
    flumen_model::PartitionNumber = U32, |own: &Self| U32::new(own.0), |wire: U32| Ok(Self(wire.get()));
    NodeId = U32, |own: &NodeId| U32::new(own.0), |wire: U32| Ok(NodeId(wire.get()));
    ShardId = U16, |own: &ShardId| U16::new(own.0), |wire: U16| Ok(ShardId(wire.get()));
    ProducerId = I64, |own: &ProducerId| I64::new(own.0), |wire: I64| Ok(ProducerId(wire.get()));
    UnixMillis = I64, |own: &UnixMillis| I64::new(own.0), |wire: I64| Ok(UnixMillis(wire.get()));
    Uuid = [u8; 16], |own: &Uuid| own.into_bytes(), |wire| Ok(Uuid::from_bytes(wire));
    TopicId = [u8; 16], |own: &TopicId| own.0.into_bytes(), |wire| Ok(TopicId(Uuid::from_bytes(wire)));
    Option<Offset> = U64, |own: &Option<Offset>| U64::new(own.map_or(u64::MAX, |offset| offset.0)),
        |wire: U64| Ok((wire.get() != u64::MAX).then_some(Offset(wire.get())));
    Option<NodeId> = U32, |own: &Option<NodeId>| U32::new(own.map_or(0, |node| node.0)),
        |wire: U32| Ok((wire.get() != 0).then_some(NodeId(wire.get())));
    Option<ShardId> = U16, |own: &Option<ShardId>| U16::new(own.map_or(u16::MAX, |shard| shard.0)),
        |wire: U16| Ok((wire.get() != u16::MAX).then_some(ShardId(wire.get())));
    Option<UnixMillis> = I64, |own: &Option<UnixMillis>| I64::new(own.map_or(-1, |time| time.0)),
        |wire: I64| Ok((wire.get() != -1).then_some(UnixMillis(wire.get())));
}

fn flag(wire: u8) -> Result<bool> {
    match wire {
        0 | 1 => Ok(wire == 1),
        other => Err(malformed(format!("a boolean must be 0 or 1, not {other}"))),
    }
}

impl Field for Bytes {
    const BYTES_MIN: usize = 4;

    fn put(&self, out: &mut BytesMut) {
        out.put_u32_le(count_of(self.len()));
        out.put_slice(self);
    }

    fn get(reader: &mut Reader<'_>) -> Result<Bytes> {
        reader.bytes().map(|bytes| reader.body.slice_ref(bytes))
    }
}

impl Field for String {
    const BYTES_MIN: usize = 4;

    fn put(&self, out: &mut BytesMut) {
        out.put_u32_le(count_of(self.len()));
        out.put_slice(self.as_bytes());
    }

    fn get(reader: &mut Reader<'_>) -> Result<String> {
        let text = std::str::from_utf8(reader.bytes()?).map_err(|_| malformed("a string is not UTF-8"))?;
        Ok(text.to_string())
    }
}

impl<T: Field> Field for Vec<T> {
    const BYTES_MIN: usize = 4;

    fn put(&self, out: &mut BytesMut) {
        out.put_u32_le(count_of(self.len()));
        self.iter().for_each(|item| item.put(out));
    }

    fn get(reader: &mut Reader<'_>) -> Result<Vec<T>> {
        let count = reader.read_count(T::BYTES_MIN)?;
        // Grow as items are decoded: a value may be larger in memory than on the wire.
        let mut items = Vec::new();
        for _ in 0..count {
            items.push(reader.read()?);
        }
        Ok(items)
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    const BYTES_MIN: usize = A::BYTES_MIN + B::BYTES_MIN;

    fn put(&self, out: &mut BytesMut) {
        self.0.put(out);
        self.1.put(out);
    }

    fn get(reader: &mut Reader<'_>) -> Result<(A, B)> {
        Ok((reader.read()?, reader.read()?))
    }
}

fn count_of(len: usize) -> u32 {
    u32::try_from(len).expect("a frame's contents are far below 4 GiB")
}

#[cold]
pub(crate) fn malformed(message: impl Into<String>) -> Error {
    Error::new(Code::InvalidRequest, message)
}

#[cold]
pub(crate) fn truncated() -> Error {
    malformed("the message is truncated")
}
