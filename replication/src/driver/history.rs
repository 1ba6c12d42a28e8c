//! The comparison of a leader's history with this replica's. Raft takes two entries with the same index and
//! term for the same entry. That is wrong once a node has returned to a disk snapshot, or has voted after it
//! lost its log's tail. `docs/development/safety.md` has the argument.

use super::Driver;
use crate::entry::{EntryKind, kind_of};
use crate::ids::{Index, ReplicaId, Term};
use crate::jitter::mix;
use crate::message::Message;
use crate::term_ids::{TermId, TermIds};
use raft::eraftpb::{self, MessageType};

/// A leader without a majority steps down within two election timeouts.
const TIMEOUTS_TO_PROVE_MAJORITY: u64 = 3;

/// A member that has led with another history.
#[derive(Debug)]
struct Conflict {
    id: ReplicaId,
    term: u64,
    /// When that term was first seen, in the driver's ticks.
    since: u64,
}

#[derive(Debug, Default)]
pub(super) struct History {
    /// The ids of the entries that were handed out for writing.
    ids: TermIds,
    appends_ids: bool,
    /// The last term to which this replica has given an id.
    identified: Term,
    conflicts: Vec<Conflict>,
    /// A majority follows another history, so this replica's vote could only harm it.
    is_outvoted: bool,
}

/// What [`Driver::check_history`] has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryCheck {
    /// Nothing proves a conflict.
    Passed,
    /// The message must be dropped, because of a conflict that is known or concerns only its sender.
    Drop,
    /// The message must be dropped: this replica's leader has another history.
    Diverged,
}

impl History {
    /// Records the entries of a write, which replace any from their first index on.
    pub(super) fn note_write(&mut self, entries: &[crate::Entry]) {
        let Some(first) = entries.first() else { return };
        self.ids.truncate(first.index);
        for entry in entries {
            entry.term_id().inspect(|id| self.ids.push(entry.index, *id));
        }
    }

    /// Records that new entries are committed here, so a majority shares this history.
    pub(super) fn note_commit(&mut self) {
        self.is_outvoted = false;
    }

    /// Tells the receiver of an append which history its entries continue.
    pub(super) fn identify(&self, message: &mut Message) {
        if message.kind() == MessageType::MsgAppend {
            message.set_term_id(self.ids.at(Index(message.0.index)));
        }
    }
}

fn term_id_of(entry: &eraftpb::Entry) -> Option<TermId> {
    TermId::decode(&entry.data).filter(|_| kind_of(entry) == EntryKind::Command)
}

impl Driver {
    /// Makes this replica give an id to each term in which it leads, the current one too. All members must
    /// understand those.
    pub fn enable_term_ids(&mut self) {
        self.history.appends_ids = true;
    }

    /// Sets the ids of the applied entries, after [`Driver::new`] or a snapshot.
    pub fn restore_term_ids(&mut self, applied: TermIds) {
        self.history.ids = applied;
        let open = self.open_entries();
        self.history.note_write(&open);
    }

    /// Appends the id of a leader's term, once. It is tried again if the log takes no entry now.
    #[inline]
    pub(super) fn identify_term(&mut self) {
        if self.history.appends_ids && self.is_leader() && self.history.identified != self.term() {
            let id = TermId::of_random(mix(mix(self.config.seed ^ self.config.id.0) ^ self.raw.raft.term));
            if self.append(EntryKind::Command, id.encode()).is_ok() {
                self.history.identified = self.term();
            }
        }
    }

    /// Checks a message before [`Driver::step`]. All further messages from the sender of another history are
    /// dropped, so that the members that agree can elect one of themselves.
    pub fn check_history(&mut self, message: &Message) -> HistoryCheck {
        let m = &message.0;
        if m.to != self.config.id.0 {
            return HistoryCheck::Passed;
        }

        // A conflict alone does not show which side has the majority. Only one term that lasts does, so each
        // new term restarts the count.
        let now = self.responses.ticks;
        if let Some(known) = self.history.conflicts.iter_mut().find(|known| known.id == message.from()) {
            if message.is_from_leader() {
                if known.term != m.term {
                    (known.term, known.since) = (m.term, now);
                }
                let proof_ticks = TIMEOUTS_TO_PROVE_MAJORITY * self.config.election_ticks as u64;
                self.history.is_outvoted |= now - known.since > proof_ticks;
            }
            return HistoryCheck::Drop;
        }

        // An outvoted replica takes no part in elections. It still compares a leader's messages, because a
        // commit ends that state.
        if self.history.is_outvoted && !message.is_from_leader() && !self.is_leader() {
            return HistoryCheck::Drop;
        }

        if m.msg_type == MessageType::MsgAppend
            && (self.has_other_term_id(message) || self.has_older_committed_term(m))
        {
            return self.record_conflict(message);
        }
        HistoryCheck::Passed
    }

    /// Records that the sender of an append or a snapshot has another history.
    #[cold]
    pub fn record_conflict(&mut self, message: &Message) -> HistoryCheck {
        let id = message.from();
        self.forget_conflict(id);
        self.history.conflicts.push(Conflict { id, term: message.0.term, since: self.responses.ticks });
        if self.leader().is_some_and(|leader| leader != id) && message.0.term <= self.raw.raft.term {
            return HistoryCheck::Drop;
        }
        if self.leader() == Some(id) {
            self.forget_leader();
        }
        HistoryCheck::Diverged
    }

    /// Whether a leader with another history has kept its majority for several election timeouts.
    pub fn is_outvoted(&self) -> bool {
        self.history.is_outvoted
    }

    /// Compares a member's history again, because it may have restarted on another directory.
    pub fn forget_conflict(&mut self, id: ReplicaId) {
        self.history.conflicts.retain(|known| known.id != id);
    }

    /// Whether the ids differ at an index where both logs must be equal: it is committed here, or has the same
    /// term in both.
    fn has_other_term_id(&self, message: &Message) -> bool {
        let m = &message.0;
        let log = &self.raw.raft.raft_log;
        // The uncommitted entries of a deposed leader may differ from any others.
        let has_all_committed = m.term >= self.raw.raft.term && !self.follows_accepted_loss(m.term);
        let mut theirs = message.term_id();
        let entries = m.entries.iter().map(|entry| (entry.index, entry.term, term_id_of(entry)));
        for (index, term, id) in std::iter::once((m.index, m.log_term, None)).chain(entries) {
            if index > log.last_index() {
                break;
            }
            theirs = id.or(theirs);
            if theirs.is_some()
                && self.term_id_at(index).is_some_and(|own| Some(own) != theirs)
                && ((has_all_committed && index <= log.committed) || log.match_term(index, term))
            {
                return true;
            }
        }
        false
    }

    /// Whether the leader has an entry of a later term where this replica has a committed one. That needs no
    /// ids, so it also covers the logs of earlier releases.
    fn has_older_committed_term(&self, m: &eraftpb::Message) -> bool {
        let log = &self.raw.raft.raft_log;
        let covered = m.entries.iter().take_while(|entry| entry.index <= log.committed);
        let term = covered.last().map_or(m.log_term, |entry| entry.term);
        m.index <= log.committed
            && log.term(log.committed).is_ok_and(|own| own > 0 && own < term)
            && !self.follows_accepted_loss(term)
    }

    /// Whether a forced recovery, whose loss an operator has accepted, lies between the committed entries and
    /// a term.
    fn follows_accepted_loss(&self, term: u64) -> bool {
        let log = &self.raw.raft.raft_log;
        log.term(log.committed).is_ok_and(|own| term >= own + u64::from(Term::LOSS_STEP))
    }

    fn term_id_at(&self, index: u64) -> Option<TermId> {
        let unstable = &self.raw.raft.raft_log.unstable;
        let unwritten = unstable.entries.iter().rev().skip_while(|entry| entry.index > index);
        let written_up_to = Index(index.min(unstable.offset.saturating_sub(1)));
        unwritten.filter_map(term_id_of).next().or_else(|| self.history.ids.at(written_up_to))
    }

    /// The highest index that a response to this message may confirm, if Raft would confirm more. Raft responds
    /// to an append below the commit index with that index, and the leader would never send the entries whose
    /// ids show a conflict.
    pub(super) fn compared_up_to(&self, m: &eraftpb::Message) -> Option<u64> {
        let committed = self.raw.raft.raft_log.committed;
        let end = m.index + m.entries.len() as u64;
        let is_below = m.msg_type == MessageType::MsgAppend && end < committed;
        (is_below && self.term_id_at(end) != self.term_id_at(committed)).then_some(end)
    }
}
