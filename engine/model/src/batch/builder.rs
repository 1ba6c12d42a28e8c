//! The batch builder, for clients and tests. It produces the same bytes as Kafka's producers, and reuses the
//! memory of a finished batch once all references to that batch are dropped. It does not assign offsets; the
//! leader does.

use super::{BATCH_HEADER_BYTES, BATCH_MAGIC, Compression, Header, header_mut, invalid, write_crc};
use crate::compression;
use crate::error::{Code, Error, Result};
use crate::ids::{ProducerId, UnixMillis};
use crate::limits::BATCH_BYTES_HARD_MAX;
use crate::varint;
use bytes::{BufMut, Bytes, BytesMut};
use zerocopy::big_endian::{I16, I32, I64, U16, U32};

/// The idempotence fields of a batch (KIP-98). The leader uses them to drop duplicates and reject gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sequence {
    /// The producer id that the cluster assigned.
    pub producer_id: ProducerId,
    /// The producer's epoch. A producer with an older epoch is fenced.
    pub producer_epoch: i16,
    /// The first record's sequence in its partition; wraps from `i32::MAX` to 0.
    pub base_sequence: i32,
}

/// Accumulates records into one batch.
#[derive(Debug)]
pub struct BatchBuilder {
    compression: Compression,
    bytes_max: usize,
    /// The header and the uncompressed records. Empty while there is no record.
    open: BytesMut,
    /// The header and compressed records of the last finished batch, kept so that the allocation can be
    /// reused.
    packed: BytesMut,
    count: u32,
    base_timestamp: i64,
    max_timestamp: i64,
    sequence: Option<Sequence>,
    is_transactional: bool,
}

impl BatchBuilder {
    /// Creates a builder for batches of at most `bytes_max` bytes before compression, capped at
    /// [`BATCH_BYTES_HARD_MAX`]. Fails with `Unsupported` if compression is requested and this build has no
    /// codecs.
    pub fn new(bytes_max: usize, compression: Compression) -> Result<BatchBuilder> {
        compression::check_available(compression)?;
        Ok(BatchBuilder {
            compression,
            bytes_max: bytes_max.min(BATCH_BYTES_HARD_MAX),
            open: BytesMut::new(),
            packed: BytesMut::new(),
            count: 0,
            base_timestamp: 0,
            max_timestamp: 0,
            sequence: None,
            is_transactional: false,
        })
    }

    /// Replaces the limit before compression, without the cap of [`BatchBuilder::new`]. The caller must
    /// expect a finished batch that is too large for any topic.
    #[must_use]
    pub fn with_uncompressed_limit(self, bytes_max: usize) -> BatchBuilder {
        BatchBuilder { bytes_max, ..self }
    }

    /// Appends a record and returns the size of the batch so far. A null value is a tombstone, which differs
    /// from an empty value.
    ///
    /// Fails with `BatchTooLarge`, and appends nothing, if the record does not fit. Finish the batch and
    /// retry, unless the batch [is empty](BatchBuilder::is_empty): then the record is too large for any
    /// batch.
    pub fn append(
        &mut self,
        timestamp: UnixMillis,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[(&[u8], Option<&[u8]>)],
    ) -> Result<usize> {
        let base = if self.count == 0 { timestamp.0 } else { self.base_timestamp };
        let timestamp_delta = timestamp.0.checked_sub(base).ok_or_else(far_apart)?;
        let body = body_bytes(timestamp_delta, self.count, key, value, headers);
        let size = self.bytes().max(BATCH_HEADER_BYTES) + varint::bytes_of(body as i64) + body;
        if size > self.bytes_max {
            return Err(too_large(size, self.bytes_max));
        }
        self.begin(timestamp);
        self.max_timestamp = self.max_timestamp.max(timestamp.0);
        varint::put(&mut self.open, body as i64);
        put_body(&mut self.open, timestamp_delta, self.count, key, value, headers);
        self.count += 1;
        debug_assert_eq!(self.open.len(), size, "the predicted size matches the bytes written");
        Ok(size)
    }

    /// The size of the batch so far, before compression; 0 while it is empty.
    pub fn bytes(&self) -> usize {
        self.open.len()
    }

    /// The number of records so far.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Whether the batch has no records.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Sets the idempotence fields of the batch that is being built.
    pub fn set_sequence(&mut self, sequence: Sequence) {
        self.sequence = Some(sequence);
    }

    /// Sets whether this and all later batches belong to a transaction of their producer.
    pub fn set_transactional(&mut self, is_transactional: bool) {
        self.is_transactional = is_transactional;
    }

    /// Returns the finished batch and resets the builder. Records that compression does not shrink stay
    /// uncompressed.
    ///
    /// # Panics
    /// If the batch is empty.
    pub fn finish(&mut self) -> Bytes {
        assert!(!self.is_empty(), "a batch has at least one record");
        let codec = self.pack();
        let out = if codec == Compression::None { &mut self.open } else { &mut self.packed };
        let mut batch = out.split();
        self.write_header(&mut batch, codec);
        self.open.clear();
        self.packed.clear();
        self.count = 0;
        self.sequence = None;
        batch.freeze()
    }

    /// Like [`BatchBuilder::finish`], and builds the next batch in `spare`. The returned buffer can be a
    /// spare once the batch is dropped, so a caller with several batches in flight allocates nothing.
    pub fn finish_and_swap(&mut self, mut spare: BytesMut) -> (Bytes, BytesMut) {
        spare.clear();
        (self.finish(), std::mem::replace(&mut self.open, spare))
    }

    fn begin(&mut self, timestamp: UnixMillis) {
        if self.count > 0 {
            return;
        }
        self.base_timestamp = timestamp.0;
        self.max_timestamp = timestamp.0;
        // Reclaims the memory of finished batches that are no longer referenced.
        self.open.reserve(BATCH_HEADER_BYTES);
        self.open.put_bytes(0, BATCH_HEADER_BYTES);
    }

    /// Compresses the records into `packed`, and returns the codec to send them with.
    fn pack(&mut self) -> Compression {
        if self.compression == Compression::None {
            return Compression::None;
        }
        self.packed.put_bytes(0, BATCH_HEADER_BYTES);
        compression::compress(self.compression, &self.open[BATCH_HEADER_BYTES..], &mut self.packed);
        if self.packed.len() < self.open.len() { self.compression } else { Compression::None }
    }

    fn write_header(&self, batch: &mut [u8], codec: Compression) {
        let producer = self.sequence.unwrap_or(Sequence {
            producer_id: ProducerId(-1),
            producer_epoch: -1,
            base_sequence: -1,
        });
        let length = batch.len() - super::LENGTH_STARTS;
        *header_mut(batch) = Header {
            base_offset: I64::new(0),
            length: I32::new(length as i32),
            leader_epoch: I32::new(-1),
            magic: BATCH_MAGIC,
            crc: U32::new(0),
            attributes: U16::new(
                codec as u16 | if self.is_transactional { super::ATTRIBUTE_TRANSACTIONAL } else { 0 },
            ),
            last_offset_delta: I32::new(self.count as i32 - 1),
            base_timestamp: I64::new(self.base_timestamp),
            max_timestamp: I64::new(self.max_timestamp),
            producer_id: I64::new(producer.producer_id.0),
            producer_epoch: I16::new(producer.producer_epoch),
            base_sequence: I32::new(producer.base_sequence),
            record_count: I32::new(self.count as i32),
        };
        write_crc(batch);
    }
}

/// The size of a record, excluding its length prefix.
#[inline]
pub(super) fn body_bytes(
    timestamp_delta: i64,
    offset_delta: u32,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: &[(&[u8], Option<&[u8]>)],
) -> usize {
    let attributes = 1;
    attributes
        + varint::bytes_of(timestamp_delta)
        + varint::bytes_of(i64::from(offset_delta))
        + nullable_bytes(key)
        + nullable_bytes(value)
        + varint::bytes_of(headers.len() as i64)
        + headers
            .iter()
            .map(|(name, value)| nullable_bytes(Some(name)) + nullable_bytes(*value))
            .sum::<usize>()
}

fn nullable_bytes(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(1, |bytes| varint::bytes_of(bytes.len() as i64) + bytes.len())
}

#[inline]
pub(super) fn put_body(
    out: &mut BytesMut,
    timestamp_delta: i64,
    offset_delta: u32,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: &[(&[u8], Option<&[u8]>)],
) {
    out.put_u8(0);
    varint::put(out, timestamp_delta);
    varint::put(out, i64::from(offset_delta));
    put_nullable(out, key);
    put_nullable(out, value);
    varint::put(out, headers.len() as i64);
    for (name, value) in headers {
        put_nullable(out, Some(name));
        put_nullable(out, *value);
    }
}

#[inline]
fn put_nullable(out: &mut BytesMut, bytes: Option<&[u8]>) {
    varint::put(out, bytes.map_or(-1, |bytes| bytes.len() as i64));
    out.put_slice(bytes.unwrap_or_default());
}

#[cold]
fn far_apart() -> Error {
    invalid("the record's timestamp is too far from the batch's base timestamp; start a new batch")
}

#[cold]
fn too_large(bytes: usize, bytes_max: usize) -> Error {
    Error::new(
        Code::BatchTooLarge,
        format!(
            "with this record the batch would have {bytes} bytes, over the limit of {bytes_max}; send \
             smaller records or batches"
        ),
    )
}
