//! How long a replica's records have waited for their upload. After a restart, all count as new.

use flumen_model::{Mono, Offset};
use std::time::Duration;

const SAMPLES_MAX: usize = 32;

/// Samples of the high watermark above the uploaded records, oldest first.
#[derive(Default)]
pub(super) struct Backlog(Vec<(Mono, Offset)>);

impl Backlog {
    pub(super) fn record(&mut self, now: Mono, uploaded: Offset, end: Offset) {
        let samples = &mut self.0;
        samples.retain(|(_, end)| *end > uploaded);
        if end > samples.last().map_or(uploaded, |(_, end)| *end) {
            samples.push((now, end));
        }
        // Merge the neighbours that are closest in relation to their age.
        let error = |at: &usize| {
            1000 * samples[at + 1].0.since(samples[at - 1].0).as_millis()
                / (1 + now.since(samples[*at].0).as_millis())
        };
        if samples.len() > SAMPLES_MAX
            && let Some(at) = (1..samples.len() - 1).min_by_key(error)
        {
            samples[at - 1].1 = samples.remove(at).1;
        }
    }

    /// The age of the record at `uploaded`. It may be too high.
    pub(super) fn age(&self, now: Mono, uploaded: Offset) -> Duration {
        self.0.iter().find(|(_, end)| *end > uploaded).map_or(Duration::ZERO, |(at, _)| now.since(*at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_is_never_too_low_and_stays_close_for_recent_records() {
        let mut backlog = Backlog::default();
        let at = |second| Mono::default().plus(Duration::from_secs(second));
        (1..=3600).for_each(|second| backlog.record(at(second), Offset(0), Offset(second)));
        for age in [3599, 1000, 60, 5] {
            assert!((age..=2 * age).contains(&backlog.age(at(3600), Offset(3599 - age)).as_secs()), "{age}");
        }
        assert_eq!((backlog.0.len(), backlog.age(at(3600), Offset(3600))), (SAMPLES_MAX, Duration::ZERO));
    }
}
