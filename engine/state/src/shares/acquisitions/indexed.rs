//! The acquisitions of a queue with a [`JobIndex`]. Workers acquire only from the index.
//!
//! A job in the index has a slot only while it is in flight. So a free slot below the end of the index is an offset without
//! a job, which the leader acknowledges itself. A free slot beyond that end is a job that this leader has yet to read.

use super::{
    ALONE_AFTER, AT_ONCE, Acquired, Acquisitions, Counts, Holder, InheritedLocks, PartitionBounds, Slot,
    not_acquired,
};
use crate::shares::job_index::{JobIndex, Phase};
use crate::shares::{HeldJobs, JobInfo, JobOrder, RecordState, Rules};
use flumen_model::node::limits::{BLOCKED_JOBS_MAX, SCHEDULED_JOBS_MAX, SHARE_WINDOW_RECORDS};
use flumen_model::{Offset, Result, UnixMillis};
use rangemap::RangeMap;
use std::ops::Range;

const WINDOW: usize = SHARE_WINDOW_RECORDS as usize;
/// The index reads ahead until this many jobs are ready.
const READY_WANTED: usize = 1_000;
/// A scan starts only below this number of jobs, and may exceed it by a window. Only a queue that got due times before it
/// checked their number can reach it.
const JOBS_MAX: usize = SCHEDULED_JOBS_MAX + BLOCKED_JOBS_MAX + 4 * WINDOW;

/// A part of the log that the index needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    /// The offsets. A scan may stop before their end or go past it.
    pub offsets: Range<Offset>,
    /// What to read from the records.
    pub order: JobOrder,
    /// The index is far enough ahead of the workers, so the scan only counts scheduled jobs.
    pub only_counts: bool,
}

impl Acquisitions {
    /// Creates, replaces or drops the index as the rules say, and brings it up to date. Call it before any other method.
    pub fn refresh(&mut self, bounds: &PartitionBounds, rules: &Rules) {
        if self.index.as_ref().map_or(JobOrder::NONE, |index| index.order) != rules.order {
            let new =
                (rules.order != JobOrder::NONE).then(|| Box::new(JobIndex::new(rules.order, self.next)));
            let old = std::mem::replace(&mut self.index, new);
            for (offset, job) in
                old.iter().flat_map(|old| old.jobs()).filter(|(_, job)| job.phase != Phase::InFlight)
            {
                self.slots.insert(
                    *offset..offset.plus(1),
                    Slot::Free { deliveries: job.deliveries, due: job.retry_at },
                );
            }
        }
        if let Some(index) = &mut self.index {
            index.advance(bounds.now.wall, bounds.log_start);
        }
    }

    /// The operations on the index, if there is one.
    pub fn indexed<'a>(
        &'a mut self,
        bounds: &'a PartitionBounds,
        rules: &'a Rules,
    ) -> Option<IndexedJobs<'a>> {
        let delayed_from = self.delayed(bounds, rules).map_or(bounds.end, |(first, _)| first);
        let index = self.index.as_deref_mut()?;
        Some(IndexedJobs {
            index,
            slots: &mut self.slots,
            next: &mut self.next,
            inherited: &mut self.inherited,
            resumed: None,
            delayed_from,
            bounds,
            rules,
        })
    }

    /// The jobs in an acknowledged range that have no slot: their lock has expired, or an earlier leader delivered them.
    pub(super) fn free_in_index(
        &self,
        range: &Range<Offset>,
        resolved: usize,
    ) -> Result<Vec<(Range<Offset>, Slot)>> {
        let (Some(index), mut free) = (&self.index, Vec::new()) else { return Ok(Vec::new()) };
        for (offset, job) in self.slots.gaps(range).flat_map(|gap| index.jobs().range(gap)) {
            if matches!(job.phase, Phase::Scheduled | Phase::Blocked) || resolved + free.len() > 2 * WINDOW {
                return Err(not_acquired(range));
            }
            free.push((
                *offset..offset.plus(1),
                Slot::Free { deliveries: job.deliveries, due: job.retry_at },
            ));
        }
        Ok(free)
    }

    pub(super) fn apply_to_index(&mut self, states: &[(Range<Offset>, RecordState)]) {
        let Some(index) = &mut self.index else { return };
        for (range, state) in states {
            match *state {
                RecordState::Acknowledged => index.remove(range),
                RecordState::Released { deliveries, due } => {
                    index.release(range.clone(), deliveries, due);
                    index
                        .jobs()
                        .range(range.clone())
                        .for_each(|(offset, _)| self.slots.remove(*offset..offset.plus(1)));
                }
                // Its key stays blocked until the dead letter is durable.
                RecordState::Dead { .. } => {}
                RecordState::Locked { .. } => {}
            }
        }
    }

    pub(super) fn count_index(&self, counts: &mut Counts) {
        let Some(index) = &self.index else { return };
        let count = |phase| index.count(phase) as u64;
        let scheduled_ahead = index.held().scheduled - count(Phase::Scheduled);
        let delayed = counts.waiting.saturating_sub(scheduled_ahead.saturating_sub(counts.ready));
        counts.waiting = delayed + count(Phase::Retrying) + count(Phase::Blocked);
        counts.ready = counts.ready.saturating_sub(scheduled_ahead) + count(Phase::Ready);
    }
}

/// The jobs of a queue with a [`JobOrder`].
pub struct IndexedJobs<'a> {
    index: &'a mut JobIndex,
    slots: &'a mut RangeMap<Offset, Slot>,
    next: &'a mut Offset,
    inherited: &'a mut InheritedLocks,
    /// The member whose inherited jobs take the place of the ready ones.
    resumed: Option<Holder>,
    /// The first record that `queue.delay.ms` holds, or the end of the log.
    delayed_from: Offset,
    bounds: &'a PartitionBounds,
    rules: &'a Rules,
}

impl IndexedJobs<'_> {
    /// The first run of unfinished offsets from `from` on.
    fn unfinished(&self, from: Offset) -> Range<Offset> {
        let known = self.slots.overlapping(from..Offset(u64::MAX)).next();
        known.map_or(from.max(*self.next)..self.bounds.end, |(range, _)| range.start.max(from)..range.end)
    }

    /// What to read next, if anything.
    pub fn next_scan(&self) -> Option<Scan> {
        let (index, order) = (&*self.index, self.index.order);
        let wants_jobs = index.count(Phase::Ready) < READY_WANTED
            && index.count(Phase::Blocked) < BLOCKED_JOBS_MAX
            && index.count(Phase::InFlight) + index.count(Phase::Retrying) < self.rules.window as usize
            && index.jobs().len() < JOBS_MAX;
        let wants_count = order.by_due_time && index.held().scheduled < JOBS_MAX as u64;
        let scan = |is_wanted: bool, from, end, only_counts| {
            is_wanted
                .then(|| Scan { offsets: self.unfinished(from), order, only_counts })
                .filter(|scan| scan.offsets.start < end)
        };
        scan(wants_jobs, index.indexed_to, self.delayed_from, false)
            .or_else(|| scan(wants_count, index.counted_to, self.bounds.end, true))
    }

    /// Adds all jobs in a scan's offsets, and returns whether the scan may continue.
    pub fn add(&mut self, scan: &Scan, jobs: &[JobInfo]) -> bool {
        let from = if scan.only_counts { self.index.counted_to } else { self.index.indexed_to };
        // The index may have been replaced during the read.
        if scan.order != self.index.order || scan.offsets.start > self.unfinished(from).start {
            return false;
        }
        let end = scan
            .offsets
            .end
            .min(if scan.only_counts { self.bounds.end } else { self.delayed_from })
            .max(from);
        for &job in jobs.iter().filter(|job| (from..end).contains(&job.offset)) {
            let is_fresh = job.offset >= *self.next;
            let slot = if is_fresh {
                Some(Slot::Free { deliveries: 0, due: AT_ONCE })
            } else {
                self.slots.get(&job.offset).copied()
            };
            match (slot, scan.only_counts) {
                (Some(Slot::Free { .. }), true) => self.index.count_ahead(job),
                (None, _) | (_, true) => {}
                (Some(Slot::Free { deliveries, due }), false) => {
                    self.index.add(job, Some((deliveries, due)));
                    if is_fresh {
                        self.pass_gap_to(job.offset);
                        *self.next = job.offset.plus(1);
                    } else {
                        self.slots.remove(job.offset..job.offset.plus(1));
                    }
                }
                (Some(_), false) => self.index.add(job, None),
            }
        }
        if !scan.only_counts {
            self.pass_gap_to(end);
            self.index.indexed_to = end;
        }
        self.index.counted_to = self.index.counted_to.max(end);
        let size =
            if scan.only_counts { self.index.held().scheduled as usize } else { self.index.jobs().len() };
        end >= scan.offsets.end && size < JOBS_MAX + WINDOW
    }

    fn pass_gap_to(&mut self, end: Offset) {
        if *self.next < end {
            self.slots
                .insert(std::mem::replace(self.next, end)..end, Slot::Free { deliveries: 0, due: AT_ONCE });
        }
    }

    /// The states that acknowledge the offsets without a job.
    pub fn resolve_gaps(&self) -> Vec<(Range<Offset>, RecordState)> {
        let end = self.index.indexed_to;
        let indexed = self.slots.iter().take_while(|(range, _)| range.start < end);
        let gaps = indexed.filter(|(_, slot)| matches!(slot, Slot::Free { .. })).take(WINDOW);
        gaps.map(|(range, _)| (range.start..range.end.min(end), RecordState::Acknowledged)).collect()
    }

    /// The states that discard the first jobs below `to` whose time to live has begun before `cutoff`.
    pub fn resolve_expired(&self, to: Offset, cutoff: UnixMillis) -> Vec<(Range<Offset>, RecordState)> {
        let expired = self
            .index
            .jobs()
            .range(..to)
            .filter(|(_, job)| job.lives_from < cutoff && job.phase != Phase::InFlight);
        let mut states: Vec<(Range<Offset>, RecordState)> = Vec::new();
        for (offset, _) in expired.take(WINDOW) {
            match states.last_mut() {
                Some((last, _)) if last.end == *offset => last.end = offset.plus(1),
                _ => states.push((*offset..offset.plus(1), RecordState::Acknowledged)),
            }
        }
        states
    }

    /// Lets a Kafka member first get the jobs again that it holds from an earlier leader. Kafka's clients drop the
    /// acknowledgements of those, so their keys would wait until the locks expire. No other worker may have them, because
    /// the member may still be running them.
    pub fn resume(&mut self, member: Option<Holder>) {
        self.resumed = member.filter(|member| self.inherited_by(*member).next().is_some());
    }

    fn inherited_by(&self, member: Holder) -> impl Iterator<Item = Offset> {
        self.inherited.of_earlier_session(member).filter(|offset| self.index.jobs().contains_key(offset))
    }

    /// The jobs from `from` on that the worker can acquire now.
    pub fn ready(&self, from: Offset) -> impl Iterator<Item = Offset> {
        let capacity = match self.resumed {
            Some(_) => 0,
            None => (self.rules.window as usize).saturating_sub(self.index.count(Phase::InFlight)),
        };
        let inherited = self.resumed.into_iter().flat_map(|member| self.inherited_by(member));
        inherited
            .filter(move |offset| *offset >= from)
            .chain(self.index.ready().range(from..).copied().take(capacity))
    }

    /// The count of a job's next delivery. One that a change of the leader has interrupted does not count.
    fn next_delivery(&self, offset: Offset) -> u8 {
        match self.resumed.and_then(|_| self.slots.get(&offset)) {
            Some(Slot::Acquired { deliveries, .. }) => *deliveries,
            _ => self.index.jobs()[&offset].deliveries.saturating_add(1),
        }
    }

    /// Acquires up to `records_max` ready jobs in a range, adds them to `acquired`, and returns their number. The result is
    /// `None` if the request must end because of a job that is delivered alone.
    pub fn acquire(
        &mut self,
        holder: Holder,
        within: Range<Offset>,
        records_max: usize,
        has_records: bool,
        acquired: &mut Vec<Acquired>,
    ) -> Option<usize> {
        let (before, mut count) = (acquired.len(), Some(0));
        for first in self.ready(within.start).take_while(|offset| *offset < within.end).take(records_max) {
            let (end, deliveries) = (first.plus(1), self.next_delivery(first));
            count = count.filter(|_| deliveries <= ALONE_AFTER).map(|count| count + 1);
            if count.is_none() && (has_records || !acquired.is_empty()) {
                break;
            }
            match acquired[before..].last_mut() {
                Some(last) if last.end == first && last.deliveries == deliveries => last.end = end,
                _ => acquired.push(Acquired { first, end, deliveries }),
            }
            if count.is_none() {
                break;
            }
        }
        let (since, lock) = (self.bounds.now.mono, self.rules.lock);
        for &Acquired { first, end, deliveries } in &acquired[before..] {
            self.index.mark_in_flight(first..end);
            self.inherited.remove(&(first..end));
            self.slots.insert(
                first..end,
                Slot::Acquired { holder, since, until: since.plus(lock), lock, deliveries },
            );
        }
        count
    }

    /// The first job that waits for workers, and its due time. Without one, it is the first offset that is not indexed.
    pub fn oldest(&self) -> (Offset, UnixMillis) {
        let first =
            self.index.jobs().iter().find(|(_, job)| !matches!(job.phase, Phase::Scheduled | Phase::Blocked));
        first.map_or_else(
            || (self.unfinished(self.index.indexed_to).start, AT_ONCE),
            |(offset, job)| (*offset, job.due),
        )
    }

    /// Whether more jobs have become due than one [`Acquisitions::refresh`] handles.
    pub fn is_behind_clock(&self) -> bool {
        self.index.next_timer().is_some_and(|(time, _)| time <= self.bounds.now.wall)
    }

    /// The numbers of blocked and scheduled jobs.
    pub fn held(&self) -> HeldJobs {
        self.index.held()
    }

    /// The offset below which [`IndexedJobs::held`] includes all scheduled jobs.
    pub fn counted_to(&self) -> Offset {
        self.index.counted_to
    }
}
