//! The jobs of an ordered queue that a session of Java's share consumer holds. No I/O.
//!
//! While its application renews a job, that client keeps fetching from every broker, but leaves all that it gets
//! in a buffer until the job has ended. The application can neither run nor renew the buffered jobs. So a session
//! gets no jobs while it holds some, and its renewals are announced to the leaders of the other partitions.

use flumen_engine::shares::OffsetRanges;
use flumen_io::Mono;
use flumen_kafka::share::SharePartition;
use flumen_model::Offset;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// The renewals of one fetch's jobs are announced at most this many times per lock time.
const ANNOUNCEMENTS_PER_LOCK: u32 = 8;

/// The unacknowledged jobs of a session's last fetch.
#[derive(Debug, Default)]
pub(crate) struct JavaWorker {
    held: BTreeMap<SharePartition, OffsetRanges>,
    sent_at: Mono,
    next_announcement: Mono,
}

/// A renewal that the other leaders must learn of.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Renewal {
    /// The jobs that the worker has got within this time may be in its buffer.
    pub(crate) age: Duration,
    /// The next announcement comes within this time, unless the renewed jobs have ended.
    pub(crate) valid_for: Duration,
}

impl JavaWorker {
    pub(crate) fn holds_jobs(&self) -> bool {
        !self.held.is_empty()
    }

    /// The time since the session last got jobs.
    pub(crate) fn held_for(&self, now: Mono) -> Duration {
        now.since(self.sent_at)
    }

    pub(crate) fn record_sent(&mut self, partition: SharePartition, jobs: Range<Offset>, now: Mono) {
        self.held.entry(partition).or_default().insert(jobs);
        (self.sent_at, self.next_announcement) = (now, now);
    }

    /// Notes that the locks of its jobs have ended, or that the leader will send the jobs again.
    pub(crate) fn forget_jobs(&mut self) {
        self.held.clear();
    }

    /// Notes that the client no longer has some jobs. It keeps only a job that it has renewed successfully.
    pub(crate) fn record_ended(&mut self, partition: SharePartition, jobs: Range<Offset>) {
        let Some(held) = self.held.get_mut(&partition) else { return };
        held.remove(jobs);
        if held.is_empty() {
            self.held.remove(&partition);
        }
    }

    /// Notes a successful renewal, and returns it if its announcement is due.
    pub(crate) fn record_renewed(
        &mut self,
        partition: SharePartition,
        job: Offset,
        lock: Duration,
        now: Mono,
    ) -> Option<Renewal> {
        if now < self.next_announcement {
            return None;
        }
        let interval = lock / ANNOUNCEMENTS_PER_LOCK;
        self.next_announcement = now.plus(interval);
        // The buffer is a queue, so it has no job from well before the renewed one. That keeps a worker with one
        // long job after another from holding a job that its client has dropped. The lock time is a margin for
        // the responses of different brokers. The age of a job from an earlier session is unknown.
        let is_own = self.held.get(&partition).is_some_and(|held| held.contains(job));
        let age = if is_own { self.held_for(now) + lock } else { Duration::MAX };
        Some(Renewal { age, valid_for: lock + interval })
    }
}
