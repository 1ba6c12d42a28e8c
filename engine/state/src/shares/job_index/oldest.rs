//! The search for the job that has waited longest for workers. A job waits from the later of its timestamp
//! and its due time. The index has no timestamps, so it names a few candidates for the caller to read.

use super::{JobIndex, Phase};
use flumen_model::{Offset, UnixMillis};

/// An offset, and its due time or 0.
pub(in crate::shares) type Candidate = (Offset, UnixMillis);

/// Selects the first job, the first without a due time, and the one between them that was due first.
/// Later jobs are younger. The input and the result are in offset order.
pub(super) fn candidates(jobs: impl Iterator<Item = Candidate>) -> Vec<Candidate> {
    let mut selected: Vec<Candidate> = Vec::new();
    for (offset, due) in jobs {
        // This job waits from its timestamp, so no later job has waited longer.
        if due == UnixMillis(0) {
            selected.push((offset, due));
            break;
        }

        // The first job always stays. A job that was due earlier replaces the second candidate.
        if selected.last().is_none_or(|(_, earliest)| due < *earliest) {
            selected.truncate(1);
            selected.push((offset, due));
        }
    }
    selected
}

impl JobIndex {
    /// The candidates among the jobs from `from` to `counted_to`.
    pub(in crate::shares) fn oldest(&self, from: Offset) -> Vec<Candidate> {
        let active = self
            .active()
            .range(from..)
            .filter(|(_, job)| !matches!(job.phase, Phase::Scheduled | Phase::Blocked));
        let unread = self.samples.oldest(|job| job.due <= self.now && !self.has_key(job.key));

        let mut all = candidates(active.map(|(offset, job)| (*offset, job.due)));
        all.extend(self.packed.oldest_ready());
        all.extend(candidates(unread.map(|job| (job.offset, job.due))));
        all.sort_unstable();
        candidates(all.into_iter())
    }
}
