//! The reader of one stored batch. It validates the records and returns each with its stored bytes. It
//! decompresses in steps, and copies only records that span two of them. The record layout is in
//! [`flumen_model::records`].

use flumen_model::batch::{BatchView, Compression};
use flumen_model::error::{Code, Error, Result};
use flumen_model::ids::Offset;
use flumen_model::node::codec::{Decoder, Reader, SlicedCrc, decoder};
use flumen_model::node::limits::ORDINARY_BATCH_BYTES_MAX;

/// The largest decompressed record: the largest batch that the native client opens.
const RECORD_BYTES_MAX: usize = 16 * ORDINARY_BATCH_BYTES_MAX;
/// The most bytes that one step copies.
const COPY_BYTES_MAX: usize = 64 * 1024;
/// The longest encoding of a record's length.
const LENGTH_BYTES_MAX: usize = 5;
/// The estimated costs of parsing a record and hashing a short key, and of starting a decoder or one of its
/// steps.
const RECORD_NANOS: usize = 40;
const DECODER_NANOS: usize = 2_000;
/// The estimated cost of parsing one of a record's headers.
const HEADER_NANOS: usize = 5;

/// One record of a batch.
pub(crate) struct StoredRecord<'a> {
    pub(crate) offset: Offset,
    /// The producer's timestamp, also with `LogAppendTime`.
    pub(crate) timestamp: i64,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) is_tombstone: bool,
    /// The whole record, including its length.
    pub(crate) bytes: &'a [u8],
    headers: usize,
    header_reader: Reader<'a>,
}

impl StoredRecord<'_> {
    /// The value of the last header with this key.
    pub(crate) fn last_header(&self, key: &str) -> Option<&[u8]> {
        let mut reader = self.header_reader;
        let mut found = None;
        for _ in 0..self.headers {
            let (name, value) = (reader.nullable().ok()?, reader.nullable().ok()?);
            found = if name == Some(key.as_bytes()) { value } else { found };
        }
        found
    }

    /// The estimated cost of parsing the record and hashing its key.
    #[inline]
    pub(crate) fn nanos(&self) -> usize {
        RECORD_NANOS + self.key.map_or(0, <[u8]>::len) / 2 + self.headers * HEADER_NANOS
    }
}

pub(crate) enum Step<'a> {
    Record(StoredRecord<'a>),
    /// Some bytes were checksummed, decompressed or copied.
    Progress {
        nanos: usize,
    },
    /// The whole batch is valid.
    End,
}

pub(crate) struct RecordReader<'a> {
    /// Present until the batch's checksum is verified.
    crc: Option<SlicedCrc>,
    payload: Payload<'a>,
    /// The consumed bytes of the payload's current piece.
    position: usize,
    /// A record that spans pieces.
    spanning: Vec<u8>,
    is_spanning_complete: bool,
    parser: RecordParser<'a>,
}

impl<'a> RecordReader<'a> {
    /// The first steps verify the batch's checksum, since a rewritten batch gets a new one that would hide
    /// corruption.
    pub(crate) fn new(batch: BatchView<'a>) -> Result<RecordReader<'a>> {
        Ok(RecordReader {
            crc: Some(SlicedCrc::default()),
            payload: Payload::new(batch)?,
            position: 0,
            spanning: Vec::new(),
            is_spanning_complete: false,
            parser: RecordParser::new(batch),
        })
    }

    /// Returns to the first record. That costs nothing while the reader is in the payload's first piece.
    pub(crate) fn rewind(&mut self) -> Result<()> {
        let batch = self.parser.batch;
        if self.payload.advances > 1 {
            self.payload = Payload::new(batch)?;
        }
        self.spanning.clear();
        self.position = 0;
        self.is_spanning_complete = false;
        self.parser = RecordParser::new(batch);
        Ok(())
    }

    /// The last `bytes` of the record that the latest step returned.
    #[inline]
    pub(crate) fn record_tail(&self, bytes: usize) -> &[u8] {
        let read =
            if self.is_spanning_complete { &self.spanning } else { &self.payload.piece()[..self.position] };
        &read[read.len() - bytes..]
    }

    /// Must not be called again after the end or an error, except after [`RecordReader::rewind`].
    #[inline]
    pub(crate) fn step(&mut self) -> Result<Step<'_>> {
        if self.spanning.is_empty() && self.crc.is_none() {
            let rest = &self.payload.piece()[self.position..];
            if let Some(bytes) = record_bytes(rest)?.filter(|bytes| *bytes <= rest.len()) {
                let record = &self.payload.piece()[self.position..][..bytes];
                self.position += bytes;
                return self.parser.parse(record).map(Step::Record);
            }
        }
        self.step_between_records()
    }

    fn step_between_records(&mut self) -> Result<Step<'_>> {
        if let Some(crc) = &mut self.crc {
            let nanos = crc.step(self.parser.batch.bytes());
            if nanos.is_none() && self.crc.take().is_some_and(|crc| crc.value() != self.parser.batch.crc()) {
                return Err(Error::new(Code::BatchChecksum, "the batch does not match its checksum"));
            }
            return Ok(Step::Progress { nanos: nanos.unwrap_or(0) });
        }

        // The previous step returned a record that borrows this buffer, so it is cleared only now.
        if std::mem::take(&mut self.is_spanning_complete) {
            self.spanning.clear();
            return Ok(Step::Progress { nanos: 0 });
        }

        let rest = &self.payload.piece()[self.position..];
        if rest.is_empty() {
            self.position = 0;
            return match self.payload.advance()? {
                Some(nanos) => Ok(Step::Progress { nanos }),
                None if self.spanning.is_empty() && self.parser.records_left == 0 => Ok(Step::End),
                None => Err(malformed("the batch ends before its last record")),
            };
        }

        // The length itself may span pieces. It is copied byte by byte, so that nothing of the next record is
        // taken.
        let missing = match record_bytes(&self.spanning)? {
            Some(bytes) if bytes > RECORD_BYTES_MAX => return Err(too_large(bytes)),
            Some(bytes) => bytes - self.spanning.len(),
            None => 1,
        };
        let copied = missing.min(rest.len()).min(COPY_BYTES_MAX);
        self.spanning.extend_from_slice(&rest[..copied]);
        self.position += copied;

        if record_bytes(&self.spanning)? != Some(self.spanning.len()) {
            return Ok(Step::Progress { nanos: copied / 4 });
        }
        self.is_spanning_complete = true;
        self.parser.parse(&self.spanning).map(Step::Record)
    }
}

/// The size of the record that `bytes` starts with; `None` if its length is incomplete.
#[inline]
fn record_bytes(bytes: &[u8]) -> Result<Option<usize>> {
    if bytes.len() < LENGTH_BYTES_MAX && bytes.iter().all(|byte| *byte >= 0x80) {
        return Ok(None);
    }
    let mut reader = Reader::new(bytes);
    let body_bytes = reader.len()?;
    Ok(Some(bytes.len() - reader.left() + body_bytes))
}

/// The uncompressed records of a batch, in pieces. An uncompressed batch is a single piece.
struct Payload<'a> {
    stored: &'a [u8],
    decoder: Option<Box<dyn Decoder + 'a>>,
    nanos_per_byte: usize,
    advances: usize,
}

impl<'a> Payload<'a> {
    fn new(batch: BatchView<'a>) -> Result<Payload<'a>> {
        let decoder = match batch.compression() {
            Compression::None => None,
            codec => Some(decoder(codec, batch.payload())?),
        };
        let nanos_per_byte = if batch.compression() == Compression::Gzip { 3 } else { 1 };
        Ok(Payload { stored: batch.payload(), decoder, nanos_per_byte, advances: 0 })
    }

    #[inline]
    fn piece(&self) -> &[u8] {
        self.decoder.as_ref().map_or(self.stored, |decoder| decoder.output())
    }

    /// Moves to the next piece and returns the work that it took, or `None` at the end.
    fn advance(&mut self) -> Result<Option<usize>> {
        let Some(decoder) = &mut self.decoder else { return Ok(None) };
        self.advances += 1;
        Ok(decoder.advance()?.then(|| DECODER_NANOS + decoder.output().len() * self.nanos_per_byte))
    }
}

/// The validation of consecutive records against their batch's header.
struct RecordParser<'a> {
    batch: BatchView<'a>,
    records_left: u32,
    /// The smallest offset delta that the next record may have.
    delta_min: u32,
}

impl<'a> RecordParser<'a> {
    fn new(batch: BatchView<'a>) -> RecordParser<'a> {
        RecordParser { batch, records_left: batch.record_count(), delta_min: 0 }
    }

    /// `bytes` is exactly one record, according to its length.
    #[inline]
    fn parse<'r>(&mut self, bytes: &'r [u8]) -> Result<StoredRecord<'r>> {
        let left = self.records_left.checked_sub(1);
        self.records_left = left.ok_or_else(|| malformed("the batch has more records than it declares"))?;

        let mut reader = Reader::new(bytes);
        let _length = reader.len()?;
        let _attributes = reader.byte()?;
        let timestamp = self.batch.base_timestamp().0.checked_add(reader.long()?);
        let timestamp = timestamp.ok_or_else(|| malformed("a record's timestamp is out of range"))?;

        // Compaction leaves gaps, so the deltas need only ascend.
        let deltas = self.delta_min..=self.batch.last_offset_delta();
        let delta = u32::try_from(reader.int()?).ok().filter(|delta| deltas.contains(delta));
        let delta =
            delta.ok_or_else(|| malformed("a record's offset is out of order or outside its batch"))?;
        self.delta_min = delta + 1;

        let (key, value) = (reader.nullable()?, reader.nullable()?);
        let headers = reader.len()?;
        let header_reader = reader;
        for _ in 0..headers {
            let header_key_bytes = reader.len()?;
            reader.take(header_key_bytes)?;
            reader.nullable()?;
        }
        if !reader.is_empty() {
            return Err(malformed("a record has trailing bytes after its headers"));
        }

        let offset = self.batch.base_offset().plus(u64::from(delta));
        Ok(StoredRecord {
            offset,
            timestamp,
            key,
            is_tombstone: value.is_none(),
            bytes,
            headers,
            header_reader,
        })
    }
}

#[cold]
fn malformed(message: &str) -> Error {
    Error::new(Code::InvalidBatch, message)
}

#[cold]
fn too_large(bytes: usize) -> Error {
    let message =
        format!("a record has {bytes} bytes once decompressed, over the limit of {RECORD_BYTES_MAX}");
    Error::new(Code::BatchTooLarge, message)
}
