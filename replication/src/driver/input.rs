//! The driver's input: ticks, messages, transport reports and campaign requests. Input is held back or
//! dropped while a pending write makes it unsafe.

use super::quiesce::QuiescenceMark;
use super::{Candidacy, Driver};
use crate::cause::LeaderChangeCause;
use crate::entry::Entry;
use crate::ids::{Index, ReplicaId};
use crate::jitter::election_timeout;
use crate::log_view::Fetch;
use crate::message::Message;
use raft::eraftpb::MessageType;
use raft::{CAMPAIGN_TRANSFER, ProgressState, SnapshotStatus};

/// Entries normally leave memory within this time, which is more than a heartbeat interval.
const DETACH_TICKS: u64 = 16;

impl Driver {
    /// Starts an election now. A sole voter leads once its next Readys are taken; other replicas request
    /// votes. If the replica must wait for its disk, or for entries to be taken, it campaigns as soon as it
    /// may.
    pub fn campaign(&mut self, now_ticks: u64) {
        self.now_ticks = now_ticks;
        self.wants_campaign = true;
        self.try_campaign();
    }

    /// Sets whether this replica is willing to lead. One that could not serve all requests should not be.
    pub fn set_candidacy(&mut self, candidacy: Candidacy) {
        self.candidacy = candidacy;
    }

    /// Changes [`Config::rank`](super::Config::rank).
    pub fn set_rank(&mut self, rank: u32) {
        self.config.rank = rank;
    }

    /// Forgets a leader that is known to be down, so that this replica can vote for another at once.
    pub fn forget_leader(&mut self) {
        if !self.is_leader() {
            let leader = self.leader();
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, 0);
            self.record_cause(leader, LeaderChangeCause::LeaderOffline);
        }
    }

    /// Records `cause` if the replica has lost the leader that it knew `before`.
    fn record_cause(&mut self, before: Option<ReplicaId>, cause: LeaderChangeCause) {
        if before.is_some() && self.leader() != before {
            self.leader_change_cause = cause;
        }
    }

    /// The cause to record if this message ends the current leadership.
    fn cause_of(&self, message: &Message) -> LeaderChangeCause {
        match message.kind() {
            _ if self.raw.raft.lead_transferee.is_some() => self.transfer_cause,
            MessageType::MsgTimeoutNow => LeaderChangeCause::Transfer,
            MessageType::MsgRequestVote if message.0.context == CAMPAIGN_TRANSFER => {
                LeaderChangeCause::Transfer
            }
            MessageType::MsgRequestPreVote if Some(message.from()) == self.leader() => {
                LeaderChangeCause::LeaderRestarted
            }
            _ => LeaderChangeCause::NewerTerm,
        }
    }

    pub(super) fn try_campaign(&mut self) {
        self.wants_campaign &= self.candidacy != Candidacy::Never;
        if !self.wants_campaign {
            return;
        }
        if self.is_installing() || self.must_flush_first() || self.promise.is_unknown() {
            self.counters.elections_held += 1;
            return;
        }
        let log = &self.raw.raft.raft_log;
        if log.applied < log.committed.min(log.persisted) {
            return; // The entries not yet taken may include a configuration change.
        }
        self.wants_campaign = false;
        if !self.is_leader() && self.raw.raft.promotable() {
            self.raw.campaign().expect("Raft accepts a local campaign");
        }
    }

    /// Advances the clock by one tick. `now_ticks` is used only for election timeouts and the age of
    /// snapshots. Unnecessary while [`Driver::needs_ticks`] is false.
    pub fn tick(&mut self, now_ticks: u64) {
        if now_ticks / DETACH_TICKS != self.now_ticks / DETACH_TICKS {
            self.raw.mut_store().detach_old();
        }
        let is_first_of_batch = std::mem::replace(&mut self.now_ticks, now_ticks) != now_ticks;
        self.is_commit_due |= !self.backlog.is_empty();
        if self.is_installing() || self.must_flush_first() {
            self.counters.ticks_held += 1;
            return;
        }
        let leader = self.leader();
        let is_leader = self.is_leader();
        // Raft draws random timeouts, but reads them only in its tick, so set the deterministic one just
        // before one in which it can end.
        let Driver { config, raw, candidacy, promise, .. } = self;
        if !is_leader && raw.raft.election_elapsed + 1 >= config.election_ticks {
            let term = raw.raft.term;
            let timeout = election_timeout(
                config.seed,
                config.id.0,
                term,
                now_ticks,
                config.election_ticks,
                config.rank,
            );
            raw.raft.set_randomized_election_timeout(timeout);
            let never_campaigns =
                *candidacy == Candidacy::Never || promise.is_unknown() || !raw.raft.promotable();
            if never_campaigns && raw.raft.election_elapsed + 1 >= timeout {
                // Only forget the leader, so that it can vote for another and stops reporting a silent one.
                raw.raft.become_follower(term, 0);
            }
        }
        raw.tick();
        let cause =
            if is_leader { LeaderChangeCause::LostQuorum } else { LeaderChangeCause::ElectionTimeout };
        self.record_cause(leader, cause);
        self.campaign_after_failed_transfer();
        self.responses.advance(1, self.config.election_ticks, self.commit());
        if is_first_of_batch {
            self.expire_lost_snapshots();
            // A full follower refuses the batches before a deletion, so it would stay full. Without them in
            // the log, Raft sends it a snapshot.
            if let Some(point) = self.members().missed_deletion().and_then(|index| self.point_at(index)) {
                self.compact(point);
            }
            self.trim();
        }
        self.hints.tick();
    }

    /// Handles a message from another replica. It drops messages for other replicas, proposals (which are
    /// never forwarded), and everything while a snapshot is being written.
    pub fn step(&mut self, message: Message) {
        let m = &message.0;
        if m.to != self.config.id.0
            || m.from == m.to
            || u32::try_from(m.term).is_err()
            || self.is_installing()
            || self.breaks_promise(&message)
            || super::lost_tail::handle(self, m)
        {
            self.counters.messages_dropped += 1;
            return;
        }
        if message.is_receipt() {
            return self.record_receipt(&message);
        }
        let leader = self.leader();
        let cause = self.cause_of(&message);
        match message.kind() {
            MessageType::MsgAppend
            | MessageType::MsgAppendResponse
            | MessageType::MsgHeartbeat
            | MessageType::MsgHeartbeatResponse
            | MessageType::MsgSnapshot
            | MessageType::MsgRequestVote => {}
            MessageType::MsgRequestPreVote => {
                if m.from == self.raw.raft.leader_id && m.term > self.raw.raft.term {
                    // The leader has restarted and no longer leads.
                    self.forget_leader();
                }
                self.adopt_term(m.term);
            }
            MessageType::MsgRequestPreVoteResponse
                if m.from == self.raw.raft.leader_id && m.term > self.raw.raft.term =>
            {
                // The response to a request to wake: the leader has stepped down.
                self.forget_leader();
            }
            MessageType::MsgTimeoutNow if self.candidacy != Candidacy::Willing => return,
            MessageType::MsgTimeoutNow
            | MessageType::MsgRequestVoteResponse
            | MessageType::MsgRequestPreVoteResponse => {
                if self.must_flush_first() {
                    self.counters.elections_held += 1;
                    return;
                }
            }
            _ => return,
        }
        if self.raw.raft.prs().get(m.from).is_some() {
            self.hints.record(&message);
            self.record_response(&message);
        }
        self.step_raft(message);
        self.record_cause(leader, cause);
    }

    /// Passes a message to Raft, and updates the promise and the quiescence by it.
    fn step_raft(&mut self, mut message: Message) {
        let kind = message.kind();
        let from = message.from();
        let mark = QuiescenceMark::of(&message);
        let of_leader = message.is_from_leader().then(|| (message.0.term, message.stamp()));
        if message.is_heartbeat() {
            // Raft would mistake the context for a read index request.
            message.0.context = bytes::Bytes::new();
        }
        // Raft would answer with batches, for which that follower has no space.
        let is_skipped = kind == MessageType::MsgHeartbeatResponse
            && message.0.term == self.raw.raft.term
            && self.is_quiesced()
            && self.members().is_left_behind(from);
        let compared_up_to = self.compared_up_to(&message.0);
        let pending = self.raw.raft.msgs.len();
        if !is_skipped {
            // A response from a removed replica is an error to Raft, but harmless.
            let _ = self.raw.step(*message.0);
        }
        if let Some((index, response)) = compared_up_to.zip(self.raw.raft.msgs.get_mut(pending)) {
            response.index = response.index.min(index);
        }
        if let Some((term, stamp)) = of_leader.filter(|(term, _)| *term == self.raw.raft.term) {
            self.promise.record(term, stamp, mark.is_some());
        }
        self.update_quiescence(kind, mark);
    }

    /// Called before a pre-vote for `term`, whose sender is in the preceding term. Raft would respond with
    /// its own older term, and the sender would drop the response along with the commit index that it needs,
    /// so the Raft group could stay leaderless forever. The request proves that the sender's term exists, so
    /// adopt it.
    fn adopt_term(&mut self, term: u64) {
        let raft = &mut self.raw.raft;
        let has_live_leader = raft.leader_id != 0 && raft.election_elapsed < raft.election_timeout();
        if term > raft.term + 1 && !has_live_leader {
            raft.become_follower(term - 1, 0);
            self.counters.terms_adopted += 1;
        }
    }

    /// Reports that a snapshot message arrived (`received`) or was lost. Without a report, the driver treats
    /// it as lost after two election timeouts.
    pub fn report_snapshot(&mut self, to: ReplicaId, received: bool) {
        self.snapshots.retain(|(id, _)| *id != to);
        let status = if received { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.raw.report_snapshot(to.0, status);
    }

    /// Reports that messages to this replica are being lost.
    pub fn report_unreachable(&mut self, to: ReplicaId) {
        self.raw.report_unreachable(to.0);
    }

    /// Reports that the connection to this replica broke. It may have restarted, so its earlier responses no
    /// longer count.
    pub fn report_disconnected(&mut self, to: ReplicaId) {
        self.responses.forget(to);
        self.lease.forget(to);
        self.receipts.forget(to);
        self.report_unreachable(to);
    }

    /// Transfers leadership to a voter, if it catches up within an election timeout. Success is not
    /// guaranteed; check [`Driver::leader`] later. Proposals are rejected meanwhile.
    pub fn transfer_leader(&mut self, to: ReplicaId) {
        self.transfer_leader_for(to, LeaderChangeCause::Transfer);
    }

    /// Like [`Driver::transfer_leader`], with the reason that [`Driver::leader_change_cause`] reports
    /// afterwards.
    pub fn transfer_leader_for(&mut self, to: ReplicaId, cause: LeaderChangeCause) {
        if self.is_leader() && self.conf().is_voter(to) && self.responses.abstains(to) != Some(true) {
            self.quiesce = None;
            self.transfer_cause = cause;
            self.raw.transfer_leader(to.0);
        }
    }

    /// A snapshot message or its response can be lost without a report from the transport, and Raft would
    /// then never send that follower anything again.
    fn expire_lost_snapshots(&mut self) {
        let timeout_ticks = 2 * self.config.election_ticks as u64;
        let mut timed_out = Vec::new();
        let Driver { raw, snapshots, now_ticks, .. } = self;
        snapshots.retain(|&(to, since)| {
            let progress = raw.raft.prs().get(to.0);
            let waits = progress.is_some_and(|progress| progress.state == ProgressState::Snapshot);
            if waits && now_ticks.saturating_sub(since) >= timeout_ticks {
                timed_out.push(to);
            }
            waits && !timed_out.contains(&to)
        });
        self.counters.snapshots_timed_out += timed_out.len() as u32;
        timed_out.into_iter().for_each(|to| self.report_snapshot(to, false));
    }

    /// Takes the requests for entries that slow followers need and that are not in memory. Complete each with
    /// [`Driver::fetched`].
    pub fn take_fetches(&mut self) -> Vec<Fetch> {
        self.raw.mut_store().take_wanted()
    }

    /// Completes a fetch with consecutive entries from its first index; fewer than requested, or none, are
    /// allowed. If they no longer exist, first compact the log past them ([`Driver::compact`]), so that the
    /// follower gets a snapshot.
    pub fn fetched(&mut self, fetch: Fetch, entries: Vec<Entry>) {
        let is_unproductive = entries.is_empty() && fetch.first > self.start().index;
        if !self.raw.mut_store().set_fetched(fetch.first, entries) {
            self.counters.fetches_rejected += 1;
        }
        if is_unproductive {
            return; // The follower's next heartbeat response triggers a new fetch.
        }
        self.raw.on_entries_fetched(fetch.context);
        self.raw.mut_store().clear_fetched();
    }

    /// Reports that the caller has applied the entries from [`Driver::take_committed`] up to `index`. Older
    /// entries are evicted from memory.
    ///
    /// # Panics
    /// If `index` was not handed out.
    #[inline]
    pub fn applied(&mut self, index: Index) {
        assert!(index <= self.handed_out(), "only what was handed out can be applied");
        self.applied = self.applied.max(index);
        self.trim();
    }

    /// Drops applied entries that no follower needs from memory.
    pub(super) fn trim(&mut self) {
        let applied = self.applied_durably();
        if !self.is_leader() || self.is_alone() {
            return self.raw.mut_store().evict(applied, 0);
        }
        let others = self.raw.raft.prs().iter().filter(|(id, _)| **id != self.config.id.0);
        let matched_min = others.map(|(_, progress)| Index(progress.matched)).min().unwrap_or(applied);
        let kept = match self.members().needs_full_follower() {
            // The slower of two full followers also gets the last batches. It could not backfill them.
            true => self.config.uncommitted_bytes_max as usize,
            false => self.config.kept_bytes_max,
        };
        let store = self.raw.mut_store();
        store.evict(applied.min(matched_min), 0);
        store.evict(applied, kept);
    }
}
