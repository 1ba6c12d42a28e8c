//! The renewal of a worker's locks. One request renews all locks of a partition, so that a worker with hundreds of
//! jobs does not queue its renewals behind each other.

use super::{Acknowledger, Lock};
use crate::core::moment::Moment;
use flumen_model::{Offset, RaftGroupId};
use flumen_wire::AcknowledgeType;
use std::collections::BTreeMap;
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A leader that fails two checks this far apart gets all acknowledgements through another node. A slow disk or an
/// election causes a shorter silence.
const PROXY_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A lock outlasts an election, and the responses to copies of its renewals are not read.
const OVERDUE_AFTER: Duration = Duration::from_secs(10);

/// The leader refuses a whole request for one lock that has ended, so such locks get a request of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Certainty {
    Held,
    /// Its acknowledgement is in flight, or the leader has refused its renewal.
    MayHaveEnded,
}

/// The ascending, disjoint ranges of each request.
fn requests(locks: impl Iterator<Item = (Lock, Certainty)>) -> BTreeMap<(RaftGroupId, Certainty), Vec<Lock>> {
    let mut requests: BTreeMap<_, Vec<Lock>> = BTreeMap::new();
    for (lock, certainty) in locks {
        requests.entry((lock.raft_group, certainty)).or_default().push(lock);
    }
    for ranges in requests.values_mut() {
        ranges.sort_unstable_by_key(|lock| lock.offset);
        ranges.dedup_by(|next, range| {
            let is_joined = next.offset <= range.end;
            if is_joined {
                range.end = range.end.max(next.end);
                range.acquired_at = range.acquired_at.min(next.acquired_at);
            }
            is_joined
        });
    }
    requests
}

impl Acknowledger {
    fn held_locks(&self) -> impl Iterator<Item = (Lock, Certainty)> {
        self.held.iter().map(|(lock, token)| {
            let mut acknowledged = self.awaited.values().flatten();
            let may_have_ended = acknowledged.any(|(raft_group, offsets)| {
                *raft_group == lock.raft_group && offsets.contains(&lock.offset)
            }) || token
                .as_ref()
                .and_then(Weak::upgrade)
                .is_some_and(|token| token.is_refused.load(Ordering::Relaxed));
            (*lock, if may_have_ended { Certainty::MayHaveEnded } else { Certainty::Held })
        })
    }

    pub(super) fn renew_all(&mut self, now: Moment) {
        self.renewed_at = now;
        self.forget_dropped();
        self.update_tokens(now);
        // An earlier renewal is no substitute: its response may be waiting behind that of a slow accept.
        for ranges in requests(self.held_locks()).into_values() {
            self.send(&ranges, AcknowledgeType::Renew, now);
        }
    }

    /// Renews the locks of late leaders through other nodes too. The direct connection stays, because it may only be
    /// waiting for a slow accept.
    pub(super) fn check_leaders(&mut self, now: Moment) {
        let interval = self.queue_rules.renewal_interval() / 2;
        self.check_at = now.plus(interval);
        let is_late = |lock: &Lock| self.session.is_late(lock.raft_group, interval, now);
        if self.unanswered().any(is_late) {
            self.renew_through_other_nodes(interval, now);
        }
        if self.proxy_check_at <= now {
            self.proxy_check_at = now.plus(PROXY_CHECK_INTERVAL);
            let raft_groups = self.unanswered().map(|lock| lock.raft_group);
            let leader = self.session.unresponsive_leader(raft_groups, PROXY_CHECK_INTERVAL, now);
            self.session.check_unresponsive(leader, now);
        }
    }

    fn renew_through_other_nodes(&mut self, late_after: Duration, now: Moment) {
        self.forget_dropped();
        // A lock must also last until its acknowledgement has arrived.
        let locks = self.held_locks().chain(self.acknowledging().map(|lock| (lock, Certainty::MayHaveEnded)));
        for ((raft_group, _), ranges) in requests(locks) {
            if self.session.is_late(raft_group, late_after, now) {
                self.prepare(&ranges, AcknowledgeType::Renew);
                self.session.send_copies(&self.request, raft_group, now);
            }
        }
    }

    pub(super) fn note_refused_renewal(&mut self, lock: Lock, now: Moment) {
        // One lost lock must not fail the renewal of the others.
        if lock.end > lock.offset.plus(1) {
            for offset in (lock.offset.0..lock.end.0).map(Offset) {
                self.send(&[Lock { offset, end: offset.plus(1), ..lock }], AcknowledgeType::Renew, now);
            }
            return;
        }
        for (held, token) in &self.held {
            if (held.raft_group, held.offset) == (lock.raft_group, lock.offset)
                && let Some(token) = token.as_ref().and_then(Weak::upgrade)
                && token.was_renewed.load(Ordering::Relaxed)
            {
                token.is_refused.store(true, Ordering::Relaxed);
            }
        }
    }

    fn update_tokens(&self, now: Moment) {
        // A session whose login was refused sends no renewal.
        let grace = if self.session.is_suspended() { Duration::ZERO } else { OVERDUE_AFTER };
        for (lock, token) in &self.held {
            let Some(token) = token.as_ref().and_then(Weak::upgrade) else { continue };
            let confirmed_at = self.confirmed_at.get(&lock.raft_group).copied().unwrap_or_default();
            let unconfirmed_for = confirmed_at.max(lock.acquired_at).until(now);
            token.is_overdue.store(unconfirmed_for > self.queue_rules.duration() + grace, Ordering::Relaxed);
            token.was_renewed.store(true, Ordering::Relaxed);
        }
    }
}
