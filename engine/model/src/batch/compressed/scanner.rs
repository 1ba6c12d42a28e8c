//! A scanner of records that arrive in pieces. It checks every length, count and offset delta, skips keys and
//! values, and buffers no more than one varint. The record layout is in [`crate::records`].

use crate::UnixMillis;
use crate::batch::validate::scan_record;
use crate::batch::{BatchView, invalid};
use crate::error::{Error, Result};
use crate::node::due_time::DueTimeCheck;
use crate::node::keyless::KeylessRecords;
use crate::varint::Reader;

const VARINT_BYTES_MAX: usize = 10;

/// The next number of a record. For keys and values that is their length.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Length,
    Attributes,
    TimestampDelta,
    OffsetDelta,
    Key,
    Value,
    HeaderCount,
    HeaderKey,
    HeaderValue,
}

pub(super) struct RecordScanner {
    base_timestamp: i64,
    declared_records: u32,
    complete_records: u32,
    field: Field,
    /// Bytes of the current record that no field has accounted for yet.
    record_bytes_left: usize,
    headers_left: usize,
    /// Bytes of a key or value that come before the next field.
    skip_bytes: usize,
    /// The start of a field that the last piece ended in.
    partial: [u8; VARINT_BYTES_MAX],
    partial_bytes: usize,
    /// Present if the topic needs keys.
    pub(super) keyless: Option<KeylessRecords>,
    /// Present if the topic schedules jobs.
    pub(super) due_times: Option<DueTimeCheck>,
}

impl RecordScanner {
    pub(super) fn new(batch: &BatchView<'_>) -> RecordScanner {
        RecordScanner {
            base_timestamp: batch.base_timestamp().0,
            declared_records: batch.record_count(),
            complete_records: 0,
            field: Field::Length,
            record_bytes_left: 0,
            headers_left: 0,
            skip_bytes: 0,
            partial: [0; VARINT_BYTES_MAX],
            partial_bytes: 0,
            keyless: None,
            due_times: None,
        }
    }

    /// Checks the next piece of the records.
    pub(super) fn scan(&mut self, mut piece: &[u8]) -> Result<()> {
        loop {
            let skipped = self.skip_bytes.min(piece.len());
            self.skip_bytes -= skipped;
            if let Some(due_times) = &mut self.due_times {
                due_times.feed(&piece[..skipped], self.skip_bytes == 0)?;
            }
            piece = &piece[skipped..];
            if self.field == Field::Length && self.partial_bytes == 0 {
                piece = self.skip_whole_records(piece);
            }
            if self.partial_bytes == 0 && piece.len() >= VARINT_BYTES_MAX {
                piece = &piece[self.read_field(piece)?..];
                continue;
            }
            let Some(&byte) = piece.split_off_first() else { return Ok(()) };
            self.partial[self.partial_bytes] = byte;
            self.partial_bytes += 1;
            if byte < 0x80 || self.field == Field::Attributes || self.partial_bytes == VARINT_BYTES_MAX {
                let field = self.partial;
                let bytes = std::mem::take(&mut self.partial_bytes);
                self.read_field(&field[..bytes])?;
            }
        }
    }

    /// Accepts the records that lie wholly within `piece` with the much faster check of uncompressed batches.
    /// Returns the rest, from the first record that is cut off, invalid or needs a closer look.
    fn skip_whole_records<'a>(&mut self, mut piece: &'a [u8]) -> &'a [u8] {
        while self.complete_records < self.declared_records {
            let mut rest = piece;
            let base = UnixMillis(self.base_timestamp);
            let Some(record) = scan_record(&mut rest, base, self.complete_records) else { break };
            if record.has_headers && self.due_times.is_some() {
                break;
            }
            if let Some(keyless) = &mut self.keyless
                && !record.has_key
            {
                keyless.push(self.complete_records);
            }
            self.complete_records += 1;
            piece = rest;
        }
        piece
    }

    /// Checks that the records ended where the header says.
    pub(super) fn finish(&self) -> Result<()> {
        if self.field != Field::Length || self.skip_bytes > 0 || self.partial_bytes > 0 {
            return Err(invalid("the decompressed batch ends within a record"));
        }
        if self.complete_records != self.declared_records {
            return Err(self.false_count(self.complete_records));
        }
        Ok(())
    }

    /// Reads the field that `bytes` starts with, and returns its size.
    #[inline]
    fn read_field(&mut self, bytes: &[u8]) -> Result<usize> {
        let mut reader = Reader::new(bytes);
        let next = match self.field {
            Field::Length => {
                if self.complete_records == self.declared_records {
                    return Err(self.false_count("more"));
                }
                self.record_bytes_left = reader.len()?;
                self.field = Field::Attributes;
                return Ok(bytes.len() - reader.left());
            }
            Field::Attributes => reader.byte().map(|_| Field::TimestampDelta)?,
            Field::TimestampDelta => match self.base_timestamp.checked_add(reader.long()?) {
                Some(_) => Field::OffsetDelta,
                None => return Err(self.malformed("its timestamp is out of range")),
            },
            Field::OffsetDelta => match u32::try_from(reader.int()?) == Ok(self.complete_records) {
                true => Field::Key,
                false => return Err(self.malformed("its offset delta is not its index in the batch")),
            },
            Field::Key => {
                if let Some(keyless) = &mut self.keyless
                    && Reader::new(bytes).int()? == -1
                {
                    keyless.push(self.complete_records);
                }
                self.skip_nullable(&mut reader).map(|()| Field::Value)?
            }
            Field::Value => self.skip_nullable(&mut reader).map(|()| Field::HeaderCount)?,
            Field::HeaderCount => {
                self.headers_left = reader.len()?;
                self.next_header()
            }
            Field::HeaderKey => {
                self.skip_bytes = reader.len()?;
                self.due_times.iter_mut().for_each(DueTimeCheck::start_key);
                Field::HeaderValue
            }
            Field::HeaderValue => {
                self.due_times.iter_mut().for_each(|check| check.start_value(self.complete_records));
                self.skip_nullable(&mut reader).map(|()| self.next_header())?
            }
        };
        let field_bytes = bytes.len() - reader.left();
        match self.record_bytes_left.checked_sub(field_bytes + self.skip_bytes) {
            Some(left) if left == 0 || next != Field::Length => self.record_bytes_left = left,
            _ => return Err(self.malformed("its length does not match its fields")),
        }
        self.complete_records += u32::from(next == Field::Length);
        self.field = next;
        Ok(field_bytes)
    }

    #[inline]
    fn skip_nullable(&mut self, reader: &mut Reader<'_>) -> Result<()> {
        self.skip_bytes = match reader.int()? {
            -1 => 0,
            length => usize::try_from(length).map_err(|_| self.malformed("it has a negative length"))?,
        };
        Ok(())
    }

    fn next_header(&mut self) -> Field {
        let Some(left) = self.headers_left.checked_sub(1) else { return Field::Length };
        self.headers_left = left;
        Field::HeaderKey
    }

    #[cold]
    fn malformed(&self, cause: &str) -> Error {
        invalid(format!("record {} of the compressed batch is malformed: {cause}", self.complete_records))
    }

    #[cold]
    fn false_count(&self, found: impl std::fmt::Display) -> Error {
        let declared = self.declared_records;
        invalid(format!("the compressed batch declares {declared} records but holds {found}"))
    }
}
