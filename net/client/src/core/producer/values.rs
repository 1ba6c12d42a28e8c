//! The input and output types of the producer's core: borrowed records and their results.

use crate::record::{Header, NewRecord, RecordMetadata};
use bytes::Bytes;
use flumen_model::{Offset, PartitionNumber, Result, UnixMillis};

/// The maximum overhead of a record in a batch: lengths, deltas and attributes.
const RECORD_OVERHEAD_BYTES: usize = 32;
const HEADER_OVERHEAD_BYTES: usize = 10;

/// A borrowed record to be sent.
#[derive(Clone, Copy, Debug)]
pub struct RecordRef<'a> {
    /// The topic.
    pub topic: &'a str,
    /// The partition; `None` chooses it by key.
    pub partition: Option<PartitionNumber>,
    /// The timestamp.
    pub timestamp: UnixMillis,
    /// The key.
    pub key: Option<&'a [u8]>,
    /// The value.
    pub value: Option<&'a [u8]>,
    /// The headers.
    pub headers: &'a [(&'a [u8], Option<&'a [u8]>)],
}

impl RecordRef<'_> {
    /// An upper bound on its size in a batch.
    pub(crate) fn bytes(&self) -> usize {
        let headers = self
            .headers
            .iter()
            .map(|(key, value)| HEADER_OVERHEAD_BYTES + key.len() + value.map_or(0, <[u8]>::len));
        RECORD_OVERHEAD_BYTES
            + self.key.map_or(0, <[u8]>::len)
            + self.value.map_or(0, <[u8]>::len)
            + headers.sum::<usize>()
    }

    /// An owned copy.
    pub(crate) fn keep(&self) -> NewRecord {
        let copy = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
        let header =
            |(key, value): &(&[u8], Option<&[u8]>)| Header { key: copy(key), value: value.map(copy) };
        NewRecord {
            topic: self.topic.into(),
            partition: self.partition,
            key: self.key.map(copy),
            value: self.value.map(copy),
            headers: self.headers.iter().map(header).collect(),
            timestamp: Some(self.timestamp),
        }
    }
}

/// Calls `access` with the records in their borrowed form. Those without a timestamp get `now`.
pub(crate) fn borrow_all<T>(
    records: &[NewRecord],
    now: UnixMillis,
    access: impl FnOnce(&[RecordRef<'_>]) -> T,
) -> T {
    let headers: Vec<_> = records.iter().map(NewRecord::borrow_headers).collect();
    access(&Vec::from_iter(
        records.iter().zip(&headers).map(|(record, headers)| record.borrow(headers, || now)),
    ))
}

impl NewRecord {
    pub(crate) fn borrow_headers(&self) -> Vec<(&[u8], Option<&[u8]>)> {
        self.headers.iter().map(|header| (&header.key[..], header.value.as_deref())).collect()
    }

    pub(crate) fn borrow<'a>(
        &'a self,
        headers: &'a [(&'a [u8], Option<&'a [u8]>)],
        now: impl FnOnce() -> UnixMillis,
    ) -> RecordRef<'a> {
        RecordRef {
            topic: &self.topic,
            partition: self.partition,
            timestamp: self.timestamp.unwrap_or_else(now),
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers,
        }
    }
}

/// Records of one partition that go into the same batch, and have one result.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Append<'a> {
    /// Never empty. Only a conditional append has several.
    pub(crate) records: &'a [RecordRef<'a>],
    /// An upper bound on the records' size in a batch.
    pub(crate) bytes: usize,
    pub(crate) expected: Option<Offset>,
    pub(crate) tag: u64,
}

impl<'a> Append<'a> {
    pub(crate) fn new(records: &'a [RecordRef<'a>], expected: Option<Offset>, tag: u64) -> Append<'a> {
        Append { records, bytes: records.iter().map(RecordRef::bytes).sum(), expected, tag }
    }
}

/// A completed operation.
#[derive(Debug)]
pub enum Done {
    /// The result of a record.
    Record {
        /// The tag that was passed with the record.
        tag: u64,
        /// The record's offset, or the error.
        result: Result<RecordMetadata>,
    },
    /// A flush has completed.
    Flushed {
        /// The tag that was passed with the flush.
        tag: u64,
    },
}
