//! The keys that a worker of an ordered queue is running. After it has lost a lock, the leader may send it that
//! job again, or the next one with its key.

use flumen_cli::print;
use flumen_client::{Job, Record};

/// The running jobs, and those that wait for one of them.
pub(super) struct RunningKeys {
    is_ordered: bool,
    running: Vec<Record>,
    waiting: Vec<Job>,
}

impl RunningKeys {
    pub(super) fn new(is_ordered: bool) -> RunningKeys {
        RunningKeys { is_ordered, running: Vec::new(), waiting: Vec::new() }
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Whether a job is running already. That run's acknowledgement then counts for the new delivery.
    pub(super) fn is_repeated(&self, job: &Job) -> bool {
        let is_repeated =
            self.running.iter().any(|one| (one.partition, one.offset) == (job.partition, job.offset));
        if is_repeated {
            note_lost_lock(job);
        }
        is_repeated
    }

    /// Returns the job if it may start now, and keeps it otherwise.
    pub(super) fn admit(&mut self, job: Job) -> Option<Job> {
        if let Some(earlier) = self.running.iter().find(|one| has_same_key(one, &job)) {
            note_lost_lock(earlier);
            self.waiting.push(job);
            return None;
        }
        if self.is_ordered {
            self.running.push(Record::clone(&job));
        }
        Some(job)
    }

    /// Records the end of a job's command, and returns the job that has waited for it.
    pub(super) fn finish(&mut self, job: &Job) -> Option<Job> {
        self.running.retain(|one| (one.partition, one.offset) != (job.partition, job.offset));
        let next = self.waiting.iter().position(|one| has_same_key(one, job))?;
        let next = self.waiting.remove(next);
        self.admit(next)
    }
}

fn has_same_key(one: &Record, other: &Record) -> bool {
    one.key.is_some() && (one.partition, &one.key) == (other.partition, &other.key)
}

fn note_lost_lock(job: &Record) {
    print::note(&format!(
        "note: the lock of {}/{} {} was lost while its command ran, so another worker may have run it too",
        job.topic, job.partition, job.offset
    ));
}
