//! Who is there. Between each two shards one group stays awake, and its heartbeats and their answers speak for all that rest. In
//! ticks of the shard's clock.

use flumen_model::{NodeId, RaftGroupId, ShardId};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// Who was silent for longer may be gone: then all groups that would miss him count time again.
const SILENCE_TIMEOUT_TICKS: u64 = 50;
/// A watch is given up that was not seen awake for so long. Whoever takes it over is heard before the others are missed.
const SENTINEL_TIMEOUT_TICKS: u64 = 20;

/// A shard of a node.
pub(super) type Place = (NodeId, ShardId);

/// What a shard knows of those with which it shares groups.
#[derive(Debug, Default)]
pub(super) struct PeerLiveness {
    last_seen: RefCell<BTreeMap<Place, u64>>,
    /// The group that is led here and stays awake for the sake of all with a member there.
    sentinels: RefCell<BTreeMap<Place, (RaftGroupId, u64)>>,
}

impl PeerLiveness {
    /// A message has come from there.
    pub(super) fn record_message(&self, place: Place, now_ticks: u64) {
        self.last_seen.borrow_mut().insert(place, now_ticks);
    }

    /// Whether somebody there was heard a moment ago.
    pub(super) fn is_alive(&self, place: Place, now_ticks: u64) -> bool {
        let last_seen = self.last_seen.borrow().get(&place).copied();
        last_seen.is_some_and(|at| now_ticks.saturating_sub(at) <= SILENCE_TIMEOUT_TICKS)
    }

    /// Whether somebody is missed who was there, or a watch is not kept any more. That is told once.
    pub(super) fn expire(&self, now_ticks: u64) -> bool {
        let (mut last_seen, mut sentinels) = (self.last_seen.borrow_mut(), self.sentinels.borrow_mut());
        let all = last_seen.len() + sentinels.len();
        last_seen.retain(|_, at| now_ticks.saturating_sub(*at) <= SILENCE_TIMEOUT_TICKS);
        sentinels.retain(|_, (_, at)| now_ticks.saturating_sub(*at) <= SENTINEL_TIMEOUT_TICKS);
        last_seen.len() + sentinels.len() < all
    }

    /// A group that is led here and awake keeps the watch, unless another one does.
    pub(super) fn claim_sentinel(&self, place: Place, raft_group: RaftGroupId, now_ticks: u64) {
        if !self.has_other_sentinel(place, raft_group, now_ticks) {
            self.sentinels.borrow_mut().insert(place, (raft_group, now_ticks));
        }
    }

    /// Whether another group than this one is awake for the sake of all with a member there.
    pub(super) fn has_other_sentinel(&self, place: Place, raft_group: RaftGroupId, now_ticks: u64) -> bool {
        let sentinels = self.sentinels.borrow().get(&place).copied();
        sentinels.is_some_and(|(by, at)| {
            by != raft_group && now_ticks.saturating_sub(at) <= SENTINEL_TIMEOUT_TICKS
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THERE: Place = (NodeId(2), ShardId(1));

    #[test]
    fn one_group_keeps_the_watch_until_it_is_seen_awake_no_more() {
        let (liveness, first, second) = (PeerLiveness::default(), RaftGroupId(70), RaftGroupId(71));
        liveness.claim_sentinel(THERE, first, 100);
        liveness.claim_sentinel(THERE, second, 101);
        assert!(
            liveness.has_other_sentinel(THERE, second, 101)
                && !liveness.has_other_sentinel(THERE, first, 101),
            "one is enough"
        );
        liveness.claim_sentinel(THERE, first, 115);
        assert!(liveness.has_other_sentinel(THERE, second, 115 + SENTINEL_TIMEOUT_TICKS));
        assert!(!liveness.has_other_sentinel(THERE, second, 116 + SENTINEL_TIMEOUT_TICKS));
        liveness.claim_sentinel(THERE, second, 116 + SENTINEL_TIMEOUT_TICKS);
        assert!(liveness.has_other_sentinel(THERE, first, 117 + SENTINEL_TIMEOUT_TICKS));
    }

    #[test]
    fn who_was_never_heard_or_not_for_long_is_missed() {
        let liveness = PeerLiveness::default();
        assert!(!liveness.is_alive(THERE, 0));
        liveness.record_message(THERE, 100);
        assert!(
            liveness.is_alive(THERE, 100 + SILENCE_TIMEOUT_TICKS)
                && !liveness.is_alive(THERE, 101 + SILENCE_TIMEOUT_TICKS)
        );
        assert!(!liveness.is_alive((NodeId(2), ShardId(0)), 100));
        liveness.claim_sentinel(THERE, RaftGroupId(70), 100 + SILENCE_TIMEOUT_TICKS);
        assert!(!liveness.expire(100 + SILENCE_TIMEOUT_TICKS));
        assert!(
            liveness.expire(101 + SILENCE_TIMEOUT_TICKS) && !liveness.expire(101 + SILENCE_TIMEOUT_TICKS),
            "once"
        );
        assert!(
            liveness.expire(101 + SILENCE_TIMEOUT_TICKS + SENTINEL_TIMEOUT_TICKS),
            "the watch is lost too"
        );
    }
}
