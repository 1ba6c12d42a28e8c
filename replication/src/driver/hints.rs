//! Hints, which a follower sends with its heartbeat responses. They affect latency and admission, and never
//! safety or the ISR.

use super::{Candidacy, Driver};
use crate::ids::{Index, ReplicaId};
use crate::message::{HINT_FULL, HINT_NO_STORE, HINT_READERS, HINT_SLOW, Message};
use raft::eraftpb::{self, MessageType};

/// A follower has readers until this many ticks after the last read.
const READER_TICKS: u32 = 6_000;

/// A replica's own hints, and those that it has received.
#[derive(Debug, Default)]
pub struct Hints {
    id: ReplicaId,
    is_slow: bool,
    is_full: bool,
    lacks_store: bool,
    reader_ticks_left: u32,
    /// The commit index that the followers with readers were last sent.
    announced: Index,
    /// The last applied entry that deleted records.
    pub(super) deletion: Index,
    /// Whether this replica has declined transfers in its last response, and the hints there.
    pub(super) reported: (bool, u64),
    /// The members whose last response had any.
    received: Vec<(ReplicaId, u64)>,
    pub(super) down: Vec<ReplicaId>,
}

impl Hints {
    pub(super) fn new(id: ReplicaId) -> Hints {
        Hints { id, ..Hints::default() }
    }

    /// Reports that a consumer reads from this follower.
    pub fn note_reader(&mut self) {
        self.reader_ticks_left = READER_TICKS;
    }

    /// Whether a consumer has recently read from this follower.
    pub fn has_readers(&self) -> bool {
        self.reader_ticks_left > 0
    }

    /// Sets the members whose nodes are down. A leader quiesces without them, so the caller must wake it when
    /// one returns.
    pub fn set_down(&mut self, members: Vec<ReplicaId>) {
        self.down = members;
    }

    /// Sets whether this replica's drive is slower than its peers.
    pub fn set_slow(&mut self, is_slow: bool) {
        self.is_slow = is_slow;
    }

    /// Whether this replica, or a follower by its last response, has a slow drive.
    pub fn is_slow(&self, id: ReplicaId) -> bool {
        self.has_hint(id, HINT_SLOW)
    }

    /// Sets whether this replica's disk is too full for batches.
    pub fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
    }

    /// Reports that an applied entry has deleted records.
    pub fn note_deletion(&mut self, index: Index) {
        self.deletion = index;
    }

    /// The followers whose last response reported a full disk.
    #[inline]
    pub(super) fn full_followers(&self) -> impl Iterator<Item = ReplicaId> {
        self.received.iter().filter(|(_, hints)| hints & HINT_FULL != 0).map(|(id, _)| *id)
    }

    pub(super) fn is_full(&self, id: ReplicaId) -> bool {
        self.has_hint(id, HINT_FULL)
    }

    /// Whether this replica, or a follower by its last response, fails to reach the object store.
    pub fn lacks_store(&self, id: ReplicaId) -> bool {
        self.has_hint(id, HINT_NO_STORE)
    }

    fn has_hint(&self, id: ReplicaId, hint: u64) -> bool {
        match id == self.id {
            true => self.own() & hint != 0,
            false => self.received.iter().any(|(from, hints)| *from == id && hints & hint != 0),
        }
    }

    pub(super) fn own(&self) -> u64 {
        (u64::from(self.is_slow) * HINT_SLOW)
            | (u64::from(self.is_full) * HINT_FULL)
            | (u64::from(self.lacks_store) * HINT_NO_STORE)
            | (u64::from(self.has_readers()) * HINT_READERS)
    }

    pub(super) fn tick(&mut self) {
        self.reader_ticks_left = self.reader_ticks_left.saturating_sub(1);
    }

    pub(super) fn record(&mut self, message: &Message) {
        if let Some(hints) = message.hints() {
            self.received.retain(|(id, _)| *id != message.from());
            self.received.extend((hints != 0).then_some((message.from(), hints)));
        }
    }
}

impl Driver {
    /// The hints of this replica, and those of its followers.
    pub fn hints(&self) -> &Hints {
        &self.hints
    }

    /// Changes this replica's hints.
    pub fn hints_mut(&mut self) -> &mut Hints {
        &mut self.hints
    }

    pub(super) fn own_state(&self) -> (bool, u64) {
        (self.candidacy != Candidacy::Willing, self.hints.own())
    }

    /// Makes a quiesced follower repeat its last heartbeat response if that is outdated, since no heartbeat
    /// asks for one. Returns whether it does.
    pub fn report_changed_state(&mut self) -> bool {
        let has_changed = !self.is_leader() && self.is_quiesced() && self.hints.reported != self.own_state();
        if has_changed {
            // The response renews the leader's lease.
            self.reset_election_timer();
            let raft = &mut self.raw.raft;
            let msg_type = MessageType::MsgHeartbeatResponse;
            let from = raft.id;
            let to = raft.leader_id;
            let term = raft.term;
            raft.msgs.push(eraftpb::Message { msg_type, from, to, term, ..Default::default() });
        }
        has_changed
    }

    /// Sends a new commit index to the followers with readers. The others learn it with the next message.
    pub(super) fn announce_commit(&mut self) {
        if self.hints.received.is_empty() || !self.is_leader() || self.hints.announced == self.commit() {
            return;
        }
        self.hints.announced = self.commit();
        for (id, hints) in &self.hints.received {
            if hints & HINT_READERS != 0 && self.raw.raft.prs().get(id.0).is_some() {
                self.raw.raft.send_append(id.0);
            }
        }
    }

    /// Sets whether this replica fails to reach the object store. Such a leader stays awake, to learn whether
    /// its followers do.
    pub fn set_lacks_store(&mut self, lacks_store: bool) {
        self.hints.lacks_store = lacks_store;
        if lacks_store && self.is_leader() {
            self.wake();
        }
    }
}
