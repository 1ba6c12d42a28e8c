//! A leader's lease: the time in which no other replica can have been elected. Each follower's part in it is a
//! [promise](super::promise). `docs/development/safety.md` has the argument.

use super::Driver;
use super::stamp::Stamp;
use crate::cause::LeaderChangeCause;
use crate::ids::{ReplicaId, Term};
use crate::message::Message;
use raft::eraftpb::MessageType;

/// What a leader knows of one follower's promise. Times are in the ticks of its driver.
#[derive(Clone, Copy, Debug)]
struct Confirmation {
    id: ReplicaId,
    /// The follower has heard the leader at this time or later.
    heard_at: u64,
    /// When the leader sent the newest quiesced message that the follower has confirmed.
    bound_at: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Lease {
    confirmations: Vec<Confirmation>,
    /// When the leader last sent a message that releases its followers from a quiescence.
    awake_at: u64,
    /// It has announced a quiescence, and no follower has confirmed its end.
    may_have_idle_followers: bool,
    /// The term in which it has told a follower to campaign.
    given_up_in: Term,
}

impl Lease {
    /// Stamps an outgoing message of a leader.
    pub(super) fn stamp(&mut self, message: &mut Message, now_ticks: u64, is_quiesced: bool) {
        if message.kind() == MessageType::MsgTimeoutNow {
            self.given_up_in = Term::from_raft(message.0.term);
        } else if message.is_from_leader() {
            message.set_stamp(Stamp::new(now_ticks, is_quiesced));
            self.may_have_idle_followers |= is_quiesced;
            if !is_quiesced {
                self.awake_at = now_ticks;
            }
        }
    }

    /// Records a follower's response in the leader's term. `arrived_at` stands in for a missing stamp.
    pub(super) fn record(&mut self, message: &Message, now_ticks: u64, arrived_at: u64) {
        let stamp = message.stamp();
        let (heard_at, bound_at) = if stamp.is_missing() {
            // Without a stamp the leader cannot tell what the follower has promised, so it assumes a promise.
            (arrived_at, Some(u64::MAX))
        } else {
            let Some(sent_at) = now_ticks.checked_sub(stamp.age(now_ticks)) else { return };
            (sent_at, stamp.is_quiesced().then_some(sent_at))
        };
        if bound_at.is_none() && heard_at >= self.awake_at {
            self.may_have_idle_followers = false;
        }
        let id = message.from();
        match self.confirmations.iter_mut().find(|known| known.id == id) {
            Some(known) if heard_at >= known.heard_at => *known = Confirmation { id, heard_at, bound_at },
            // Heartbeats between the nodes may have moved `heard_at` past the stamp.
            Some(known) => known.bound_at = known.bound_at.max(bound_at),
            None => self.confirmations.push(Confirmation { id, heard_at, bound_at }),
        }
    }

    /// Renews the promises of the followers that are bound. `heard_at` gives the time at which a follower's
    /// node or shard has last heard the leader's. A promise from before `expired_before` may have ended.
    pub(super) fn renew(&mut self, expired_before: u64, heard_at: impl Fn(ReplicaId) -> u64) {
        self.confirmations.retain(|known| known.heard_at >= expired_before);
        for known in &mut self.confirmations {
            if known.bound_at >= Some(self.awake_at) {
                known.heard_at = known.heard_at.max(heard_at(known.id));
            }
        }
    }

    pub(super) fn forget(&mut self, id: ReplicaId) {
        self.confirmations.retain(|known| known.id != id);
    }

    /// When a follower has last heard this leader, at the earliest.
    pub(super) fn heard_at(&self, id: ReplicaId) -> Option<u64> {
        self.of(id).map(|known| known.heard_at)
    }

    /// Whether a follower has confirmed a quiescence, and no message since can have released it.
    pub(super) fn is_bound(&self, id: ReplicaId) -> bool {
        self.of(id).is_some_and(|known| known.bound_at >= Some(self.awake_at))
    }

    /// The target of a leadership transfer campaigns without an election timeout, whenever the request
    /// arrives. So the lease of that term never returns.
    pub(super) fn is_given_up(&self, term: Term) -> bool {
        self.given_up_in == term
    }

    fn of(&self, id: ReplicaId) -> Option<&Confirmation> {
        self.confirmations.iter().find(|known| known.id == id)
    }
}

impl Driver {
    /// Whether this replica has stopped leading while all its followers may still be quiesced. True only once.
    /// The caller must then stop to vouch for it, or they would never elect a successor.
    pub fn take_abandoned_followers(&mut self) -> bool {
        let has_no_leader = self.leader().is_none();
        !self.is_leader() && std::mem::take(&mut self.lease.may_have_idle_followers) && has_no_leader
    }

    /// Starts a new term after a leadership transfer has timed out, because only that restores the lease.
    pub(super) fn campaign_after_failed_transfer(&mut self) {
        if self.is_leader() && self.lease.is_given_up(self.term()) && self.raw.raft.lead_transferee.is_none()
        {
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, 0);
            self.leader_change_cause = LeaderChangeCause::FailedTransfer;
            self.campaign(self.now_ticks);
        }
    }
}
