//! The size of a queue's unfinished jobs, which `retention.bytes` bounds.

use super::Partition;
use flumen_io::IoBackend;
use flumen_log::segment::{DeletedPrefix, ReadBudget};
use flumen_model::{Code, Error, Offset};
use std::cell::Cell;

/// A queue refuses producers once its finished and unfinished jobs take this many quarters of
/// `retention.bytes`. That leaves a quarter for a rewrite, within twice the bound.
const STORED_QUARTERS_MAX: u64 = 7;

/// The last measurements.
#[derive(Default)]
pub(super) struct Measurements {
    /// Where the log start was in the segments.
    deleted: Cell<DeletedPrefix>,
    /// The size of the unfinished jobs, and the bytes that had been appended when it was measured.
    unfinished: Cell<(UnfinishedBytes, u64)>,
    /// The end and the size of the last batch, if its last job is finished. The cleaner cannot remove that
    /// job.
    finished_tail: Cell<(Offset, u64)>,
}

/// What the cleaner knows of a queue's unfinished jobs.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum UnfinishedBytes {
    /// It removes no finished job, so all count.
    #[default]
    All,
    /// The queue was far below its bound.
    Unmeasured,
    Estimate(u64),
}

impl Measurements {
    pub(super) fn reset(&self) {
        self.deleted.take();
    }
}

/// A partition as a bounded queue.
pub(crate) struct QueueSize<'a, B: IoBackend> {
    partition: &'a Partition<B>,
    measured: &'a Measurements,
}

impl<'a, B: IoBackend> QueueSize<'a, B> {
    #[inline]
    pub(crate) fn of(partition: &'a Partition<B>) -> Self {
        QueueSize { partition, measured: &partition.shares.size }
    }

    /// Whether this is a queue whose unfinished jobs have reached `retention.bytes`, or whose cleaner is far
    /// behind.
    pub(crate) fn is_full(&self) -> bool {
        let Some((segments, bytes_max)) = self.partition.log.segments().zip(self.reached_limit()) else {
            return false;
        };
        let stored_max = if self.has_space_to_reclaim() {
            (bytes_max / 4).saturating_mul(STORED_QUARTERS_MAX)
        } else {
            bytes_max
        };
        segments.retention().retained_bytes(self.partition.log_start(), self.measured.deleted.get())
            >= stored_max.saturating_add(self.finished_tail_bytes())
    }

    fn finished_tail_bytes(&self) -> u64 {
        let (end, bytes) = self.measured.finished_tail.get();
        if end == self.partition.log_end() { bytes } else { 0 }
    }

    /// The last offset, if it is finished and its batch is not measured yet.
    fn unmeasured_tail(&self) -> Option<Offset> {
        let last = Offset(self.partition.log_end().0.checked_sub(1)?);
        let is_needed =
            self.measured.unfinished.get().0 != UnfinishedBytes::All && self.finished_tail_bytes() == 0;
        (is_needed && self.partition.finished_jobs(|ledger| ledger.acknowledged().contains(last))?)
            .then_some(last)
    }

    fn has_space_to_reclaim(&self) -> bool {
        let (UnfinishedBytes::Estimate(bytes), appended) = self.measured.unfinished.get() else {
            return false;
        };
        Some(bytes + self.partition.load.total().wrapping_sub(appended)) < self.reached_limit()
    }

    /// Clients retry by themselves until the cleaner has found that the unfinished jobs fill the queue.
    #[cold]
    pub(super) fn error(&self) -> Error {
        let has_finished =
            self.partition.finished_jobs(|ledger| !ledger.acknowledged().is_empty()) == Some(true);
        let unfinished = self.measured.unfinished.get().0;
        let is_full =
            matches!(unfinished, UnfinishedBytes::Estimate(bytes) if Some(bytes) >= self.reached_limit());

        let mut message =
            "the queue is full; its consumers must commit or acknowledge records, or raise its \
            retention.bytes"
                .to_owned();
        // The cleaner may still free enough space, so this error is retriable. The others need a consumer or
        // an operator.
        if has_finished
            && unfinished != UnfinishedBytes::All
            && (!is_full || self.unmeasured_tail().is_some())
        {
            let message = "the queue is full until its finished jobs are removed, which a backup delays; \
                retry, or raise its retention.bytes";
            return self.partition.error(Code::Busy, message);
        } else if has_finished && unfinished == UnfinishedBytes::All {
            message += &format!(
                ". The unfinished job at offset {} keeps later records on disk; see `flumen queue jobs`",
                self.partition.log_start()
            );
        } else if has_finished && self.partition.has_transactions() {
            message += &format!(
                ". The abort markers after the unfinished job at offset {} count too",
                self.partition.log_start()
            );
        }
        self.partition.error(Code::DiskFull, &message)
    }

    pub(crate) fn set_unfinished_bytes(&self, bytes: UnfinishedBytes) {
        self.measured.unfinished.set((bytes, self.partition.load.total()));
    }

    /// A queue's `retention.bytes`, if its segments are at least that large.
    fn reached_limit(&self) -> Option<u64> {
        let settings = self.partition.settings.borrow();
        settings
            .retention_bytes()
            .filter(|bytes_max| settings.is_queue() && self.partition.bytes() >= *bytes_max)
    }

    /// Whether [`QueueSize::is_full`] depends on [`QueueSize::measure`] being called regularly.
    pub(crate) fn needs_measuring(&self) -> bool {
        self.reached_limit().is_some() && self.partition.is_serving()
    }

    /// Finds the log start and the last batch in the segments. After a failed read the previous result stays,
    /// which overstates the queue's size.
    pub(crate) async fn measure(&self, backend: &B, budget: &ReadBudget) {
        let Some(segments) = self.partition.log.segments().filter(|_| self.needs_measuring()) else { return };
        let previous = self.measured.deleted.get();
        let log_start = self.partition.log_start();
        if let Some(deleted) =
            Box::pin(segments.retention().deleted_prefix(backend, budget, log_start, previous)).await
        {
            self.measured.deleted.set(deleted);
        }
        if let Some(last) = self.unmeasured_tail()
            && let Ok(runs) = Box::pin(segments.reader().read(backend, budget, last, last.plus(1), 1)).await
        {
            self.measured.finished_tail.set((last.plus(1), runs.iter().map(|run| run.len() as u64).sum()));
        }
    }
}
