//! Samples of the jobs beyond the index, which give the age of a backlog that the index has not reached.

use super::JobInfo;
use flumen_model::{Offset, UnixMillis};
use std::collections::VecDeque;
use std::ops::Range;

const SPAN_OFFSETS: u64 = 1_024;

/// For each span of offsets: its first job without a due time, and its job with the earliest one.
#[derive(Clone, Debug, Default)]
pub(super) struct UnreadSamples(VecDeque<JobInfo>);

impl UnreadSamples {
    /// Jobs must come in offset order.
    pub(super) fn offer(&mut self, job: JobInfo) {
        let has_due_time = |job: &JobInfo| job.due != UnixMillis(0);
        let span = job.offset.0 / SPAN_OFFSETS;
        let mut in_span =
            self.0.iter().enumerate().rev().take_while(|(_, one)| one.offset.0 / SPAN_OFFSETS == span);
        if let Some((position, rival)) = in_span.find(|(_, one)| has_due_time(one) == has_due_time(&job)) {
            if rival.due <= job.due {
                return;
            }
            self.0.remove(position);
        }
        self.0.push_back(job);
    }

    pub(super) fn remove(&mut self, range: &Range<Offset>) {
        let position = |offset| self.0.partition_point(|job| job.offset < offset);
        self.0.drain(position(range.start)..position(range.end));
    }

    /// In offset order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &JobInfo> {
        self.0.iter()
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.len() * size_of::<JobInfo>()
    }
}
