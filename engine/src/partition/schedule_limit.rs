//! The leader's limit on a partition's scheduled jobs. It adds the batches that the job index has not read
//! yet to those that it has.

use crate::shares::IndexedJobs;
use flumen_model::batch::BatchView;
use flumen_model::node::due_time::count_scheduled;
use flumen_model::node::limits::SCHEDULED_JOBS_MAX;
use flumen_model::{Code, Error, Offset, Result, UnixMillis};
use std::cell::RefCell;
use std::collections::VecDeque;

/// Boxed, because few partitions use it.
#[derive(Default)]
pub(super) struct ScheduleLimit(RefCell<Option<Box<Scheduled>>>);

#[derive(Default)]
struct Scheduled {
    indexed_jobs: u64,
    unread_jobs: u64,
    /// The base offset and the scheduled jobs of each unread batch.
    unread: VecDeque<(Offset, u64)>,
}

impl ScheduleLimit {
    /// Checks a batch's due times, and returns the number of its scheduled jobs.
    pub(super) fn check(&self, batch: &BatchView<'_>, now: UnixMillis) -> Result<u64> {
        let jobs = u64::from(count_scheduled(batch, now)?);
        let before = self.0.borrow().as_ref().map_or(0, |all| all.indexed_jobs + all.unread_jobs);
        if jobs == 0 || before + jobs <= SCHEDULED_JOBS_MAX as u64 {
            return Ok(jobs);
        }
        let message = format!(
            "{before} jobs are scheduled, and the batch's {jobs} would exceed the limit of \
             {SCHEDULED_JOBS_MAX} for a partition; wait until some are due, or add partitions unless the \
             queue is ordered by key"
        );
        Err(Error::new(Code::LimitReached, message))
    }

    #[inline]
    pub(super) fn add(&self, base_offset: Offset, jobs: u64) {
        if jobs > 0 {
            let mut all = self.0.borrow_mut();
            let all = all.get_or_insert_default();
            all.unread.push_back((base_offset, jobs));
            all.unread_jobs += jobs;
        }
    }

    pub(super) fn update(&self, index: &IndexedJobs<'_>) {
        let mut all = self.0.borrow_mut();
        let all = all.get_or_insert_default();
        all.indexed_jobs = index.held().scheduled;
        while let Some((_, jobs)) = all.unread.pop_front_if(|(base, _)| *base < index.counted_to()) {
            all.unread_jobs -= jobs;
        }
    }

    pub(super) fn reset(&self) {
        self.0.take();
    }
}
