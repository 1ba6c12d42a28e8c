//! A follower's promise not to help elect another leader, on which its leader's [lease](super::lease) rests.
//!
//! Raft keeps it for an election timeout after the leader's last message. A quiesced leader sends none, and
//! renews its lease by the contact between the two nodes. Its followers are then *bound*: their election timers
//! count from that contact too, until the leader releases them. `docs/development/safety.md` has the argument.

use super::Driver;
use super::stamp::Stamp;
use crate::message::Message;
use raft::CAMPAIGN_TRANSFER;
use raft::eraftpb::{self, MessageType};

/// A follower that is bound but not quiesced wakes its leader after this many ticks without a message.
const WAKE_AFTER_TICKS: u64 = 20;
/// It repeats that at this interval.
const WAKE_INTERVAL_TICKS: u64 = 10;
/// If the leader has not responded after this long, the follower's node must stop renewing the lease.
const REVOKE_AFTER_TICKS: u64 = 50;

#[derive(Debug, Default)]
pub(super) struct Promise {
    /// The term of the following two.
    term: u64,
    /// The newest stamp of the leader.
    stamp: Stamp,
    is_bound: bool,
    /// The ticks since the last sign of the leader.
    silent_ticks: u64,
    /// The ticks since the first request to wake that has no response.
    waking_ticks: Option<u64>,
    /// The replica may have forgotten a promise in a restart.
    is_unknown: bool,
}

/// The ticks since a follower's node or shard last did something that renews its leader's lease.
#[derive(Clone, Copy, Debug)]
pub struct Renewals {
    /// It has received a heartbeat from the leader's node, and returned its token.
    pub by_node: u64,
    /// It has received a message of any Raft group from the leader's shard.
    pub by_shard: u64,
}

impl Promise {
    /// Records a message of the current leader.
    pub(super) fn record(&mut self, term: u64, stamp: Stamp, announces_quiescence: bool) {
        self.note_leader_alive();
        if self.term != term || !stamp.is_older_than(self.stamp) {
            self.term = term;
            self.stamp = stamp;
            self.is_bound = if stamp.is_missing() { announces_quiescence } else { stamp.is_quiesced() };
        }
    }

    pub(super) fn note_leader_alive(&mut self) {
        self.silent_ticks = 0;
        self.waking_ticks = None;
    }

    /// Returns the leader's newest stamp in a response.
    pub(super) fn stamp(&self, message: &mut Message) {
        if message.confirms_leader() && message.0.term == self.term {
            message.set_stamp(self.stamp);
        }
    }

    pub(super) fn is_unknown(&self) -> bool {
        self.is_unknown
    }
}

impl Driver {
    /// Sets whether a leader may still rely on what this replica has promised before its restart. Meanwhile it
    /// neither votes nor campaigns.
    pub fn set_promise_unknown(&mut self, is_unknown: bool) {
        self.promise.is_unknown = is_unknown;
    }

    /// Whether [`Driver::set_promise_unknown`] is in effect.
    pub fn is_promise_unknown(&self) -> bool {
        self.promise.is_unknown
    }

    /// Whether this follower's leader may be quiesced.
    pub fn is_bound(&self) -> bool {
        self.promise.is_bound
            && self.promise.term == self.raw.raft.term
            && self.leader().is_some_and(|leader| leader != self.config.id)
    }

    /// Holds a bound follower's election timer back, and wakes its leader. Call it before `ticks` ticks.
    /// Returns whether the leader does not respond, so that the caller's node must stop renewing its lease.
    pub fn keep_promise(&mut self, ticks: u64, renewals: Renewals) -> bool {
        assert!(self.is_bound(), "only a bound follower has a promise beyond Raft's");
        let timeout = self.config.election_ticks as u64;
        // The requests to wake share a connection with the responses that the leader's shard gets. If they have
        // no effect for this long, then either those do not arrive, or the leader's replica is gone.
        let is_shard_heard = self.promise.waking_ticks.is_none_or(|waking| waking < timeout);
        let renewed = if is_shard_heard { renewals.by_node.min(renewals.by_shard) } else { renewals.by_node };
        if renewed >= timeout {
            return false;
        }
        let elapsed = &mut self.raw.raft.election_elapsed;
        *elapsed = (*elapsed).min(renewed.saturating_sub(ticks) as usize);

        self.promise.silent_ticks += ticks;
        // A quiesced follower only doubts the leader's node, and a short pause of that must cause no message.
        let wake_after = if self.is_quiesced() { timeout } else { WAKE_AFTER_TICKS };
        if self.promise.silent_ticks < wake_after {
            return false;
        }
        let before = self.promise.waking_ticks;
        let waking = before.map_or(0, |waking| waking + ticks);
        self.promise.waking_ticks = Some(waking);
        if before.is_none_or(|before| before / WAKE_INTERVAL_TICKS < waking / WAKE_INTERVAL_TICKS) {
            self.wake_leader();
        }
        waking >= REVOKE_AFTER_TICKS
    }

    /// Sends a pre-vote request to the leader alone. A leader ignores it, but
    /// ends its quiescence. A replica that no longer leads grants it, because it claims the newest possible log.
    fn wake_leader(&mut self) {
        self.quiesce = None;
        let raft = &mut self.raw.raft;
        let term = raft.term + 1;
        raft.msgs.push(eraftpb::Message {
            msg_type: MessageType::MsgRequestPreVote,
            from: raft.id,
            to: raft.leader_id,
            term,
            log_term: term,
            ..Default::default()
        });
    }

    /// Whether a message would make this replica break a promise.
    pub(super) fn breaks_promise(&self, message: &Message) -> bool {
        let raft = &self.raw.raft;
        match message.kind() {
            // The leader has given up its lease for a transfer.
            MessageType::MsgRequestVote if message.0.context == CAMPAIGN_TRANSFER => false,
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => self.promise.is_unknown,
            // Raft would forget the leader at a late response with a newer term, and then vote.
            _ => {
                message.0.term > raft.term
                    && message.is_response()
                    && !self.is_leader()
                    && self.leader().is_some_and(|leader| leader != message.from())
                    && raft.election_elapsed < self.config.election_ticks
            }
        }
    }
}
