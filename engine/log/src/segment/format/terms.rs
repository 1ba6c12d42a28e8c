//! The Raft terms of the stored batches, as one index range per term. The list is bounded, and the oldest
//! ranges are dropped first. It tracks only batches, so the term of an index between two ranges is unknown.

/// The most ranges that are kept. Each term is an election, and a follower that is this many elections behind
/// needs a snapshot.
const RUNS_MAX: usize = 1024;

/// The Raft index range of one term's batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TermRun {
    pub(crate) first_index: u64,
    pub(crate) last_index: u64,
    pub(crate) term: u32,
}

/// The index ranges of all terms, ascending.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(crate) struct Terms {
    runs: Vec<TermRun>,
}

impl Terms {
    /// Restores the ranges from a checkpoint.
    pub(crate) fn from_runs(runs: Vec<TermRun>) -> Terms {
        Terms { runs }
    }

    /// All ranges, ascending.
    pub(crate) fn runs(&self) -> &[TermRun] {
        &self.runs
    }

    /// Records the next batch's index and term.
    #[inline]
    pub(crate) fn note(&mut self, index: u64, term: u32) {
        match self.runs.last_mut() {
            Some(last) if last.term == term => last.last_index = index,
            _ => {
                if self.runs.len() == RUNS_MAX {
                    self.runs.remove(0);
                }
                self.runs.push(TermRun { first_index: index, last_index: index, term });
            }
        }
    }

    /// Drops the ranges that are entirely below an index.
    pub(crate) fn forget_below(&mut self, index: u64) {
        let gone = self.runs.partition_point(|run| run.last_index < index);
        self.runs.drain(..gone);
    }

    /// The term of an index that is a batch's, or is between two batches of one term.
    pub(crate) fn of(&self, index: u64) -> Option<u32> {
        let at = self.runs.partition_point(|run| run.last_index < index);
        self.runs.get(at).filter(|run| run.first_index <= index).map(|run| run.term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_term_is_known_only_between_batches_of_one_term() {
        let mut terms = Terms::default();
        for (index, term) in [(2, 1), (3, 1), (7, 1), (9, 4), (12, 4)] {
            terms.note(index, term);
        }
        let known: Vec<_> = (1..=13).map(|index| terms.of(index)).collect();
        let one = Some(1);
        let four = Some(4);
        assert_eq!(known, [None, one, one, one, one, one, one, None, four, four, four, four, None]);
        terms.forget_below(8);
        assert_eq!(terms.of(7), None);
        assert_eq!(terms.of(10), four);
    }

    #[test]
    fn the_oldest_ranges_are_dropped_at_the_limit() {
        let mut terms = Terms::default();
        for term in 1..=2 * RUNS_MAX as u32 {
            terms.note(u64::from(term), term);
        }
        assert_eq!(terms.runs().len(), RUNS_MAX);
        assert_eq!(terms.of(1), None);
        assert_eq!(terms.of(2 * RUNS_MAX as u64), Some(2 * RUNS_MAX as u32));
    }
}
