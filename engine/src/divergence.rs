//! A replica with committed entries that its leader lacks, because a node on an old copy of its data has
//! voted. It may have the only copy of acknowledged records, so it accepts nothing that replaces them.

use crate::raft_replica::RaftReplica;
use flumen_io::IoBackend;
use flumen_log::RaftGroupState;
use flumen_replication::Term;

#[cold]
pub(crate) fn record<B: IoBackend>(replica: &dyn RaftReplica<B>) {
    if !replica.log().has_diverged.replace(true) {
        let name = replica.name();
        tracing::error!(topic = %name.topic(), partition = name.partition(),
            "this replica has committed records that its leader lacks, and stays outside the ISR; see \"An \
             old copy of a node\" in docs/recovery.md");
    }
}

/// Whether a later term of a leader's snapshot begins before the end of a replica's applied entries.
pub(crate) fn shows_in_snapshot(own: &RaftGroupState, snapshot: &RaftGroupState) -> bool {
    // A larger step is a forced recovery, whose loss an operator has accepted.
    (1..Term::LOSS_STEP).contains(&snapshot.start.term.0.saturating_sub(own.start.term.0))
        && (snapshot.start.index <= own.start.index
            || snapshot.next_offset < own.next_offset
            || snapshot.epochs.iter().any(|(term, first)| *term > own.start.term && *first < own.next_offset))
}
