//! The check of key order, by deliveries and by their effects, and of due times. A delivery can precede the
//! producer's ack, so it runs on the whole history.

use crate::oracle::{Invariant, Violation};
use flumen_io::Mono;
use std::collections::{BTreeMap, BTreeSet};

/// What the producer chose for a job.
#[derive(Clone, Copy, Default)]
pub(super) struct Job {
    pub(super) key: Option<u8>,
    pub(super) due_ms: Option<i64>,
}

#[derive(Default)]
struct JobHistory {
    job: Job,
    /// The arrival of its first delivery, on both clocks.
    first_delivered: Option<(Mono, i64)>,
    /// The latest request that delivered it.
    last_requested: Option<Mono>,
    /// When a worker first tried to accept or reject it.
    first_finished: Option<Mono>,
    /// When a worker last completed its work on it within its lock time.
    last_effect: Option<Mono>,
}

#[derive(Default)]
pub(super) struct OrderHistory(BTreeMap<u64, JobHistory>);

impl OrderHistory {
    pub(super) fn acked(&mut self, offset: u64, job: Job) {
        self.0.entry(offset).or_default().job = job;
    }

    pub(super) fn delivered(&mut self, offset: u64, requested_at: Mono, now: (Mono, i64)) {
        let history = self.0.entry(offset).or_default();
        history.first_delivered.get_or_insert(now);
        history.last_requested = history.last_requested.max(Some(requested_at));
    }

    pub(super) fn took_effect(&mut self, offset: u64, now: Mono) {
        self.0.entry(offset).or_default().last_effect = Some(now);
    }

    pub(super) fn finishing(&mut self, offset: u64, now: Mono) {
        self.0.entry(offset).or_default().first_finished.get_or_insert(now);
    }

    /// Whether a worker had tried to accept or reject a job by that time.
    pub(super) fn was_finishing(&self, offset: u64, time: Mono) -> bool {
        self.0.get(&offset).and_then(|history| history.first_finished).is_some_and(|at| at <= time)
    }

    pub(super) fn check(&self, dead_letters: &BTreeSet<u64>, has_true_clocks: bool) -> Result<(), Violation> {
        let mut last_of_key = BTreeMap::new();
        for (offset, history) in &self.0 {
            let previous = history.job.key.and_then(|key| last_of_key.insert(key, (offset, history)));
            let Some((delivered, wall_ms)) = history.first_delivered else { continue };
            if let Some(due_ms) = history.job.due_ms.filter(|due_ms| has_true_clocks && *due_ms > wall_ms) {
                let detail =
                    format!("offset {offset} is delivered {} ms before its due time", due_ms - wall_ms);
                return Err(Violation { invariant: Invariant::NeverEarly, detail });
            }
            let Some((earlier, previous)) = previous else { continue };
            if previous.last_effect > Some(delivered) {
                let detail = format!(
                    "offset {earlier} takes effect after offset {offset}, which has its key, has started"
                );
                return Err(Violation { invariant: Invariant::KeysInOrder, detail });
            }
            let may_be_finished =
                previous.first_finished.is_some_and(|at| at <= delivered) || dead_letters.contains(earlier);
            if !may_be_finished || previous.last_requested > Some(delivered) {
                let detail = format!(
                    "offset {offset} is delivered before offset {earlier}, which has its key, is finished"
                );
                return Err(Violation { invariant: Invariant::KeysInOrder, detail });
            }
        }
        Ok(())
    }
}
