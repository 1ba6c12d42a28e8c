//! Samples of the jobs beyond the index, which give the age of a backlog that the index has not reached. If a
//! sampled job is removed or blocked, bounds on its neighbours replace it. Those can only overstate the age,
//! so they hide no backlog from an alert.

use super::JobInfo;
use flumen_model::{Offset, UnixMillis};
use std::collections::VecDeque;
use std::ops::Range;

/// The number of consecutive offsets that share two samples.
const SPAN_OFFSETS: u64 = 1_024;

/// Bounds on some jobs.
#[derive(Clone, Copy, Debug)]
struct JobBounds {
    /// No job has a lower offset or an earlier due time. It has a key if all jobs have that one.
    earliest: JobInfo,
    end: Offset,
}

impl JobBounds {
    fn of(job: JobInfo) -> JobBounds {
        JobBounds { earliest: job, end: job.offset.plus(1) }
    }

    fn include(&mut self, job: JobInfo) {
        self.earliest = JobInfo {
            offset: self.earliest.offset.min(job.offset),
            key: job.key.filter(|_| job.key == self.earliest.key),
            due: self.earliest.due.min(job.due),
        };
        self.end = self.end.max(job.offset.plus(1));
    }

    /// The bounds after a range of jobs is removed; `None` if no job remains. A range in the middle changes
    /// nothing.
    fn without(mut self, range: &Range<Offset>) -> Option<JobBounds> {
        if range.contains(&self.earliest.offset) {
            self.earliest.offset = range.end;
        } else if range.end >= self.end {
            self.end = self.end.min(range.start);
        }
        (self.earliest.offset < self.end).then_some(self)
    }
}

/// The job that was due first among some jobs, and bounds on the others.
#[derive(Clone, Debug, Default)]
struct Sample {
    oldest: Option<JobInfo>,
    others: Option<JobBounds>,
}

impl Sample {
    fn offer(&mut self, job: JobInfo) {
        let earliest = self.oldest.or(self.others.map(|others| others.earliest));
        let is_oldest = earliest.is_none_or(|earliest| job.due < earliest.due);

        // The job that is not the oldest, the new one or the previous oldest, only widens the bounds.
        let other = if is_oldest { self.oldest.replace(job) } else { Some(job) };
        if let Some(other) = other {
            self.others.get_or_insert(JobBounds::of(other)).include(other);
        }
    }

    fn remove(&mut self, range: &Range<Offset>) {
        self.oldest.take_if(|job| range.contains(&job.offset));
        self.others = self.others.and_then(|others| others.without(range));
    }

    fn jobs(&self) -> impl Iterator<Item = JobInfo> {
        self.oldest.into_iter().chain(self.others.map(|others| others.earliest))
    }
}

#[derive(Clone, Debug, Default)]
struct Span {
    number: u64,
    without_due_time: Sample,
    with_due_time: Sample,
}

impl Span {
    fn samples(&self) -> [&Sample; 2] {
        [&self.without_due_time, &self.with_due_time]
    }

    fn is_empty(&self) -> bool {
        self.samples().into_iter().flat_map(Sample::jobs).next().is_none()
    }
}

/// Two samples for each span of offsets.
#[derive(Clone, Debug, Default)]
pub(super) struct UnreadSamples(VecDeque<Span>);

impl UnreadSamples {
    /// Adds a job to the samples of its span. Jobs must come in offset order.
    pub(super) fn offer(&mut self, job: JobInfo) {
        let number = job.offset.0 / SPAN_OFFSETS;
        if self.0.back().is_none_or(|span| span.number != number) {
            self.0.push_back(Span { number, ..Span::default() });
        }

        let span = self.0.back_mut().expect("the job's span is the last one");
        if job.due == UnixMillis(0) {
            span.without_due_time.offer(job);
        } else {
            span.with_due_time.offer(job);
        }
    }

    pub(super) fn remove(&mut self, range: &Range<Offset>) {
        let first = self.0.partition_point(|span| span.number < range.start.0 / SPAN_OFFSETS);
        for span in self.0.range_mut(first..).take_while(|span| span.number <= range.end.0 / SPAN_OFFSETS) {
            span.without_due_time.remove(range);
            span.with_due_time.remove(range);
        }

        while self.0.front().is_some_and(Span::is_empty) {
            self.0.pop_front();
        }
    }

    /// The oldest ready job of each sample, in offset order.
    pub(super) fn oldest(&self, is_ready: impl Fn(&JobInfo) -> bool) -> impl Iterator<Item = JobInfo> {
        self.0.iter().flat_map(move |span| {
            let mut jobs = span.samples().map(|sample| sample.jobs().find(&is_ready));
            jobs.sort_unstable_by_key(|job| job.map(|job| job.offset));
            jobs.into_iter().flatten()
        })
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.len() * size_of::<Span>()
    }
}
