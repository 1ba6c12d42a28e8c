//! A leader's view of its members: liveness, the lease and replication progress. Raft resets its own activity
//! flags at every quorum check, so liveness is tracked separately here.

use super::Driver;
use crate::ids::{Index, ReplicaId};
use crate::message::Message;

/// Messages that arrived while the process was paused are read within this many ticks.
const STALE_TICKS: u64 = 6;

/// Whether a replica is willing to lead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Candidacy {
    /// It campaigns and accepts leadership transfers.
    #[default]
    Willing,
    /// It campaigns, but does not accept leadership transfers.
    IfNeeded,
    /// It only votes.
    Never,
}

/// When each member last responded, in ticks that this driver received or missed.
#[derive(Debug, Default)]
pub(super) struct Responses {
    pub(super) ticks: u64,
    /// When the last missed ticks began. Responses that are read before `stale_until` may be that old.
    stale_since: u64,
    stale_until: u64,
    /// The member, the time, and whether it declines leadership transfers, if known.
    last: Vec<(ReplicaId, u64, Option<bool>)>,
    /// The commit index one to two election timeouts ago, and less than one ago.
    marks: (Index, Index),
}

impl Responses {
    /// Advances by `elapsed` ticks, and forgets members that were silent for `timeout_ticks`.
    pub(super) fn advance(&mut self, elapsed: u64, timeout_ticks: usize, commit: Index) {
        let before = self.ticks;
        let ticks = self.ticks + elapsed;
        self.ticks = ticks;
        if ticks / timeout_ticks as u64 > before / timeout_ticks as u64 {
            self.marks = (self.marks.1, commit);
        }
        self.last.retain(|(_, at, _)| ticks - at <= timeout_ticks as u64);
    }

    /// The earliest time at which a message that is read now has arrived.
    fn arrived_at(&self) -> u64 {
        if self.ticks < self.stale_until { self.stale_since } else { self.ticks }
    }

    /// Records an incoming message.
    fn record(&mut self, message: &Message, timeout_ticks: usize) {
        let arrived = self.arrived_at();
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

    /// Whether a member declines leadership transfers; `None` until it has reported that.
    pub(super) fn abstains(&self, id: ReplicaId) -> Option<bool> {
        self.last.iter().find(|(known, ..)| *known == id).and_then(|(_, _, abstains)| *abstains)
    }

    /// Forgets a member's responses, because it may no longer be reachable.
    pub(super) fn forget(&mut self, id: ReplicaId) {
        self.last.retain(|(known, ..)| *known != id);
    }

    pub(super) fn has(&self, id: ReplicaId) -> bool {
        self.last.iter().any(|(known, ..)| *known == id)
    }
}

impl Driver {
    /// Records what a member's message shows of its liveness and its promise.
    pub(super) fn record_response(&mut self, message: &Message) {
        self.responses.record(message, self.config.election_ticks);
        if message.confirms_leader() && self.is_leader() && message.0.term == self.raw.raft.term {
            self.lease.record(message, self.responses.ticks, self.responses.arrived_at());
        }
    }

    /// Reports that the caller was paused for this many ticks. That starts no election, but it ages the
    /// members' responses: they may have another leader by now.
    pub fn miss_ticks(&mut self, ticks: u64) {
        self.responses.stale_since = self.responses.ticks;
        self.responses.stale_until = self.responses.ticks + ticks + STALE_TICKS;
        self.responses.advance(ticks, self.config.election_ticks, self.commit());
    }

    /// Accounts for ticks that a quiesced leader did not get. `silence` gives the ticks since a member's node
    /// or shard has last heard this one. For a member that is bound, that is as good as a response, if the
    /// caller has seen no gap of an election timeout.
    pub fn skip_ticks(&mut self, ticks: u64, silence: impl Fn(ReplicaId) -> u64) {
        let now = self.responses.ticks + ticks;
        let expired_before = self.responses.ticks.saturating_sub(self.config.election_ticks as u64);
        self.lease.renew(expired_before, |id| now.saturating_sub(silence(id)));
        for (id, at, _) in &mut self.responses.last {
            *at = now.saturating_sub(silence(*id)).max(*at);
        }
        self.responses.advance(ticks, self.config.election_ticks, self.commit());
    }

    /// What this replica knows of the members.
    #[inline]
    pub fn members(&self) -> Members<'_> {
        Members(self)
    }
}

/// The liveness and the progress of a Raft group's members, as one replica sees them.
#[derive(Clone, Copy)]
pub struct Members<'a>(&'a Driver);

impl Members<'_> {
    /// Whether a quiescence leaves a member out, because it is down.
    pub fn is_absent(self, id: ReplicaId) -> bool {
        self.0.hints.down.contains(&id) && !self.0.responses.has(id)
    }

    /// Whether a quiescence leaves a member out, because its disk is full and it has dropped out of the ISR.
    pub(super) fn is_left_behind(self, id: ReplicaId) -> bool {
        self.0.hints.is_full(id)
            && self.0.responses.has(id)
            && self.0.matched(id).is_some_and(|matched| matched < self.0.responses.marks.0)
    }

    /// The ticks since a follower has last heard this leader, at most.
    pub fn unconfirmed_for(self, id: ReplicaId) -> Option<u64> {
        self.0.lease.heard_at(id).map(|at| self.0.responses.ticks - at)
    }

    /// Whether every present follower has promised to keep to this leader's quiescence.
    pub fn are_followers_bound(self) -> bool {
        let mut members = self.0.conf().members();
        members.all(|id| id == self.0.config.id || self.0.lease.is_bound(id) || self.is_absent(id))
    }

    /// Whether this replica has quiesced with all members, which then have its whole log on their disks.
    pub fn all_have_log(self) -> bool {
        self.0.is_quiesced() && self.0.quiesce.is_some_and(|one| !one.is_partial)
    }

    /// Whether no present follower's election timeout can end within so many ticks, by its last response.
    pub fn will_followers_wait(self, ticks: u64) -> bool {
        let age_max = (self.0.config.election_ticks as u64).saturating_sub(ticks);
        self.0
            .conf()
            .members()
            .all(|id| id == self.0.config.id || self.0.responses.is_within(id, age_max) || self.is_absent(id))
    }

    /// Whether this replica leads, and a majority has heard it so recently that no other replica can have been
    /// elected. The caller must account for all elapsed time, with [`Driver::tick`] or [`Driver::miss_ticks`].
    pub fn has_lease(self) -> bool {
        // The last fifth is the margin for batches of ticks, and for the drift of clocks.
        let lease_ticks = self.0.config.election_ticks as u64 * 4 / 5;
        let is_recent = |id: &&ReplicaId| {
            **id == self.0.config.id || self.unconfirmed_for(**id).is_some_and(|ticks| ticks <= lease_ticks)
        };
        let has_majority =
            |voters: &Vec<ReplicaId>| 2 * voters.iter().filter(is_recent).count() > voters.len();
        self.0.is_leader()
            && !self.0.lease.is_given_up(self.0.term())
            && self.0.conf().electorates().all(has_majority)
    }

    /// Whether this leader cannot commit without a follower whose disk is full. It then asks its followers to
    /// accept the batches that it has, so the caller must propose no more.
    #[inline]
    pub fn needs_full_follower(self) -> bool {
        self.0.hints.full_followers().any(|id| self.0.responses.has(id)) && self.lacks_quorum_with_space()
    }

    /// The last entry that deleted records, if a full follower lacks it.
    pub(super) fn missed_deletion(self) -> Option<Index> {
        let deletion = self.0.hints.deletion;
        let lacks_it = |id| self.0.matched(id).is_some_and(|matched| matched < deletion);
        self.0.hints.full_followers().any(lacks_it).then_some(deletion)
    }

    fn lacks_quorum_with_space(self) -> bool {
        let has_space = |id: &&ReplicaId| {
            **id == self.0.config.id || (self.0.responses.has(**id) && !self.0.hints.is_full(**id))
        };
        let has_majority =
            |voters: &Vec<ReplicaId>| 2 * voters.iter().filter(has_space).count() > voters.len();
        self.0.is_leader() && !self.0.conf().electorates().all(has_majority)
    }

    /// The members that have responded within an election timeout, including learners and this replica,
    /// sorted. Empty unless it leads.
    pub fn responsive(self) -> impl Iterator<Item = ReplicaId> {
        let members = self.0.conf().members().filter(move |_| self.0.is_leader());
        members.filter(move |id| *id == self.0.config.id || self.0.responses.has(*id))
    }

    /// Whether leadership can be transferred to a member: it is a voter, responsive and willing.
    pub fn may_lead(self, id: ReplicaId) -> bool {
        self.0.conf().is_voter(id) && self.0.responses.abstains(id) == Some(false)
    }

    /// The members of [`Members::responsive`] that durably have what was committed two election timeouts ago.
    /// One that responds but has no capacity for new entries drops out.
    pub fn in_sync(self) -> impl Iterator<Item = ReplicaId> {
        let keeps_up = move |id: &ReplicaId| {
            self.0.matched(*id).is_some_and(|matched| matched >= self.0.responses.marks.0)
        };
        self.responsive().filter(move |id| *id == self.0.config.id || keeps_up(id))
    }

    /// The members of [`Members::in_sync`] that could take over: they report neither missing records nor a
    /// full or slow disk.
    pub fn caught_up(self) -> impl Iterator<Item = ReplicaId> {
        self.in_sync()
            .filter(move |id| *id == self.0.config.id || self.0.responses.abstains(*id) == Some(false))
    }

    /// The members known to durably have the log up to `index`, sorted. Empty unless this replica leads.
    pub fn holding(self, index: Index) -> impl Iterator<Item = ReplicaId> {
        self.0.conf().members().filter(move |id| self.0.matched(*id).is_some_and(|matched| matched >= index))
    }
}
