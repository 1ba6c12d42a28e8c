//! The leader's index of the unfinished jobs in a queue with `queue.order=key` or with due times. It decides which jobs are
//! ready. It is not replicated: every leader fills it from the log in offset order, so it knows a job's predecessors
//! before it knows the job.

use flumen_model::node::topic::TopicSettings;
use flumen_model::{Offset, UnixMillis};
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::ops::Range;

/// The most jobs that become due in one call, which bounds its time.
const DUE_PER_CALL_MAX: usize = 2_048;
/// The end of a key's list. An `Option` would make every job 16 bytes larger.
const NO_JOB: Offset = Offset(u64::MAX);

/// What the jobs of a queue wait for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JobOrder {
    /// Earlier jobs with their key.
    pub by_key: bool,
    /// Their due time.
    pub by_due_time: bool,
}

impl JobOrder {
    /// An ordinary queue or share group, which has no index.
    pub const NONE: JobOrder = JobOrder { by_key: false, by_due_time: false };

    /// The order that a topic's settings ask for.
    pub fn of(settings: &TopicSettings) -> JobOrder {
        JobOrder { by_key: settings.orders_by_key(), by_due_time: settings.schedules_jobs() }
    }
}

/// What the index needs to know of a record.
#[derive(Clone, Copy, Debug)]
pub struct JobInfo {
    /// Its offset.
    pub offset: Offset,
    /// The hash of its key. After a collision, two keys wait for each other.
    pub key: Option<NonZeroU64>,
    /// Its due time, or 0.
    pub due: UnixMillis,
}

/// The numbers of jobs that wait for their first delivery.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct HeldJobs {
    /// They are due, but an earlier job with their key is unfinished.
    pub blocked: u64,
    /// They are not due yet.
    pub scheduled: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Scheduled,
    Blocked,
    Ready,
    /// A worker holds it, its new state is being committed, or its dead letter is being written.
    InFlight,
    Retrying,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Job {
    key: Option<NonZeroU64>,
    /// The neighbouring unfinished jobs with its key.
    previous: Offset,
    next: Offset,
    pub(super) due: UnixMillis,
    /// Its time to live starts no earlier: the latest due time among it and the jobs that it has waited for.
    pub(super) lives_from: UnixMillis,
    pub(super) retry_at: UnixMillis,
    pub(super) deliveries: u8,
    pub(super) phase: Phase,
}

/// The jobs by phase.
#[derive(Clone, Debug, Default)]
struct Phases {
    /// It also has the jobs that were only counted.
    scheduled: BTreeSet<(UnixMillis, Offset)>,
    retrying: BTreeSet<(UnixMillis, Offset)>,
    ready: BTreeSet<Offset>,
    counts: [usize; 5],
}

impl Phases {
    fn enter(&mut self, offset: Offset, job: &Job) {
        self.counts[job.phase as usize] += 1;
        match job.phase {
            Phase::Scheduled => _ = self.scheduled.insert((job.due, offset)),
            Phase::Retrying => _ = self.retrying.insert((job.retry_at, offset)),
            Phase::Ready => _ = self.ready.insert(offset),
            Phase::Blocked | Phase::InFlight => {}
        }
    }

    fn leave(&mut self, offset: Offset, job: &Job) {
        self.counts[job.phase as usize] -= 1;
        match job.phase {
            Phase::Scheduled => _ = self.scheduled.remove(&(job.due, offset)),
            Phase::Retrying => _ = self.retrying.remove(&(job.retry_at, offset)),
            Phase::Ready => _ = self.ready.remove(&offset),
            Phase::Blocked | Phase::InFlight => {}
        }
    }

    fn change(&mut self, offset: Offset, job: &mut Job, change: impl FnOnce(&mut Job)) {
        self.leave(offset, job);
        change(job);
        self.enter(offset, job);
    }
}

impl Job {
    /// Sets the phase of a job that is not in flight.
    fn classify(&mut self, now: UnixMillis) {
        self.phase = if self.due > now {
            Phase::Scheduled
        } else if self.previous != NO_JOB {
            Phase::Blocked
        } else if self.retry_at > now {
            Phase::Retrying
        } else {
            Phase::Ready
        };
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct JobIndex {
    pub(super) order: JobOrder,
    /// Every unfinished job below this offset is in the index.
    pub(super) indexed_to: Offset,
    /// Every scheduled job below this offset is counted. It is at least `indexed_to`.
    pub(super) counted_to: Offset,
    /// An earlier index may have had the jobs below this offset.
    inherited_to: Offset,
    jobs: BTreeMap<Offset, Job>,
    #[expect(clippy::disallowed_types, reason = "never iterated, so its order cannot affect a simulation")]
    last_of_key: std::collections::HashMap<NonZeroU64, Offset>,
    phases: Phases,
    now: UnixMillis,
}

impl JobIndex {
    pub(super) fn new(order: JobOrder, inherited_to: Offset) -> JobIndex {
        JobIndex { order, inherited_to, ..JobIndex::default() }
    }

    /// Adds a job after all others. `free` has its delivery count and retry time, unless it is in flight.
    pub(super) fn add(&mut self, JobInfo { offset, key, due }: JobInfo, free: Option<(u8, UnixMillis)>) {
        let previous = key.and_then(|key| self.last_of_key.insert(key, offset)).unwrap_or(NO_JOB);
        // Under an earlier leader, it may have waited for a scheduled job that is gone by now.
        let may_have_waited = self.order.by_due_time && key.is_some() && offset < self.inherited_to;
        let mut lives_from = if may_have_waited { due.max(self.now) } else { due };
        if let Some(previous) = linked(&mut self.jobs, previous) {
            previous.next = offset;
            lives_from = lives_from.max(previous.lives_from);
        }
        let (deliveries, retry_at) = free.unwrap_or_default();
        let mut job = Job {
            key,
            previous,
            next: NO_JOB,
            due,
            lives_from,
            retry_at,
            deliveries,
            phase: Phase::InFlight,
        };
        if free.is_some() {
            job.classify(self.now);
        }
        if offset < self.counted_to {
            self.phases.scheduled.remove(&(due, offset));
        }
        self.phases.enter(offset, &job);
        self.jobs.insert(offset, job);
    }

    /// Counts a job beyond the index, if it is scheduled.
    pub(super) fn count_ahead(&mut self, job: JobInfo) {
        if job.due > self.now {
            self.phases.scheduled.insert((job.due, job.offset));
        }
    }

    /// Undoes [`JobIndex::count_ahead`] for a cancelled job.
    pub(super) fn uncount_ahead(&mut self, job: JobInfo) {
        if job.offset >= self.indexed_to {
            self.phases.scheduled.remove(&(job.due, job.offset));
        }
    }

    pub(super) fn has_key(&self, key: Option<NonZeroU64>) -> bool {
        key.is_some_and(|key| self.last_of_key.contains_key(&key))
    }

    /// Removes finished jobs, and unblocks their successors.
    pub(super) fn remove(&mut self, range: &Range<Offset>) {
        while let Some((offset, job)) = { self.jobs.extract_if(range.clone(), |_, _| true).next() } {
            self.phases.leave(offset, &job);
            if let Some(previous) = linked(&mut self.jobs, job.previous) {
                previous.next = job.next;
            }
            match (linked(&mut self.jobs, job.next), job.key) {
                (Some(next), _) => {
                    next.previous = job.previous;
                    if next.phase == Phase::Blocked {
                        self.phases.change(job.next, next, |next| next.classify(self.now));
                    }
                }
                (None, Some(key)) if job.previous == NO_JOB => _ = self.last_of_key.remove(&key),
                (None, Some(key)) => _ = self.last_of_key.insert(key, job.previous),
                (None, None) => {}
            }
        }
        if self.jobs.is_empty() {
            self.last_of_key.shrink_to(64);
        }
    }

    pub(super) fn mark_in_flight(&mut self, range: Range<Offset>) {
        for (offset, job) in self.jobs.range_mut(range).filter(|(_, job)| job.phase != Phase::InFlight) {
            self.phases.change(*offset, job, |job| job.phase = Phase::InFlight);
        }
    }

    pub(super) fn release(&mut self, range: Range<Offset>, deliveries: u8, retry_at: UnixMillis) {
        for (offset, job) in self.jobs.range_mut(range) {
            self.phases.change(*offset, job, |job| {
                (job.deliveries, job.retry_at) = (deliveries, retry_at);
                job.classify(self.now);
            });
        }
    }

    /// Follows the clock and the log start offset.
    pub(super) fn advance(&mut self, now: UnixMillis, log_start: Offset) {
        self.now = now;
        if self.jobs.first_key_value().is_some_and(|(first, _)| *first < log_start) {
            self.remove(&(Offset(0)..log_start));
        }
        if log_start > self.indexed_to {
            self.phases.scheduled.retain(|(_, offset)| *offset >= log_start);
            (self.indexed_to, self.counted_to) = (log_start, self.counted_to.max(log_start));
        }
        for _ in 0..DUE_PER_CALL_MAX {
            let Some(timer @ (_, offset)) = self.next_timer().filter(|(time, _)| *time <= now) else { break };
            self.phases.scheduled.remove(&timer);
            if let Some(job) = self.jobs.get_mut(&offset) {
                self.phases.change(offset, job, |job| job.classify(now));
            }
        }
    }

    /// The earliest due time or retry time, and its job.
    pub(super) fn next_timer(&self) -> Option<(UnixMillis, Offset)> {
        self.phases.scheduled.first().into_iter().chain(self.phases.retrying.first()).min().copied()
    }

    pub(super) fn jobs(&self) -> &BTreeMap<Offset, Job> {
        &self.jobs
    }

    pub(super) fn ready(&self) -> &BTreeSet<Offset> {
        &self.phases.ready
    }

    pub(super) fn count(&self, phase: Phase) -> usize {
        self.phases.counts[phase as usize]
    }

    pub(super) fn held(&self) -> HeldJobs {
        HeldJobs { blocked: self.count(Phase::Blocked) as u64, scheduled: self.phases.scheduled.len() as u64 }
    }
}

fn linked(jobs: &mut BTreeMap<Offset, Job>, offset: Offset) -> Option<&mut Job> {
    if offset == NO_JOB { None } else { jobs.get_mut(&offset) }
}
