//! The leader's index of the unfinished jobs in a queue with `queue.order=key` or with due times. It decides
//! which jobs are ready. It is not replicated: every leader fills it from the log in offset order, so it
//! knows a job's predecessors before it knows the job.

mod active;
mod deferrals;
mod invariants;
mod lone_keys;
mod oldest;
mod packed;
#[cfg(test)]
mod tests;
mod unread_samples;

use active::ActiveJobs;
use deferrals::Deferrals;
use flumen_model::node::limits::{BLOCKED_JOBS_MAX, INDEXED_JOBS_MAX};
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Offset, UnixMillis};
use lone_keys::LoneKeys;
use packed::PackedJobs;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::ops::Range;
use unread_samples::UnreadSamples;

/// The most jobs and chunks of jobs that become due in one call, which bounds its time.
const DUE_JOBS_PER_CALL: usize = 2_048;
const DUE_CHUNKS_PER_CALL: usize = 64;
/// The index reads ahead until this many jobs are ready, with and without spare memory.
const READY_WANTED: (usize, usize) = if cfg!(test) { (16, 4) } else { (1_000, 64) };
/// Without spare memory, a partition has at most this many blocked jobs. With it, this many stay unpacked.
const BLOCKED_JOBS_USUAL: usize = 50_000;
/// An entry in the tree of keys.
const KEY_BYTES: usize = 32;
/// Below this many scheduled jobs, the tree of keys is smaller than the table of lone keys.
const LONE_KEYS_FROM: usize = if cfg!(test) { 1 } else { 2_048 };

/// The memory that an index may use.
#[derive(Clone, Copy, Debug)]
pub struct IndexAllowance {
    /// At this size, it reads no further jobs.
    pub bytes: usize,
    /// Whether it may use memory to be faster, or to pass a long run of blocked jobs.
    pub has_spare: bool,
}

impl Default for IndexAllowance {
    fn default() -> Self {
        IndexAllowance { bytes: usize::MAX, has_spare: true }
    }
}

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

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    Scheduled,
    Blocked,
    Ready,
    /// A worker holds it, its new state is being committed, or its dead letter is being written.
    #[default]
    InFlight,
    Retrying,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Job {
    key: Option<NonZeroU64>,
    /// An earlier job with its key is unfinished.
    has_predecessor: bool,
    pub(super) due: UnixMillis,
    /// Its time to live starts no earlier: the latest due time among it and the jobs that it has waited for.
    lives_from: UnixMillis,
    pub(super) retry_at: UnixMillis,
    pub(super) deliveries: u8,
    pub(super) phase: Phase,
}

impl Job {
    /// Sets the phase of a job that is not in flight.
    fn classify(&mut self, now: UnixMillis) {
        self.phase = if self.due > now {
            Phase::Scheduled
        } else if self.has_predecessor {
            Phase::Blocked
        } else if self.retry_at > now {
            Phase::Retrying
        } else {
            Phase::Ready
        };
    }

    fn unblock(&mut self, now: UnixMillis) {
        self.has_predecessor = false;
        if self.phase == Phase::Blocked {
            self.classify(now);
        }
    }

    fn can_be_packed(&self) -> bool {
        matches!(self.phase, Phase::Scheduled | Phase::Blocked | Phase::Ready)
            && (self.deliveries, self.retry_at.0) == (0, 0)
    }
}

/// A job's delivery count and retry time; `None` if it is in flight.
pub(super) type Deliveries = Option<(u8, UnixMillis)>;

fn only(offset: Offset) -> Range<Offset> {
    offset..offset.plus(1)
}

#[derive(Clone, Debug, Default)]
pub(super) struct JobIndex {
    pub(super) order: JobOrder,
    pub(super) allowance: IndexAllowance,
    /// Every unfinished job below this offset is either active or packed.
    pub(super) indexed_to: Offset,
    /// Every scheduled job below this offset is counted. It is at least `indexed_to`.
    pub(super) counted_to: Offset,
    deferrals: Deferrals,
    active: ActiveJobs,
    packed: PackedJobs,
    /// The scheduled jobs beyond the index.
    counted: PackedJobs,
    samples: UnreadSamples,
    /// Each job with a key is either here or in `lone_keys`.
    by_key: BTreeSet<(NonZeroU64, Offset)>,
    lone_keys: LoneKeys,
    now: UnixMillis,
}

/// Changes.
impl JobIndex {
    pub(super) fn new(order: JobOrder) -> JobIndex {
        JobIndex { order, ..JobIndex::default() }
    }

    /// Adds the unfinished jobs from `indexed_to` to `end`.
    pub(super) fn add(&mut self, jobs: impl Iterator<Item = (JobInfo, Deliveries)>, end: Offset) {
        let mut packed = packed::Jobs::new();
        for (info, deliveries) in jobs {
            let job = self.link(info, deliveries, &packed);
            let is_needed_soon = match job.phase {
                Phase::Scheduled => false,
                // It must not overtake the ready jobs that are packed.
                Phase::Ready if self.packed.count(Phase::Ready) > 0 => false,
                phase => self.active.count(phase) < 2 * self.ready_wanted(),
            };
            match job.can_be_packed() && !is_needed_soon {
                true => packed.push((info.offset, job)),
                false => self.active.insert(info.offset, job),
            }
        }
        self.packed.store(packed);
        self.pass(end);
    }

    /// Puts a new job behind the last one with its key, which may be among the `unstored` ones.
    fn link(
        &mut self,
        JobInfo { offset, key, due }: JobInfo,
        deliveries: Deliveries,
        unstored: &packed::Jobs,
    ) -> Job {
        let previous = key.and_then(|key| self.add_to_key(key, offset, due, unstored));
        let mut job =
            Job { key, has_predecessor: previous.is_some(), due, lives_from: due, ..Job::default() };
        if let Some(key) = key
            && self.order.by_due_time
        {
            let previous = previous.and_then(|at| self.get_with(unstored, at));
            let inherited = previous.map_or(due, |previous| previous.lives_from);
            job.lives_from = due.max(inherited).max(self.deferrals.of(key));
        }
        if let Some(deliveries) = deliveries {
            (job.deliveries, job.retry_at) = deliveries;
            job.classify(self.now);
        }
        job
    }

    /// Makes a job the last one with its key, and returns the previous last one.
    fn add_to_key(
        &mut self,
        key: NonZeroU64,
        offset: Offset,
        due: UnixMillis,
        unstored: &packed::Jobs,
    ) -> Option<Offset> {
        let lone = self.lone_job_of(key, unstored);
        if let Some(lone) = lone {
            self.lone_keys.remove(key, lone);
            self.by_key.insert((key, lone));
        }
        let previous = lone.or_else(|| self.last_in_tree(key));
        let is_lone = previous.is_none() && due > self.now && self.count(Phase::Scheduled) >= LONE_KEYS_FROM;
        if !(is_lone && self.lone_keys.insert(key, offset)) {
            self.by_key.insert((key, offset));
        }
        previous
    }

    fn pass(&mut self, end: Offset) {
        debug_assert!(end >= self.indexed_to, "no job is indexed twice");
        self.counted.remove(Offset(0)..end);
        self.samples.remove(&(Offset(0)..end));
        self.indexed_to = end;
        self.counted_to = self.counted_to.max(end);
        self.assert_invariants();
    }

    /// Counts the scheduled ones among the unfinished jobs from `counted_to` to `end`.
    pub(super) fn count_ahead(&mut self, jobs: impl Iterator<Item = JobInfo>, end: Offset) {
        let scheduled = |JobInfo { offset, due, .. }| {
            (offset, Job { due, lives_from: due, phase: Phase::Scheduled, ..Job::default() })
        };
        let jobs = jobs.inspect(|job| self.samples.offer(*job));
        self.counted.store(jobs.filter(|job| job.due > self.now).map(scheduled).collect());
        self.counted_to = end;
        self.assert_invariants();
    }

    /// Removes finished jobs, and unblocks their successors.
    pub(super) fn remove(&mut self, range: &Range<Offset>) {
        let mut left = range.end.0 - range.start.0;
        while let Some((offset, job)) = self.active.pop(range.clone()) {
            self.unlink(offset, job, range.end);
            left -= 1;
        }
        // The usual case: workers finish active jobs, so no chunk needs to be decoded.
        if left == 0 {
            return;
        }
        while let Some((first, _)) = { self.packed.range(range.clone()).next() } {
            self.unpack(first, |offset, _| range.contains(&offset));
            while let Some((offset, job)) = self.active.pop(range.clone()) {
                self.unlink(offset, job, range.end);
            }
        }
        self.counted.remove(range.clone());
        self.samples.remove(range);
        self.assert_invariants();
    }

    /// Records the cancellation of a job, which the index may never read.
    pub(super) fn record_cancelled(&mut self, job: &JobInfo) {
        if let Some(key) = job.key {
            self.deferrals.record(key, job.due.min(self.now));
        }
    }

    /// Takes a job off its key. The jobs after it up to `removed_to` are being removed too.
    fn unlink(&mut self, offset: Offset, job: Job, removed_to: Offset) {
        let Some(key) = job.key else { return };
        self.deferrals.record(key, job.lives_from.min(self.now));
        if !self.by_key.remove(&(key, offset)) {
            return self.lone_keys.remove(key, offset);
        }
        let first = self.by_key.range((key, Offset(0))..).next().filter(|(other, _)| *other == key);
        let Some(&(_, next)) = first.filter(|(_, next)| *next >= removed_to) else { return };
        let now = self.now;
        if !self.active.change(only(next), |job| job.unblock(now)) {
            // Its blocked neighbours will probably follow.
            let takes_all =
                self.allowance.has_spare && self.active.count(Phase::Blocked) < BLOCKED_JOBS_USUAL;
            self.unpack(next, |offset, job| {
                let is_blocked = job.phase == Phase::Blocked;
                if offset == next {
                    job.unblock(now);
                }
                is_blocked && takes_all
            });
        }
    }

    /// Visits the chunk at an offset, and makes the selected jobs active.
    fn unpack(&mut self, at: Offset, select: impl Fn(Offset, &mut Job) -> bool) {
        self.packed.retain_near(only(at), |offset, job| {
            let is_selected = select(offset, job);
            if is_selected {
                self.active.insert(offset, *job);
            }
            !is_selected
        });
    }

    fn change(&mut self, range: Range<Offset>, change: impl Fn(&mut Job)) {
        if !self.active.change(range.clone(), &change) {
            while let Some((first, _)) = { self.packed.range(range.clone()).next() } {
                self.unpack(first, |offset, _| range.contains(&offset));
            }
            self.active.change(range, change);
        }
    }

    pub(super) fn mark_in_flight(&mut self, range: Range<Offset>) {
        self.change(range, |job| job.phase = Phase::InFlight);
    }

    pub(super) fn release(&mut self, range: Range<Offset>, deliveries: u8, retry_at: UnixMillis) {
        let now = self.now;
        self.change(range, |job| {
            job.deliveries = deliveries;
            job.retry_at = retry_at;
            job.classify(now);
        });
    }

    /// Removes the jobs below the log start offset, except the `running` ones, which still block their keys.
    pub(super) fn trim(
        &mut self,
        log_start: Offset,
        running: impl Iterator<Item = Range<Offset>>,
        now: UnixMillis,
    ) {
        self.now = now;
        let firsts = [self.active().keys().next().copied(), self.packed.first()];
        if firsts.into_iter().flatten().any(|first| first < log_start) {
            if log_start >= self.indexed_to {
                self.clear_except(running);
            } else {
                let mut from = Offset(0);
                for kept in running.chain(std::iter::once(log_start..log_start)) {
                    self.remove(&(from..kept.start));
                    from = kept.end.min(log_start);
                }
            }
        }
        if log_start > self.indexed_to {
            // Any of the skipped jobs may have been a reminder.
            self.deferrals.record_for_all_keys(now);
            self.pass(log_start);
        }
    }

    fn clear_except(&mut self, running: impl Iterator<Item = Range<Offset>>) {
        self.deferrals.record_for_all_keys(self.now);
        let old = std::mem::take(&mut self.active);
        (self.packed, self.by_key, self.lone_keys) = Default::default();
        for (&offset, &job) in running.flat_map(|range| old.jobs().range(range)) {
            if let Some(key) = job.key {
                self.by_key.insert((key, offset));
            }
            self.active.insert(offset, job);
        }
    }

    /// Follows the clock.
    pub(super) fn advance(&mut self, now: UnixMillis) {
        self.now = now;
        self.fire_timers(now);
        self.unpack_ready_jobs();
        self.assert_invariants();
    }

    fn fire_timers(&mut self, now: UnixMillis) {
        let due = |timer: Option<(UnixMillis, Offset)>| {
            timer.filter(|(time, _)| *time <= now).map(|(_, at)| only(at))
        };
        for _ in 0..DUE_JOBS_PER_CALL {
            let Some(job) = due(self.active.next_timer()) else { break };
            self.active.change(job, |job| job.classify(now));
        }
        for _ in 0..DUE_CHUNKS_PER_CALL {
            match (due(self.packed.next_timer()), due(self.counted.next_timer())) {
                (Some(chunk), _) => self.packed.retain_near(chunk, |_, job| {
                    job.classify(now);
                    true
                }),
                (None, Some(chunk)) => self.counted.retain_near(chunk, |_, job| job.due > now),
                (None, None) => break,
            }
        }
    }

    fn unpack_ready_jobs(&mut self) {
        // A job that has become due goes ahead of a backlog of later ones.
        while let Some(first) = self.packed.first_ready()
            && self.ready().len()
                < self.ready_wanted() * if self.ready().last() > Some(&first) { 3 } else { 1 }
        {
            self.unpack(first, |_, job| job.phase == Phase::Ready);
        }
    }
}

/// Queries.
impl JobIndex {
    fn last_in_tree(&self, key: NonZeroU64) -> Option<Offset> {
        let last = self.by_key.range(..=(key, Offset(u64::MAX))).next_back();
        last.filter(|(other, _)| *other == key).map(|(_, offset)| *offset)
    }

    pub(super) fn has_key(&self, key: Option<NonZeroU64>) -> bool {
        key.and_then(|key| self.last_in_tree(key).or_else(|| self.lone_job_of(key, &[]))).is_some()
    }

    fn lone_job_of(&self, key: NonZeroU64, unstored: &[(Offset, Job)]) -> Option<Offset> {
        self.lone_keys.find(key, |at| self.get_with(unstored, at).is_some_and(|job| job.key == Some(key)))
    }

    fn get_with(&self, unstored: &[(Offset, Job)], offset: Offset) -> Option<Job> {
        match unstored.binary_search_by_key(&offset, |(offset, _)| *offset) {
            Ok(found) => Some(unstored[found].1),
            Err(_) => self.get(offset),
        }
    }

    pub(super) fn get(&self, offset: Offset) -> Option<Job> {
        self.active().get(&offset).copied().or_else(|| self.packed(only(offset)).next().map(|(_, job)| job))
    }

    /// The jobs that were ever delivered, and some that will be soon.
    pub(super) fn active(&self) -> &BTreeMap<Offset, Job> {
        self.active.jobs()
    }

    /// The other jobs in a range.
    pub(super) fn packed(&self, range: Range<Offset>) -> impl Iterator<Item = (Offset, Job)> {
        self.packed.range(range)
    }

    /// The jobs below `to` whose time to live has begun before `cutoff`, in no order.
    pub(super) fn expired(&self, to: Offset, cutoff: UnixMillis) -> impl Iterator<Item = Offset> {
        let active = self
            .active()
            .range(..to)
            .filter(move |(_, job)| job.lives_from < cutoff && job.phase != Phase::InFlight);
        active.map(|(offset, _)| *offset).chain(self.packed.expired(to, cutoff))
    }

    /// The earliest due time or retry time.
    pub(super) fn next_timer(&self) -> Option<UnixMillis> {
        let timers = [self.active.next_timer(), self.packed.next_timer(), self.counted.next_timer()];
        timers.into_iter().flatten().map(|(time, _)| time).min()
    }

    /// The first of the ready jobs.
    pub(super) fn ready(&self) -> &BTreeSet<Offset> {
        self.active.ready()
    }

    pub(super) fn ready_wanted(&self) -> usize {
        if self.allowance.has_spare { READY_WANTED.0 } else { READY_WANTED.1 }
    }

    pub(super) fn count(&self, phase: Phase) -> usize {
        self.active.count(phase) + self.packed.count(phase)
    }

    pub(super) fn held(&self) -> HeldJobs {
        let scheduled = self.count(Phase::Scheduled) + self.counted.count(Phase::Scheduled);
        HeldJobs { blocked: self.count(Phase::Blocked) as u64, scheduled: scheduled as u64 }
    }

    /// An estimate of its memory.
    pub(super) fn bytes(&self) -> usize {
        self.active.bytes()
            + self.packed.bytes()
            + self.counted.bytes()
            + self.samples.bytes()
            + self.by_key.len() * KEY_BYTES
            + self.lone_keys.bytes()
    }

    /// Whether it can take no further job. The counted ones must not keep it from reaching them.
    pub(super) fn is_full(&self) -> bool {
        self.bytes() - self.counted.bytes() - self.samples.bytes() >= self.allowance.bytes
            || self.active().len() + self.packed.sequences() >= INDEXED_JOBS_MAX
            || self.count(Phase::Blocked)
                >= if self.allowance.has_spare { BLOCKED_JOBS_MAX } else { BLOCKED_JOBS_USUAL }
    }

    /// Whether it can count further scheduled jobs.
    pub(super) fn can_count(&self) -> bool {
        self.order.by_due_time
            && self.bytes() < self.allowance.bytes
            && self.held().scheduled < INDEXED_JOBS_MAX as u64
    }
}
