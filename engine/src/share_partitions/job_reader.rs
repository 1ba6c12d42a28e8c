//! The reader of the keys and due times in stored batches. It works in slices, and keeps only hashes.

use crate::record_reader::{RecordReader, Step, StoredRecord};
use crate::shares::{JobInfo, JobOrder};
use flumen_model::batch::BatchView;
use flumen_model::node::due_time::{self, DUE_HEADER};
use flumen_model::{Offset, UnixMillis};
use siphasher::sip::SipHasher13;
use std::num::NonZeroU64;

/// The estimated work in a slice, and that of adding a job to the index.
const SLICE_NANOS: usize = 100_000;
const JOB_NANOS: usize = 150;

pub(super) struct JobReader<'a, I> {
    batches: I,
    order: JobOrder,
    /// `None` after an error. The batch's remaining offsets are then jobs without a key or a due time, so
    /// none is lost.
    records: Option<RecordReader<'a>>,
    batch_end: Offset,
    /// All jobs below this offset were returned.
    pub(super) end: Offset,
}

impl<'a, I: Iterator<Item = BatchView<'a>>> JobReader<'a, I> {
    pub(super) fn new(batches: I, order: JobOrder) -> Self {
        JobReader { batches, order, records: None, batch_end: Offset(0), end: Offset(0) }
    }

    /// Replaces `jobs` with the next ones, and returns whether more may follow. `inspect` sees each readable
    /// record.
    pub(super) fn read_slice(
        &mut self,
        jobs: &mut Vec<JobInfo>,
        mut inspect: impl FnMut(&StoredRecord<'_>),
    ) -> bool {
        jobs.clear();
        let mut spent = 0;
        while spent < SLICE_NANOS {
            spent += JOB_NANOS;
            if self.end >= self.batch_end {
                let Some(batch) = self.batches.next() else { return false };
                self.batch_end = batch.next_offset();
                self.end = if batch.is_control() { self.batch_end } else { batch.base_offset() };
                self.records = RecordReader::new(batch).ok();
                continue;
            }
            match self.records.as_mut().map(RecordReader::step) {
                Some(Ok(Step::Record(record))) => {
                    inspect(&record);
                    jobs.push(job_of(&record, self.order));
                    self.end = record.offset.plus(1);
                    spent += record.nanos();
                }
                Some(Ok(Step::Progress { nanos })) => spent += nanos,
                Some(Ok(Step::End)) => self.end = self.batch_end,
                Some(Err(_)) => self.records = None,
                None => {
                    jobs.push(JobInfo { offset: self.end, key: None, due: UnixMillis(0) });
                    self.end = self.end.plus(1);
                }
            }
        }
        true
    }
}

fn job_of(record: &StoredRecord<'_>, order: JobOrder) -> JobInfo {
    // The hash needs no secret: a producer can delay a key more easily by using it.
    let key = record.key.filter(|_| order.by_key).map(|key| NonZeroU64::MIN | SipHasher13::new().hash(key));
    let due = order.by_due_time.then(|| record.last_header(DUE_HEADER).and_then(due_time::parse));
    JobInfo { offset: record.offset, key, due: due.flatten().unwrap_or_default() }
}
