//! Decoding of pushed batches: validates them and turns them into records that share their bytes.

use crate::record::{Header, Record};
use bytes::Bytes;
use flumen_model::batch::{BatchView, Batches, Stop};
use flumen_model::limits::ORDINARY_BATCH_BYTES_MAX;
use flumen_model::records::{self, Records};
use flumen_model::{Code, Error, Offset, PartitionNumber, Result};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;

/// The maximum decompressed size of a batch: enough for repetitive text, but not for a decompression bomb.
pub(crate) const OPEN_BYTES_MAX: usize = 16 * ORDINARY_BATCH_BYTES_MAX;

/// Validates the framing and checksums of a run of whole batches, and returns the offset after the last.
pub(crate) fn check(run: &Bytes) -> Result<Offset> {
    let mut batches = Batches::new(run);
    let mut next = None;
    for batch in batches.by_ref() {
        batch.check_crc()?;
        next = Some(batch.next_offset());
    }
    match batches.stop() {
        Some(Stop::Malformed(error)) => Err(error.clone()),
        Some(Stop::Partial) => Err(Error::new(Code::InvalidBatch, "the node pushed a truncated batch")),
        Some(Stop::End) | None => {
            next.ok_or_else(|| Error::new(Code::InvalidBatch, "the node pushed no batch"))
        }
    }
}

/// The emptied header lists of records that the application only borrowed.
#[derive(Debug, Default)]
pub(crate) struct SpareHeaders(Vec<Vec<Header>>);

impl SpareHeaders {
    pub(crate) fn recycle(&mut self, Record { mut headers, .. }: Record) {
        if !headers.is_empty() {
            headers.clear();
            self.0.push(headers);
        }
    }

    fn collect(&mut self, mut headers: impl Iterator<Item = Header>) -> Vec<Header> {
        let Some(first) = headers.next() else { return Vec::new() };
        let mut list = self.0.pop().unwrap_or_default();
        list.extend([first].into_iter().chain(headers));
        list
    }
}

/// The summary of a decoded batch.
pub(crate) struct Opened {
    /// The offset after the batch.
    pub(crate) next: Offset,
    /// Its leader epoch.
    pub(crate) leader_epoch: u32,
    /// Its size as it was pushed.
    pub(crate) bytes: usize,
}

/// Splits the first batch off a run and appends its records from offset `from` on to `out`.
///
/// # Panics
/// If the run has no whole batch. It was validated on arrival.
pub(crate) fn open_first(
    run: &mut Bytes,
    from: Offset,
    (topic, partition): (&Arc<str>, PartitionNumber),
    out: &mut VecDeque<Record>,
    spare: &mut SpareHeaders,
) -> Result<Opened> {
    let total = BatchView::parse(run).expect("the run was validated on arrival").total_bytes();
    let bytes = run.split_to(total);
    let batch = BatchView::parse(&bytes).expect("it was just parsed");
    let leader_epoch = u32::try_from(batch.leader_epoch()).unwrap_or(0);
    let opened = Opened { next: batch.next_offset(), leader_epoch, bytes: total };
    if batch.is_control() || batch.next_offset() <= from {
        return Ok(opened);
    }
    let payload = match records::decompress(&batch, OPEN_BYTES_MAX)? {
        Cow::Borrowed(borrowed) => bytes.slice_ref(borrowed),
        Cow::Owned(owned) => Bytes::from(owned),
    };
    for record in Records::new(&batch, &payload) {
        let record = record?;
        if record.offset < from {
            continue;
        }
        let share = |part: &[u8]| payload.slice_ref(part);
        let headers = spare.collect(
            record.headers.map(|header| Header { key: share(header.key), value: header.value.map(share) }),
        );
        out.push_back(Record {
            topic: topic.clone(),
            partition,
            offset: record.offset,
            timestamp: record.timestamp,
            key: record.key.map(share),
            value: record.value.map(share),
            headers,
        });
    }
    Ok(opened)
}
