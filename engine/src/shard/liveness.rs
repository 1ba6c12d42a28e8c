//! Liveness of remote shards. The heartbeats between two nodes stand in for all their quiesced partitions. Without them
//! (a node of an earlier release, a stalled core), one Raft group between each pair of shards stays awake as the
//! sentinel. Times are in ticks of the shard's clock.

use flumen_model::{NodeId, RaftGroupId, ShardId};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// A shard that is silent for longer may be down; all quiesced Raft groups then resume ticking.
const SILENCE_TIMEOUT_TICKS: u64 = 50;
/// A sentinel that was not seen awake for this long is dropped. Its successor's heartbeats arrive before the
/// silence timeout.
const SENTINEL_TIMEOUT_TICKS: u64 = 20;

/// A shard of a node.
pub(super) type ShardAddress = (NodeId, ShardId);

/// What a shard knows about the shards that it shares Raft groups with.
#[derive(Debug, Default)]
pub(super) struct PeerLiveness {
    last_seen: RefCell<BTreeMap<ShardAddress, u64>>,
    /// When node heartbeats last showed that all shards of a node run, and that it hears this node.
    nodes: RefCell<BTreeMap<NodeId, u64>>,
    /// Per remote shard, the Raft group led here that stays awake for all with a member there.
    sentinels: RefCell<BTreeMap<ShardAddress, (RaftGroupId, u64)>>,
}

impl PeerLiveness {
    /// Records a message from a remote shard.
    pub(super) fn record_message(&self, place: ShardAddress, now_ticks: u64) {
        self.last_seen.borrow_mut().insert(place, now_ticks);
    }

    /// Records an exchange of heartbeats with a node, unless it is too old to count.
    pub(super) fn record_node(&self, node: NodeId, at_ticks: u64, now_ticks: u64) {
        if now_ticks.saturating_sub(at_ticks) <= SILENCE_TIMEOUT_TICKS {
            self.nodes.borrow_mut().insert(node, at_ticks);
        }
    }

    pub(super) fn forget_node(&self, node: NodeId) {
        self.nodes.borrow_mut().remove(&node);
    }

    /// Whether node heartbeats cover the shards of a node.
    pub(super) fn has_heartbeats(&self, node: NodeId, now_ticks: u64) -> bool {
        self.nodes
            .borrow()
            .get(&node)
            .is_some_and(|at| now_ticks.saturating_sub(*at) <= SILENCE_TIMEOUT_TICKS)
    }

    /// Whether a message or a node heartbeat came from there recently.
    pub(super) fn is_alive(&self, place: ShardAddress, now_ticks: u64) -> bool {
        let last_seen = self.last_seen.borrow().get(&place).copied();
        last_seen.is_some_and(|at| now_ticks.saturating_sub(at) <= SILENCE_TIMEOUT_TICKS)
            || self.has_heartbeats(place.0, now_ticks)
    }

    /// Removes silent nodes and shards and lapsed sentinels. Returns whether a quiesced Raft group may rely on one.
    pub(super) fn expire(&self, now_ticks: u64) -> bool {
        let (mut nodes, mut sentinels) = (self.nodes.borrow_mut(), self.sentinels.borrow_mut());
        let is_recent = |at: u64| now_ticks.saturating_sub(at) <= SILENCE_TIMEOUT_TICKS;
        let all = nodes.len() + sentinels.len();
        nodes.retain(|node, at| {
            if !is_recent(*at) {
                // Its own messages may still arrive, but do not show that it hears this node.
                self.last_seen.borrow_mut().retain(|place, _| place.0 != *node);
            }
            is_recent(*at)
        });
        sentinels.retain(|_, (_, at)| now_ticks.saturating_sub(*at) <= SENTINEL_TIMEOUT_TICKS);
        let mut has_lapsed = nodes.len() + sentinels.len() < all;
        self.last_seen.borrow_mut().retain(|(node, _), at| {
            has_lapsed |= !is_recent(*at) && !nodes.contains_key(node);
            is_recent(*at)
        });
        has_lapsed
    }

    /// Makes an awake Raft group led here the sentinel for a shard, unless another one is.
    pub(super) fn claim_sentinel(&self, place: ShardAddress, raft_group: RaftGroupId, now_ticks: u64) {
        if !self.has_other_sentinel(place, raft_group, now_ticks) {
            self.sentinels.borrow_mut().insert(place, (raft_group, now_ticks));
        }
    }

    /// Whether another Raft group is the sentinel for a shard.
    pub(super) fn has_other_sentinel(
        &self,
        place: ShardAddress,
        raft_group: RaftGroupId,
        now_ticks: u64,
    ) -> bool {
        let sentinels = self.sentinels.borrow().get(&place).copied();
        sentinels.is_some_and(|(by, at)| {
            by != raft_group && now_ticks.saturating_sub(at) <= SENTINEL_TIMEOUT_TICKS
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THERE: ShardAddress = (NodeId(2), ShardId(1));

    #[test]
    fn node_heartbeats_cover_a_silent_shard_until_they_stop() {
        let liveness = PeerLiveness::default();
        liveness.record_message(THERE, 100);
        liveness.record_node(THERE.0, 200, 210);
        assert!(!liveness.expire(250) && liveness.is_alive(THERE, 250));
        assert!(!liveness.is_alive(THERE, 251) && liveness.expire(251));
        liveness.record_node(THERE.0, 200, 260);
        assert!(!liveness.expire(260), "a repeated old report wakes nothing");
    }

    #[test]
    fn a_raft_group_stays_the_sentinel_until_it_is_no_longer_seen_awake() {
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
    fn a_shard_that_was_never_seen_or_is_long_silent_is_not_alive() {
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
            "the sentinel lapses too"
        );
    }
}
