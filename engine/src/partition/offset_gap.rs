//! The offset gap after a data loss. Consumers may hold offsets of the lost records, so those offsets are
//! never assigned again: the first batch after the loss starts far beyond them, and a read at an older offset
//! continues with that batch.
//!
//! The gap needs no command and no stored state. Every recovery from a loss raises the term by at least
//! [`Term::LOSS_STEP`], so any leader detects one by comparing its term with that of the last batch.
//! Followers take the offsets from the batch itself.

use super::{Partition, move_log_start_command};
use crate::partition_name::log_partition;
use flumen_io::IoBackend;
use flumen_model::Offset;
use flumen_replication::{Driver, EntryKind, Term};
use flumen_state::offset_gaps::{GAP_OFFSETS_MIN, OFFSET_STEP, OffsetGaps};

/// Where the log resumes in `term`, if data was lost after its last batch. The result grows with the term,
/// and so also exceeds the gaps of the lost log.
#[inline]
fn resume_offset(term: Term, last_batch_term: Term, end: Offset) -> Option<Offset> {
    (term.0.saturating_sub(last_batch_term.0) >= Term::LOSS_STEP)
        .then(|| first_offset_in(term).max(after_gap(end)))
}

/// The lowest offset at which the log can resume in `term` after a loss.
pub(crate) fn first_offset_in(term: Term) -> Offset {
    Offset(u64::from(term.0 / Term::LOSS_STEP) * OFFSET_STEP)
}

/// The leader epoch base with which an empty partition continues a lost log. `None` if the epochs are
/// exhausted.
pub(crate) fn epoch_base_after(term: u32, end: Offset) -> Option<u32> {
    // The lost log may have continued after a promotion's gap that was not uploaded, and that raises no term.
    let after_promotion = end.0.checked_add(OFFSET_STEP / 2)?.div_ceil(OFFSET_STEP) + 1;
    let steps = (u64::from(term / Term::LOSS_STEP) + 1).max(after_promotion);
    i32::try_from(steps * u64::from(Term::LOSS_STEP)).ok().map(i32::unsigned_abs)
}

/// An offset beyond those that the lost records after `end` may have had.
pub(super) fn after_gap(end: Offset) -> Offset {
    Offset((end.0 + OFFSET_STEP / 2).next_multiple_of(OFFSET_STEP))
}

/// The gaps that a replica has found in the object store while it was the leader.
#[derive(Default)]
pub(crate) struct RemoteGaps {
    /// It knows all gaps below this offset.
    pub(crate) searched_to: Offset,
    gaps: Vec<(Offset, Offset)>,
}

impl RemoteGaps {
    pub(crate) fn extend_to(&mut self, end: Offset, found: Vec<(Offset, Offset)>) {
        // An object that was uploaded again can repeat a known gap.
        self.gaps.extend(found.into_iter().filter(|(_, to)| *to > self.searched_to));
        self.searched_to = self.searched_to.max(end);
    }
}

/// The known gaps among a partition's records, in both tiers.
pub fn gaps_of<B: IoBackend>(partition: &Partition<B>) -> OffsetGaps {
    let remote = partition.remote_gaps.borrow();
    let start = partition.log.log_start().max(remote.searched_to);
    let segments =
        partition.log.segments().filter(|_| OffsetGaps::may_be_in(start..partition.high_watermark()));
    let local = segments.into_iter().flat_map(|segments| segments.gaps(start, GAP_OFFSETS_MIN));
    let gaps = remote.gaps.iter().copied().filter(|(_, to)| *to > partition.log_start()).chain(local);
    // A promotion ends its gap with a placeholder.
    OffsetGaps(
        gaps.map(|(from, to)| (from, to.plus((to.0 + 1).is_multiple_of(OFFSET_STEP).into()))).collect(),
    )
}

impl<B: IoBackend> Partition<B> {
    fn resume_offset(&self, term: Term) -> Option<Offset> {
        let state = self.log.state();
        let last_batch_term = state.epochs.last().map_or(Term(0), |(term, _)| *term);
        resume_offset(term, last_batch_term, state.next_offset)
    }

    /// The offset of the next batch that the leader of `term` proposes.
    pub(super) fn next_base_offset(&self, term: Term) -> Offset {
        self.next_offset.get().max(self.resume_offset(term).unwrap_or_default())
    }

    /// Completes the gap in front of a batch that was just proposed, if there is one. Where no record
    /// precedes it, the log start moves to the batch, so that record counts and lag do not include the gap.
    pub(super) fn note_gap(&self, driver: &mut Driver, base_offset: Offset) {
        let end = self.next_offset.get();
        if base_offset == end || self.is_mirrored() {
            return;
        }
        log_partition!(
            warn,
            self.name(),
            from = end.0,
            to = base_offset.0,
            "skipping offsets that lost records may have used"
        );
        // The placeholder after adopted objects is the only batch that starts elsewhere.
        if self.log_start() >= end
            && !self.remote().awaits_adoption()
            && base_offset.0.is_multiple_of(OFFSET_STEP)
        {
            // If this is rejected, those counts merely include the gap.
            let _ = driver.propose(EntryKind::Command, move_log_start_command(base_offset));
        }
    }

    /// Whether an offset beyond the log end lies in the gap that the next batch will leave. Its reader waits
    /// for that batch: after an out-of-range error, many clients would reset to the latest offset and skip
    /// records.
    pub(super) fn is_in_pending_gap(&self, offset: Offset) -> bool {
        self.resume_offset(self.leader_epoch()).is_some_and(|resume| offset < resume)
    }

    /// Whether the log starts at the end of a gap. A read at an older offset then continues at the log start.
    pub(super) fn starts_after_gap(&self) -> bool {
        self.log_start().0.is_multiple_of(OFFSET_STEP)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: u32 = Term::LOSS_STEP;

    #[test]
    fn a_restore_resumes_beyond_the_gap_of_a_promotion_that_was_not_uploaded() {
        let base = epoch_base_after(3, Offset(100)).expect("a low term");
        assert!(first_offset_in(Term(base + 1)) > after_gap(Offset(100)).plus(OFFSET_STEP / 2));
    }

    #[test]
    fn elections_leave_no_gap() {
        assert_eq!(resume_offset(Term(2_000), Term(0), Offset(0)), None);
        assert_eq!(resume_offset(Term(STEP + 5), Term(STEP - 5), Offset(70)), None);
    }

    #[test]
    fn a_log_resumes_beyond_its_own_end_and_beyond_the_gaps_of_earlier_losses() {
        let first = resume_offset(Term(2 * STEP + 3), Term(2), Offset(70)).expect("a loss");
        assert!(first > Offset(70 + OFFSET_STEP / 2));
        let all_lost = resume_offset(Term(32 * STEP + 1), Term(0), Offset(0)).expect("a loss");
        assert!(all_lost > first.plus(OFFSET_STEP / 2));
        let end = Offset(5 * OFFSET_STEP - 1);
        assert!(resume_offset(Term(STEP + 2), Term(2), end) > Some(end.plus(OFFSET_STEP / 2)));
    }
}
