//! The size of a queue's unfinished jobs, which `retention.bytes` bounds.

use super::Partition;
use flumen_io::IoBackend;
use flumen_log::segment::{DeletedPrefix, ReadBudget};
use flumen_model::{Code, Error};
use std::cell::Cell;

/// With its finished jobs, a queue takes producers up to this many quarters of its bound. A rewrite needs the rest of twice it.
const STORED_QUARTERS_MAX: u64 = 7;

/// The last measurements.
#[derive(Default)]
pub(super) struct QueueSize {
    /// Where the log start was in the segments.
    deleted: Cell<DeletedPrefix>,
    /// While the cleaner can remove finished jobs: the unfinished bytes, less all that were appended until then.
    unfinished_base: Cell<Option<u64>>,
}

impl QueueSize {
    pub(super) fn reset(&self) {
        self.deleted.take();
    }
}

impl<B: IoBackend> Partition<B> {
    /// Whether this is a queue whose unfinished jobs have reached `retention.bytes`, or whose cleaner is far behind.
    pub(super) fn is_full_queue(&self) -> bool {
        let Some((segments, bytes_max)) = self.log.segments().zip(self.reached_queue_limit()) else {
            return false;
        };
        let stored_max = if self.has_space_to_reclaim() {
            (bytes_max / 4).saturating_mul(STORED_QUARTERS_MAX)
        } else {
            bytes_max
        };
        segments.retained_bytes(self.log_start(), self.shares.size.deleted.get()) >= stored_max
    }

    fn has_space_to_reclaim(&self) -> bool {
        let unfinished =
            self.shares.size.unfinished_base.get().map(|base| base.wrapping_add(self.load.total()));
        unfinished.is_some() && unfinished < self.reached_queue_limit()
    }

    #[cold]
    pub(super) fn full_queue_error(&self) -> Error {
        let has_finished = self.finished_jobs(|ledger| !ledger.acknowledged().is_empty()) == Some(true);
        let message = if self.has_space_to_reclaim() {
            "the queue is full until its finished jobs are removed, which a backup delays; retry, or raise its retention.bytes"
                .to_owned()
        } else if has_finished && self.shares.size.unfinished_base.get().is_none() {
            format!(
                "the queue is full, because the job at offset {} keeps later finished ones on disk; see `flumen queue jobs`, or \
                 raise its retention.bytes",
                self.log_start()
            )
        } else {
            "the queue is full; its consumers must commit or acknowledge records, or raise its retention.bytes".to_owned()
        };
        self.error(Code::DiskFull, &message)
    }

    /// Takes the cleaner's estimate; `None` if it can remove nothing.
    pub(crate) fn set_unfinished_bytes(&self, bytes: Option<u64>) {
        self.shares.size.unfinished_base.set(bytes.map(|bytes| bytes.wrapping_sub(self.load.total())));
    }

    /// A queue's `retention.bytes`, if its segments are at least that large.
    fn reached_queue_limit(&self) -> Option<u64> {
        let settings = self.settings.borrow();
        settings.retention_bytes().filter(|bytes_max| settings.is_queue() && self.bytes() >= *bytes_max)
    }

    /// Whether [`Partition::is_full_queue`] depends on [`Partition::measure_deleted`] being called regularly.
    pub(crate) fn needs_measuring(&self) -> bool {
        self.reached_queue_limit().is_some() && self.is_serving()
    }

    /// Finds the log start in the segments. After a failed read the previous result stays, which overstates
    /// the queue's size.
    pub(crate) async fn measure_deleted(&self, backend: &B, budget: &ReadBudget) {
        let Some(segments) = self.log.segments().filter(|_| self.needs_measuring()) else { return };
        let previous = self.shares.size.deleted.get();
        if let Some(deleted) =
            Box::pin(segments.deleted_prefix(backend, budget, self.log_start(), previous)).await
        {
            self.shares.size.deleted.set(deleted);
        }
    }
}
