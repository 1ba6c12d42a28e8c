//! A replica with committed entries that its leader lacks, because a node has run on an old copy of its data.
//! It may have the only copy of acknowledged records, so it accepts nothing that replaces them.

use crate::raft_replica::RaftReplica;
use flumen_io::IoBackend;
use flumen_log::RaftGroupState;
use flumen_replication::{HistoryCheck, Term};

/// Reports a divergence in the log and the status. Returns whether the checked message may be handled.
#[inline]
pub(crate) fn admits<B: IoBackend>(replica: &dyn RaftReplica<B>, check: HistoryCheck) -> bool {
    if check == HistoryCheck::Diverged {
        record(replica);
    }
    check == HistoryCheck::Passed
}

#[cold]
fn record<B: IoBackend>(replica: &dyn RaftReplica<B>) {
    if !replica.log().has_diverged.replace(true) {
        let name = replica.name();
        tracing::error!(topic = %name.topic(), partition = name.partition(),
            "this replica has committed records that its leader lacks; a majority that agrees elects another \
             leader, and `flumen cluster check` names the node that differs; see \"An old copy of a node\" in \
             docs/recovery.md");
    }
}

/// Whether a leader's snapshot proves that it has another history than a replica's applied entries.
pub(crate) fn shows_in_snapshot(own: &RaftGroupState, snapshot: &RaftGroupState) -> bool {
    let term_step = snapshot.start.term.0.saturating_sub(own.start.term.0);
    if term_step >= Term::LOSS_STEP {
        // A forced recovery, whose loss an operator has accepted.
        return false;
    }
    // A later term that begins before the end of the applied entries shows it even without ids.
    let begins_early = |(term, first): &(Term, _)| *term > own.start.term && *first < own.next_offset;
    let has_later_term = term_step > 0
        && (snapshot.start.index <= own.start.index
            || snapshot.next_offset < own.next_offset
            || snapshot.epochs.iter().any(begins_early));
    has_later_term || own.has_same_history(snapshot) == Some(false)
}
