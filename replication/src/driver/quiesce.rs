//! Quiescence. An idle Raft group needs no ticks: its leader announces that in a last heartbeat, and no
//! member counts ticks until something happens. The caller must monitor the other nodes by other means. A
//! Raft group never quiesces while a member is behind, unless that member is down or has a full disk.

use super::{Candidacy, Driver};
use crate::ids::{Index, ReplicaId, Term};
use raft::eraftpb::MessageType;

/// How the callers of a quiesced Raft group notice a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// By the messages of other Raft groups.
    Sentinel,
    /// By heartbeats between nodes. The leader's lease and the election timeout both count from the last one.
    NodeHeartbeats,
}

/// The state when quiescence began. Another term or log end ends it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Quiescence {
    term: Term,
    end: Index,
    basis: Liveness,
    /// A member that is down or full may lack entries.
    pub(super) is_partial: bool,
    /// On a leader, a bit for each member that has quiesced too, by its position.
    confirmed: u64,
}

impl Quiescence {
    fn of(driver: &Driver, basis: Liveness, is_partial: bool) -> Quiescence {
        Quiescence { term: driver.term(), end: driver.last_index(), basis, is_partial, confirmed: 0 }
    }
}

impl Driver {
    /// Quiesces an idle Raft group: this replica leads, and every present member has responded recently and
    /// is up to date. Returns whether it is quiesced.
    pub fn quiesce(&mut self, basis: Liveness) -> bool {
        if self.is_quiesced() {
            return true;
        }
        if !self.is_quiet() {
            return false;
        }

        let is_partial = self.members_left_out() > 0;
        self.quiesce = Some(Quiescence::of(self, basis, is_partial));

        // No tick or append may follow for a long time, so write the commit index and free the entries now.
        self.is_commit_due |= !self.backlog.is_empty();
        self.trim();
        if is_partial {
            // The entries that stay for a left-out member must not pin their receive buffers.
            self.raw.mut_store().detach_all();
        }

        // This is the last heartbeat, which announces the quiescence.
        self.raw.ping();
        self.is_quiesced()
    }

    /// Whether this replica needs no ticks, as long as the caller knows that its leader is alive or, on a
    /// leader, that all present members are.
    pub fn is_quiesced(&self) -> bool {
        self.quiescence().is_some()
    }

    /// What this replica's quiescence rests on, if it is quiesced.
    pub fn quiescence(&self) -> Option<Liveness> {
        let Quiescence { term, end, basis, .. } = self.quiesce?;
        let has_leader = self.leader().is_some() && self.raw.raft.lead_transferee.is_none();
        (has_leader && (term, end) == (self.term(), self.last_index())).then_some(basis)
    }

    /// Whether all present followers of a quiesced leader have confirmed its last heartbeat.
    pub fn have_all_quiesced(&self) -> bool {
        let confirmed = self.quiesce.map_or(0, |state| state.confirmed);
        for (id, position) in self.conf().members().zip(0..) {
            let has_confirmed = confirmed.unbounded_shr(position) & 1 != 0;
            if id != self.config.id && !has_confirmed && !self.is_left_out(id) {
                return false;
            }
        }
        true
    }

    /// Whether a quiescence does without a member, because it is down, or lags with a full disk.
    fn is_left_out(&self, id: ReplicaId) -> bool {
        self.members().is_absent(id) || self.members().is_left_behind(id)
    }

    /// Ends quiescence. A leader notifies its members at once.
    pub fn wake(&mut self) {
        if self.quiesce.take().is_some() && self.is_leader() {
            self.raw.ping();
        }
    }

    /// Reports that this quiesced replica's leader is known to be alive, which is equivalent to a heartbeat.
    pub fn reset_election_timer(&mut self) {
        if !self.is_leader() {
            self.raw.raft.election_elapsed = 0;
            self.promise.note_leader_alive();
        }
    }

    /// The ticks since a follower has last heard from its leader; 0 on a leader.
    pub fn leader_silence(&self) -> u64 {
        if self.is_leader() { 0 } else { self.raw.raft.election_elapsed as u64 }
    }

    /// Reports that nothing has come from the leader's node for so many ticks. It counts only from a whole
    /// election timeout on, because until then a node heartbeat can still renew the leader's lease.
    pub fn note_leader_silence(&mut self, ticks: u64) {
        let timeout = self.config.election_ticks;
        if !self.is_leader() && self.quiescence() == Some(Liveness::NodeHeartbeats) && ticks >= timeout as u64
        {
            self.raw.raft.election_elapsed = self.raw.raft.election_elapsed.max(timeout);
        }
    }

    /// Whether a leader could quiesce.
    pub fn is_quiet(&self) -> bool {
        let end = self.last_index();
        let has_finished_log = self.commit() == end && self.applied == end && self.in_flight.is_empty();
        if !self.is_leader() || !has_finished_log {
            return false;
        }

        // A change of the leader or of the members needs messages and timeouts.
        let may_transfer = self.candidacy != Candidacy::Willing || self.raw.raft.lead_transferee.is_some();
        if may_transfer || self.raw.raft.has_pending_conf() || self.conf().is_joint() {
            return false;
        }

        if !self.conf().members().all(|id| self.may_quiesce_with(id)) {
            return false;
        }

        // Only a minority may be left out, or the others could not renew the lease.
        if 2 * self.members_left_out() >= self.conf().voters.len() {
            return false;
        }

        // A full follower still needs entries if the quorum depends on it, or if they delete records.
        !self.members().needs_full_follower() && self.members().missed_deletion().is_none()
    }

    /// Whether a member needs no heartbeats from this leader.
    fn may_quiesce_with(&self, id: ReplicaId) -> bool {
        if self.hints.lacks_store(id) {
            // It must keep reporting until it is healthy again.
            return self.members().is_absent(id);
        }
        if id == self.config.id || self.is_left_out(id) {
            return true;
        }

        // A member that declines transfers is missing something, and a slow one must keep reporting. A full one
        // reports by itself when it has space again.
        let is_healthy = self.responses.abstains(id) == Some(false) && !self.hints.is_slow(id);
        let is_full = self.hints.is_full(id) && self.responses.has(id);
        (is_healthy || is_full) && self.matched(id) == Some(self.last_index())
    }

    /// The number of members that a quiescence would leave without the whole log.
    fn members_left_out(&self) -> usize {
        let full = self.hints.full_followers().filter(|id| self.members().is_left_behind(*id));
        self.hints.down.len() + full.count()
    }

    /// Updates quiescence after a message. Anything but the leader's last heartbeat and the responses to it
    /// ends it.
    pub(super) fn update_quiescence(&mut self, kind: MessageType, mark: Option<QuiescenceMark>) {
        // A mark of another term says nothing about this one.
        let mark = mark.filter(|mark| mark.term == u64::from(self.term().0));

        if kind == MessageType::MsgHeartbeatResponse {
            if self.is_leader() && self.is_quiesced() && !self.is_quiet() {
                // The leader has work again, for example because the response reports a problem.
                self.wake();
            } else if let Some(mark) = mark {
                self.record_confirmation(&mark);
            }
            return;
        }

        // A follower quiesces only at its own leader's word, and only if its log ends where the leader's
        // does.
        if let Some(mark) = mark
            && !self.is_leader()
            && self.leader() == Some(mark.from)
            && mark.commit == self.last_index()
        {
            self.quiesce = Some(Quiescence::of(self, mark.basis, mark.is_partial));
        } else {
            self.quiesce = None;
        }
    }

    /// Records that the sender of a heartbeat response has quiesced too.
    fn record_confirmation(&mut self, mark: &QuiescenceMark) {
        let Some(position) = self.conf().members().position(|id| id == mark.from) else { return };

        // A delayed response may confirm an earlier quiescence, at another log end.
        if let Some(state) = &mut self.quiesce
            && state.end == mark.commit
        {
            state.confirmed |= 1u64.unbounded_shl(position as u32);
        }
    }
}

/// What a heartbeat or its response says about its sender's quiescence.
pub(super) struct QuiescenceMark {
    from: ReplicaId,
    term: u64,
    commit: Index,
    basis: Liveness,
    is_partial: bool,
}

impl QuiescenceMark {
    pub(super) fn of(message: &crate::Message) -> Option<QuiescenceMark> {
        let basis = message.quiescence()?;
        Some(QuiescenceMark {
            from: message.from(),
            term: message.0.term,
            commit: Index(message.0.commit),
            basis,
            is_partial: message.is_partial_quiescence(),
        })
    }
}
