//! The backoff of a leader's failed work. Each kind has its own, so that a failing upload delays no deletion,
//! and the reverse.

use flumen_model::{Error, Mono};
use std::collections::BTreeMap;
use std::time::Duration;

const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// A retry waits for this part of the time since the first failure.
const BACKOFF_DIVISOR: u32 = 4;

/// A leader's changes of the tiers, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Work {
    Disable,
    Adopt,
    Refuse,
    Repair,
    DeleteReplaced,
    DeleteLocal,
    Upload,
    /// Publishes a new log start offset or new settings.
    Describe,
    Sweep,
}

struct Failure {
    error: Error,
    since: Mono,
    retry_at: Mono,
}

#[derive(Default)]
pub(super) struct Retries(BTreeMap<Work, Failure>);

impl Retries {
    /// The first of the due work that may run now, apart from `held`. It forgets the failures of all other
    /// work.
    pub(super) fn choose(&mut self, due: &[Work], held: Option<Work>, now: Mono) -> Option<Work> {
        self.0.retain(|work, _| due.contains(work));
        due.iter()
            .copied()
            .filter(|work| self.0.get(work).is_none_or(|failure| failure.retry_at <= now))
            .filter(|work| Some(*work) != held)
            .min()
    }

    /// Records the end of an attempt. Returns whether an earlier one had failed.
    pub(super) fn record(&mut self, work: Work, error: Option<Error>, now: Mono) -> bool {
        let earlier = self.0.remove(&work).map(|failure| failure.since);
        let since = earlier.unwrap_or(now);
        let retry_at = now.plus((now.since(since) / BACKOFF_DIVISOR).clamp(BACKOFF_MIN, BACKOFF_MAX));
        self.0.extend(error.map(|error| (work, Failure { error, since, retry_at })));
        earlier.is_some()
    }

    /// Ends all backoffs.
    pub(super) fn retry_now(&mut self) {
        self.0.values_mut().for_each(|failure| failure.retry_at = failure.since);
    }

    pub(super) fn failing_for(&self, work: Work, now: Mono) -> Duration {
        self.0.get(&work).map_or(Duration::ZERO, |failure| now.since(failure.since))
    }

    /// The last error of the most urgent work among `kinds`.
    pub(super) fn problem(&self, kinds: impl Fn(Work) -> bool) -> Option<Error> {
        self.0.iter().find(|(work, _)| kinds(**work)).map(|(_, failure)| failure.error.clone())
    }
}
