//! The state that a replica must recover after a crash: its vote, its log start and the entries after it. An
//! inconsistent state is rejected, never repaired or clamped.

use crate::conf::{Conf, ConfError};
use crate::entry::Entry;
use crate::ids::{Index, ReplicaId, Term};
use raft::{Raft, Storage, eraftpb};
use thiserror::Error;

/// Raft's durable state besides the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct HardState {
    /// The newest term that this replica knows.
    pub term: Term,
    /// Its vote in that term; [`ReplicaId::NONE`] if it has not voted.
    pub vote: ReplicaId,
    /// The newest index that it knows to be committed.
    pub commit: Index,
}

/// The start of a log, Raft's snapshot metadata. The log has no entries up to and including `index`.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct SnapshotPoint {
    /// The last index before the log.
    pub index: Index,
    /// Its term.
    pub term: Term,
    /// The configuration in effect **at** `index`, joint or not.
    pub conf: Conf,
}

/// The recovered or initial state of one replica.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Restored {
    /// The newest durable hard state.
    pub hard_state: HardState,
    /// The start of the log.
    pub start: SnapshotPoint,
    /// The configurations that took effect after the start, oldest first, up to `applied`. Those above
    /// `applied` are dropped, because their entries are replayed.
    pub confs: Vec<(Index, Conf)>,
    /// All entries after `applied`, without a gap. Older ones may precede them and are dropped.
    pub entries: Vec<Entry>,
    /// The state machine's durable applied index: the log start, or a mark that was written after the
    /// configuration records of all changes below it.
    pub applied: Index,
    /// The first index of each term, oldest first, for the whole log from the start on.
    pub terms: Vec<(Index, Term)>,
    /// The last entry of the log, or the start if the log is empty.
    pub last: (Index, Term),
}

/// Why a recovered state is rejected. The replica must then be rebuilt from the others.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RestoredError {
    /// The indexes are out of order.
    #[error(
        "recovered state is out of order: start {start} <= applied {applied} <= commit {commit} <= last \
         {last} must hold"
    )]
    Order {
        /// Start of the log.
        start: Index,
        /// The applied index.
        applied: Index,
        /// Durable commit index.
        commit: Index,
        /// Last entry.
        last: Index,
    },
    /// An entry after `applied` is missing or out of place.
    #[error("recovered log is missing entry {0}")]
    Gap(Index),
    /// The runs of terms do not cover the log or contradict its entries.
    #[error("recovered terms contradict the log at {0}")]
    Terms(Index),
    /// A configuration is corrupt or missing.
    #[error("recovered configuration at {0}: {1}")]
    Conf(Index, ConfError),
}

impl Restored {
    /// The initial state of a Raft group's first members, which all start at the same point.
    ///
    /// # Panics
    /// If the point is at zero or has no voters. Such a log would otherwise panic later, when a replica
    /// joins.
    pub fn bootstrap(point: SnapshotPoint) -> Restored {
        assert!(
            point.index >= Index(1) && point.term >= Term(1),
            "a Raft group starts after a nonzero point"
        );
        assert!(!point.conf.voters.is_empty(), "a Raft group starts with voters");
        Restored {
            hard_state: HardState { term: point.term, vote: ReplicaId::NONE, commit: point.index },
            applied: point.index,
            terms: vec![(point.index, point.term)],
            last: (point.index, point.term),
            start: point,
            ..Restored::default()
        }
    }

    /// The initial state of a replica that joins an existing Raft group. It is empty, so the replica always
    /// starts with the leader's snapshot. Only the metadata creates replicas, never a message.
    pub fn joining() -> Restored {
        Restored::default()
    }

    /// Checks that an intact disk could have produced this state.
    ///
    /// # Errors
    /// The first inconsistency. [`crate::Driver::new`] panics on the same; a caller that can take the
    /// partition offline checks here first.
    pub fn check(&self) -> Result<(), RestoredError> {
        let start = self.start.index;
        let applied = self.applied;
        let commit = self.hard_state.commit;
        let (last, last_term) = self.last;
        if !(start <= applied && applied <= commit && commit <= last && last_term <= self.hard_state.term) {
            return Err(RestoredError::Order { start, applied, commit, last });
        }
        self.check_terms()?;
        self.check_entries()?;
        self.check_confs()
    }

    fn check_terms(&self) -> Result<(), RestoredError> {
        let unordered = self.terms.array_windows().find(|[a, b]| !(a.0 < b.0 && a.1 <= b.1));
        if let Some([_, (index, _)]) = unordered {
            return Err(RestoredError::Terms(*index));
        }
        let newest = self.terms.last().copied().unwrap_or((self.start.index, self.start.term));
        if newest.0 > self.last.0 || newest.1 != self.last.1 {
            return Err(RestoredError::Terms(self.last.0));
        }
        Ok(())
    }

    fn check_entries(&self) -> Result<(), RestoredError> {
        let first = self.entries.first().map_or(self.last.0.next(), |entry| entry.index);
        if first > self.applied.next() {
            return Err(RestoredError::Gap(self.applied.next()));
        }
        for (entry, index) in self.entries.iter().zip(first.0..) {
            if entry.index != Index(index) {
                return Err(RestoredError::Gap(Index(index)));
            }
            let run = self.terms.partition_point(|run| run.0 <= entry.index);
            let term = run.checked_sub(1).map_or(self.start.term, |run| self.terms[run].1);
            if entry.term != term {
                return Err(RestoredError::Terms(entry.index));
            }
        }
        match self.entries.last() {
            Some(entry) if entry.index != self.last.0 => Err(RestoredError::Gap(entry.index.next())),
            _ => Ok(()),
        }
    }

    fn check_confs(&self) -> Result<(), RestoredError> {
        let all = std::iter::once((self.start.index, &self.start.conf));
        let all = all.chain(self.confs.iter().map(|(at, conf)| (*at, conf)));
        let mut before = None;
        for (at, conf) in all {
            conf.check().map_err(|why| RestoredError::Conf(at, why))?;
            if before.is_some_and(|before| at <= before) {
                return Err(RestoredError::Conf(at, ConfError::Rule("the records are not in order")));
            }
            before = Some(at);
        }
        let fresh = self.start == SnapshotPoint::default() && self.last.0 == Index(0);
        if self.start.conf.voters.is_empty() && !fresh {
            return Err(RestoredError::Conf(self.start.index, ConfError::Rule("a log without voters")));
        }
        Ok(())
    }
}

impl HardState {
    /// The current state of a replica, durable or not.
    pub(crate) fn of(raft: &Raft<impl Storage>) -> HardState {
        HardState {
            term: Term::from_raft(raft.term),
            vote: ReplicaId(raft.vote),
            commit: Index(raft.raft_log.committed),
        }
    }

    pub(crate) fn to_raft(self) -> eraftpb::HardState {
        eraftpb::HardState {
            term: self.term.raft(),
            vote: self.vote.0,
            commit: self.commit.0,
            ..eraftpb::HardState::default()
        }
    }
}

#[cfg(test)]
mod tests;
