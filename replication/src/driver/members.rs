//! What a leader knows of the members of its group: who is there, and who has what. Raft's own note of who is there is
//! thrown away each time it counts its quorum, so this one is kept beside it.

use super::Driver;
use crate::ids::{Index, ReplicaId};
use crate::message::Message;

/// What has come while a process stood still is read within so many ticks.
const STALE_TICKS: u64 = 6;

/// Whether a replica wants to lead its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Candidacy {
    /// It does.
    #[default]
    Willing,
    /// It stands for election, and takes over from nobody who leads.
    IfNeeded,
    /// It only votes.
    Never,
}

/// When members last answered, in ticks that this driver was given or has missed.
#[derive(Debug, Default)]
pub(super) struct Responses {
    ticks: u64,
    /// When the last missed ticks began. Answers that are read before `stale_until` may be that old.
    stale_since: u64,
    stale_until: u64,
    /// Who, when, and whether it takes no leadership over, if it has said so or not.
    last: Vec<(ReplicaId, u64, Option<bool>)>,
    /// How far the log was committed one to two patiences ago, and less than one ago.
    marks: (Index, Index),
}

impl Responses {
    /// Lets `elapsed` ticks pass. A member that was silent for `patience` ticks is forgotten.
    pub(super) fn advance(&mut self, elapsed: u64, timeout_ticks: usize, commit: Index) {
        let (before, ticks) = (self.ticks, self.ticks + elapsed);
        self.ticks = ticks;
        if ticks / timeout_ticks as u64 > before / timeout_ticks as u64 {
            self.marks = (self.marks.1, commit);
        }
        self.last.retain(|(_, at, _)| ticks - at <= timeout_ticks as u64);
    }

    /// A message came in.
    pub(super) fn record(&mut self, message: &Message, timeout_ticks: usize) {
        let arrived = if self.ticks < self.stale_until { self.stale_since } else { self.ticks };
        if !message.is_response() || self.ticks - arrived >= timeout_ticks as u64 {
            return;
        }
        let abstains = message.abstains();
        match self.last.iter_mut().find(|(id, ..)| *id == message.from()) {
            Some((_, at, known)) => (*at, *known) = (arrived, abstains.or(*known)),
            None => self.last.push((message.from(), arrived, abstains)),
        }
    }

    fn is_within(&self, id: ReplicaId, ticks: u64) -> bool {
        self.last.iter().any(|(known, at, _)| *known == id && self.ticks - at <= ticks)
    }

    /// Whether somebody takes no leadership over; none while he has not said.
    pub(super) fn abstains(&self, id: ReplicaId) -> Option<bool> {
        self.last.iter().find(|(known, ..)| *known == id).and_then(|(_, _, abstains)| *abstains)
    }

    /// Nobody knows whether he still hears this replica.
    pub(super) fn forget(&mut self, id: ReplicaId) {
        self.last.retain(|(known, ..)| *known != id);
    }

    pub(super) fn has(&self, id: ReplicaId) -> bool {
        self.last.iter().any(|(known, ..)| *known == id)
    }
}

impl Driver {
    /// The caller has stood still for so many ticks. That starts no election; but what members said before is so much older, and
    /// they may have another leader by now.
    pub fn miss_ticks(&mut self, ticks: u64) {
        self.responses.stale_since = self.responses.ticks;
        self.responses.stale_until = self.responses.ticks + ticks + STALE_TICKS;
        self.responses.advance(ticks, self.config.election_ticks, self.commit());
    }

    /// Whether this replica leads, and a majority has responded so recently that no other replica can have been elected. The
    /// caller must account for all elapsed time, with [`Driver::tick`] or [`Driver::miss_ticks`].
    pub fn has_lease(&self) -> bool {
        // A follower's election timer starts before its response arrives: the last fifth is the margin for that.
        let lease_ticks = self.config.election_ticks as u64 * 4 / 5;
        let is_recent =
            |id: &&ReplicaId| **id == self.config.id || self.responses.is_within(**id, lease_ticks);
        // The target of a leadership transfer campaigns as soon as it has caught up, without an election timeout.
        let transferee = self.raw.raft.lead_transferee.map(ReplicaId);
        let is_transferred = transferee.is_some_and(|to| self.matched(to) == Some(self.last_index()));
        let has_majority =
            |voters: &Vec<ReplicaId>| 2 * voters.iter().filter(is_recent).count() > voters.len();
        self.is_leader() && !is_transferred && self.conf().electorates().all(has_majority)
    }

    /// The members that have answered within an election timeout, learners and itself included, sorted. Nobody, unless it
    /// leads.
    pub fn responsive(&self) -> impl Iterator<Item = ReplicaId> {
        let members = self.conf().members().filter(|_| self.is_leader());
        members.filter(|id| *id == self.config.id || self.responses.has(*id))
    }

    /// Whether a leadership can be handed to a member: it votes, answers, and is willing.
    pub fn may_lead(&self, id: ReplicaId) -> bool {
        self.conf().is_voter(id) && self.responses.abstains(id) == Some(false)
    }

    /// Those of [`Driver::answering`] that keep up: they durably have what was committed two election timeouts ago. One that
    /// answers and has no room for more falls out of them.
    pub fn in_sync(&self) -> impl Iterator<Item = ReplicaId> {
        let keeps_up =
            |id: &ReplicaId| self.matched(*id).is_some_and(|matched| matched >= self.responses.marks.0);
        self.responsive().filter(move |id| *id == self.config.id || keeps_up(id))
    }

    /// The members of [`Driver::in_sync`] that could take over: they report neither missing records nor a full or slow disk.
    pub fn caught_up(&self) -> impl Iterator<Item = ReplicaId> {
        self.in_sync().filter(|id| *id == self.config.id || self.responses.abstains(*id) == Some(false))
    }

    /// The members that durably have everything up to `index`, as far as it knows, sorted. Nobody, unless it leads.
    pub fn holding(&self, index: Index) -> impl Iterator<Item = ReplicaId> {
        self.conf().members().filter(move |id| self.matched(*id).is_some_and(|matched| matched >= index))
    }
}
