//! The record batch in Kafka's format v2: a 61-byte big-endian header, viewed in place, followed by the
//! records.
//!
//! A batch is stored byte for byte as the producer sent it. The leader patches only the base offset and the
//! leader epoch, which the checksum does not cover, and a max timestamp that disagrees with the records. A
//! view never decompresses or allocates, and checks every length.
//!
//! ```text
//!  0 base offset i64        16 magic i8 (2)          27 base timestamp i64    51 producer epoch i16
//!  8 batch length i32       17 CRC-32C u32 of 21..   35 max timestamp i64     53 base sequence i32
//! 12 leader epoch i32       21 attributes i16        43 producer id i64       57 record count i32
//!                           23 last offset delta i32                          61 records
//! ```
//! The length counts from the leader epoch on. The checksum does not cover the offset, length, epoch or
//! magic.
//! Source: Kafka's `DefaultRecordBatch`, KIP-98.

mod builder;
#[cfg(feature = "compression")]
mod compressed;
mod control;
#[cfg(feature = "compression")]
pub(crate) mod rewrite;
mod run;
#[cfg(test)]
pub(crate) mod tests;
mod validate;

pub use builder::{BatchBuilder, Sequence};
#[cfg(feature = "compression")]
#[doc(hidden)]
pub use compressed::CompressedValidator;
pub(crate) use control::{control_batch, has_control_attribute, transactional_producer};
pub use run::{Batches, Stop};
pub use validate::{Times, check_produced, validate_produced};

use crate::error::{Code, Error, Result};
use crate::ids::{Offset, ProducerId, UnixMillis};
use crate::limits::BATCH_BYTES_HARD_MAX;
use std::fmt;
use zerocopy::big_endian::{I16, I32, I64, U16, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The size of the batch header in bytes.
pub const BATCH_HEADER_BYTES: usize = size_of::<Header>();
/// The only message format version that Flumen supports.
pub const BATCH_MAGIC: u8 = 2;

/// The bytes that the length field does not count: the base offset and the length field itself.
const LENGTH_STARTS: usize = 12;
/// The start of the checksummed part, which is the attributes field.
pub(crate) const CRC_STARTS: usize = 21;

const ATTRIBUTE_CODEC: u16 = 0b111;
const ATTRIBUTE_APPEND_TIME: u16 = 1 << 3;
const ATTRIBUTE_TRANSACTIONAL: u16 = 1 << 4;
const ATTRIBUTE_CONTROL: u16 = 1 << 5;
const ATTRIBUTE_DELETE_HORIZON: u16 = 1 << 6;

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug)]
#[repr(C)]
struct Header {
    base_offset: I64,
    length: I32,
    leader_epoch: I32,
    magic: u8,
    crc: U32,
    attributes: U16,
    last_offset_delta: I32,
    base_timestamp: I64,
    max_timestamp: I64,
    producer_id: I64,
    producer_epoch: I16,
    base_sequence: I32,
    record_count: I32,
}

const _: () = assert!(BATCH_HEADER_BYTES == 61, "Kafka's header is 61 bytes");

/// The compression codec of a batch's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// RFC 1952.
    Gzip,
    /// Snappy in the framing of the Java library that Kafka's clients use.
    Snappy,
    /// An LZ4 frame.
    Lz4,
    /// A Zstandard frame (KIP-110).
    Zstd,
}

impl Compression {
    /// All codecs, by number.
    pub const ALL: [Compression; 5] =
        [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

    /// Kafka's name for the codec, as in `compression.type`.
    pub fn name(self) -> &'static str {
        match self {
            Compression::None => "none",
            Compression::Gzip => "gzip",
            Compression::Snappy => "snappy",
            Compression::Lz4 => "lz4",
            Compression::Zstd => "zstd",
        }
    }

    /// Looks up a codec by its Kafka name.
    pub fn from_name(name: &str) -> Option<Compression> {
        Compression::ALL.into_iter().find(|codec| codec.name() == name)
    }

    fn of_attributes(attributes: u16) -> Option<Compression> {
        Compression::ALL.get(usize::from(attributes & ATTRIBUTE_CODEC)).copied()
    }
}

/// A zero-copy view of one complete batch. Its framing is valid (see [`BatchView::parse`]). The checksum and
/// the records are checked separately, by [`BatchView::check_crc`] and [`validate_produced`].
#[derive(Clone, Copy)]
pub struct BatchView<'a> {
    header: &'a Header,
    bytes: &'a [u8],
}

impl<'a> BatchView<'a> {
    /// Views the batch at the start of `bytes`, which may hold more data after it. Fails with `InvalidBatch`
    /// if the batch is truncated or its framing is invalid: magic, length, codec, or a negative offset or
    /// count.
    #[inline]
    pub fn parse(bytes: &'a [u8]) -> Result<BatchView<'a>> {
        BatchView::peek(bytes)?.ok_or_else(|| truncated(bytes.len()))
    }

    /// Like [`BatchView::parse`], but `None` when more bytes are needed.
    #[inline]
    pub fn peek(bytes: &'a [u8]) -> Result<Option<BatchView<'a>>> {
        let Ok((header, _)) = Header::ref_from_prefix(bytes) else { return Ok(None) };
        let total = header.total_bytes()?;
        Ok(bytes.get(..total).map(|bytes| BatchView { header, bytes }))
    }

    /// The offset of the first record. Producers send 0.
    pub fn base_offset(&self) -> Offset {
        Offset(self.header.base_offset.get() as u64)
    }

    /// The size of the batch in bytes, including the header.
    pub fn total_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The epoch of the leader that appended the batch. Producers send -1.
    pub fn leader_epoch(&self) -> i32 {
        self.header.leader_epoch.get()
    }

    /// The CRC-32C that the producer wrote over everything from the attributes on.
    pub fn crc(&self) -> u32 {
        self.header.crc.get()
    }

    /// The raw attribute bits.
    pub fn attributes(&self) -> u16 {
        self.header.attributes.get()
    }

    /// How the records are compressed.
    #[inline]
    pub fn compression(&self) -> Compression {
        Compression::of_attributes(self.attributes()).expect("parse rejects unknown codecs")
    }

    /// Whether the batch belongs to a transaction.
    pub fn is_transactional(&self) -> bool {
        self.attributes() & ATTRIBUTE_TRANSACTIONAL != 0
    }

    /// Whether the batch holds a control record (a transaction marker) instead of user records.
    pub fn is_control(&self) -> bool {
        self.attributes() & ATTRIBUTE_CONTROL != 0
    }

    /// Whether the batch uses `LogAppendTime`: every record's timestamp is the max timestamp, which the
    /// leader set.
    pub fn is_append_time(&self) -> bool {
        self.attributes() & ATTRIBUTE_APPEND_TIME != 0
    }

    /// The last record's offset minus the first's.
    pub fn last_offset_delta(&self) -> u32 {
        self.header.last_offset_delta.get() as u32
    }

    /// The offset of the last record.
    pub fn last_offset(&self) -> Offset {
        self.base_offset().plus(u64::from(self.last_offset_delta()))
    }

    /// The offset after the last record, where the next batch starts.
    pub fn next_offset(&self) -> Offset {
        self.last_offset().plus(1)
    }

    /// The timestamp that the records' timestamp deltas are relative to.
    pub fn base_timestamp(&self) -> UnixMillis {
        UnixMillis(self.header.base_timestamp.get())
    }

    /// The largest record timestamp according to the header. Some producers leave the max timestamp at -1
    /// (sarama before 1.45.1), so the base timestamp is taken into account too.
    #[inline]
    pub fn max_timestamp(&self) -> UnixMillis {
        let declared = self.header.max_timestamp.get();
        // With `LogAppendTime` the base timestamp is still the producer's. In a rewritten batch it may be that
        // of a removed record or Kafka's delete horizon, and the cleaner has set the max timestamp.
        UnixMillis(if self.is_append_time() || self.is_rewritten() {
            declared
        } else {
            declared.max(self.header.base_timestamp.get())
        })
    }

    /// The id of the idempotent producer; `None` for a producer without idempotence.
    pub fn producer_id(&self) -> Option<ProducerId> {
        let id = self.header.producer_id.get();
        (id >= 0).then_some(ProducerId(id))
    }

    /// The producer's epoch; -1 without a producer id.
    pub fn producer_epoch(&self) -> i16 {
        self.header.producer_epoch.get()
    }

    /// The first record's sequence; -1 without a producer id.
    pub fn base_sequence(&self) -> i32 {
        self.header.base_sequence.get()
    }

    /// The last record's sequence, which wraps from `i32::MAX` to 0; -1 without a base sequence.
    pub fn last_sequence(&self) -> i32 {
        match self.base_sequence() {
            negative if negative < 0 => -1,
            base => base.wrapping_add(self.last_offset_delta() as i32) & i32::MAX,
        }
    }

    /// The record count in the header. It is zero in the empty batches that compaction leaves.
    pub fn record_count(&self) -> u32 {
        self.header.record_count.get() as u32
    }

    /// Whether compaction has removed records, so that some of the batch's offsets have none.
    pub fn has_gaps(&self) -> bool {
        self.record_count() <= self.last_offset_delta()
    }

    /// Whether compaction has changed the batch since it was produced.
    pub fn is_rewritten(&self) -> bool {
        self.has_gaps() || self.has_delete_horizon()
    }

    /// Whether Kafka's cleaner has replaced the base timestamp with the time at which tombstones may go.
    pub fn has_delete_horizon(&self) -> bool {
        self.attributes() & ATTRIBUTE_DELETE_HORIZON != 0
    }

    /// The whole batch.
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// What follows the header: the records, compressed or not.
    pub fn payload(&self) -> &'a [u8] {
        &self.bytes[BATCH_HEADER_BYTES..]
    }

    /// Verifies the producer's checksum. Fails with `BatchChecksum` on a mismatch.
    pub fn check_crc(&self) -> Result<()> {
        let computed = crc32c::crc32c(&self.bytes[CRC_STARTS..]);
        if computed == self.crc() {
            return Ok(());
        }
        Err(Error::new(
            Code::BatchChecksum,
            format!(
                "the batch's CRC-32C is {computed:08x} but its header says {:08x}: it was corrupted in \
                 transit; send it again",
                self.crc()
            ),
        ))
    }
}

impl fmt::Debug for BatchView<'_> {
    /// Prints only the header, since the records may be megabytes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.header.fmt(f)
    }
}

enum HeaderFault {
    Magic,
    Length,
    Negative,
    Codec,
}

impl Header {
    /// Validates the header's fields and returns the size of the batch in bytes.
    #[inline]
    fn total_bytes(&self) -> Result<usize> {
        let total = (self.length.get() as u32 as usize).saturating_add(LENGTH_STARTS);
        let fault = if self.magic != BATCH_MAGIC {
            HeaderFault::Magic
        } else if !(BATCH_HEADER_BYTES..=BATCH_BYTES_HARD_MAX).contains(&total) {
            HeaderFault::Length
        } else if self.base_offset.get() < 0
            || self.last_offset_delta.get() < 0
            || self.record_count.get() < 0
        {
            HeaderFault::Negative
        } else if Compression::of_attributes(self.attributes.get()).is_none() {
            HeaderFault::Codec
        } else {
            return Ok(total);
        };
        Err(self.error(fault))
    }

    #[cold]
    fn error(&self, fault: HeaderFault) -> Error {
        invalid(match fault {
            HeaderFault::Magic => format!(
                "the batch has magic {}, but only message format 2 is supported; use a client for \
                 Kafka 0.11 or later",
                self.magic
            ),
            HeaderFault::Length => format!(
                "the batch's length field is {}; a batch must be {BATCH_HEADER_BYTES} to \
                 {BATCH_BYTES_HARD_MAX} bytes",
                self.length
            ),
            HeaderFault::Negative => {
                "the batch's base offset, last offset delta or record count is negative".to_owned()
            }
            HeaderFault::Codec => format!(
                "the batch has unknown compression codec {}; supported codecs are 0 to 4: none, gzip, \
                 snappy, lz4, zstd",
                self.attributes.get() & ATTRIBUTE_CODEC
            ),
        })
    }
}

/// Assigns a batch its base offset and leader epoch. The checksum does not cover them, and stays valid.
///
/// # Panics
/// If `batch` is shorter than a header, or a number does not fit Kafka's signed fields. The caller must have
/// parsed the batch.
#[inline]
pub fn assign(batch: &mut [u8], base_offset: Offset, leader_epoch: u32) {
    let header = header_mut(batch);
    header.base_offset = I64::new(i64::try_from(base_offset.0).expect("offsets stay below 2^63"));
    header.leader_epoch = I32::new(i32::try_from(leader_epoch).expect("leader epochs stay below 2^31"));
}

/// Stamps a batch for a topic with `message.timestamp.type=LogAppendTime`: sets the attribute bit and the max
/// timestamp, and recomputes the checksum.
///
/// # Panics
/// If `batch` is not exactly one batch. The caller must have parsed it.
pub fn stamp_append_time(batch: &mut [u8], now: UnixMillis) {
    let header = header_mut(batch);
    header.attributes |= U16::new(ATTRIBUTE_APPEND_TIME);
    header.max_timestamp = I64::new(now.0);
    assert_eq!(header.total_bytes(), Ok(batch.len()), "the slice is exactly one batch");
    write_crc(batch);
}

/// Sets the header's max timestamp to `newest` and recomputes the checksum, if the producer sent a different
/// value. Kafka does the same, so that readers can rely on the header alone.
///
/// # Panics
/// If `batch` is not exactly one batch. The caller must have parsed it.
pub fn correct_max_timestamp(batch: &mut [u8], newest: UnixMillis) {
    let header = header_mut(batch);
    if header.max_timestamp.get() != newest.0 {
        header.max_timestamp = I64::new(newest.0);
        assert_eq!(header.total_bytes(), Ok(batch.len()), "the slice is exactly one batch");
        write_crc(batch);
    }
}

fn header_mut(batch: &mut [u8]) -> &mut Header {
    Header::mut_from_prefix(batch).expect("a parsed batch has a whole header").0
}

fn write_crc(batch: &mut [u8]) {
    let crc = crc32c::crc32c(&batch[CRC_STARTS..]);
    header_mut(batch).crc = U32::new(crc);
}

#[cold]
fn invalid(message: impl Into<String>) -> Error {
    Error::new(Code::InvalidBatch, message)
}

#[cold]
fn truncated(have: usize) -> Error {
    invalid(format!("the batch is truncated after {have} bytes; send exactly one complete batch"))
}
