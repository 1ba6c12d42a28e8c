//! Who is there. Between each two shards one group stays awake, and its heartbeats and their answers speak for all that rest. In
//! ticks of the shard's clock.

use flumen_model::{NodeId, RaftGroupId, ShardId};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// Who was silent for longer may be gone: then all groups that would miss him count time again.
const SILENT_TICKS: u64 = 50;
/// A watch is given up that was not seen awake for so long. Whoever takes it over is heard before the others are missed.
const WATCH_TICKS: u64 = 20;

/// A shard of a node.
pub(super) type Place = (NodeId, ShardId);

/// What a shard knows of those with which it shares groups.
#[derive(Debug, Default)]
pub(super) struct Watch {
    heard: RefCell<BTreeMap<Place, u64>>,
    /// The group that is led here and stays awake for the sake of all with a member there.
    kept: RefCell<BTreeMap<Place, (RaftGroupId, u64)>>,
}

impl Watch {
    /// A message has come from there.
    pub(super) fn hear(&self, place: Place, now_ticks: u64) {
        self.heard.borrow_mut().insert(place, now_ticks);
    }

    /// Whether somebody there was heard a moment ago.
    pub(super) fn hears(&self, place: Place, now_ticks: u64) -> bool {
        let heard = self.heard.borrow().get(&place).copied();
        heard.is_some_and(|at| now_ticks.saturating_sub(at) <= SILENT_TICKS)
    }

    /// Whether somebody is missed who was there, or a watch is not kept any more. That is told once.
    pub(super) fn is_disturbed(&self, now_ticks: u64) -> bool {
        let (mut heard, mut kept) = (self.heard.borrow_mut(), self.kept.borrow_mut());
        let all = heard.len() + kept.len();
        heard.retain(|_, at| now_ticks.saturating_sub(*at) <= SILENT_TICKS);
        kept.retain(|_, (_, at)| now_ticks.saturating_sub(*at) <= WATCH_TICKS);
        heard.len() + kept.len() < all
    }

    /// A group that is led here and awake keeps the watch, unless another one does.
    pub(super) fn keep(&self, place: Place, raft_group: RaftGroupId, now_ticks: u64) {
        if !self.is_kept(place, raft_group, now_ticks) {
            self.kept.borrow_mut().insert(place, (raft_group, now_ticks));
        }
    }

    /// Whether another group than this one is awake for the sake of all with a member there.
    pub(super) fn is_kept(&self, place: Place, raft_group: RaftGroupId, now_ticks: u64) -> bool {
        let kept = self.kept.borrow().get(&place).copied();
        kept.is_some_and(|(by, at)| by != raft_group && now_ticks.saturating_sub(at) <= WATCH_TICKS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THERE: Place = (NodeId(2), ShardId(1));

    #[test]
    fn one_group_keeps_the_watch_until_it_is_seen_awake_no_more() {
        let (watch, first, second) = (Watch::default(), RaftGroupId(70), RaftGroupId(71));
        watch.keep(THERE, first, 100);
        watch.keep(THERE, second, 101);
        assert!(watch.is_kept(THERE, second, 101) && !watch.is_kept(THERE, first, 101), "one is enough");
        watch.keep(THERE, first, 115);
        assert!(watch.is_kept(THERE, second, 115 + WATCH_TICKS));
        assert!(!watch.is_kept(THERE, second, 116 + WATCH_TICKS));
        watch.keep(THERE, second, 116 + WATCH_TICKS);
        assert!(watch.is_kept(THERE, first, 117 + WATCH_TICKS));
    }

    #[test]
    fn who_was_never_heard_or_not_for_long_is_missed() {
        let watch = Watch::default();
        assert!(!watch.hears(THERE, 0));
        watch.hear(THERE, 100);
        assert!(watch.hears(THERE, 100 + SILENT_TICKS) && !watch.hears(THERE, 101 + SILENT_TICKS));
        assert!(!watch.hears((NodeId(2), ShardId(0)), 100));
        watch.keep(THERE, RaftGroupId(70), 100 + SILENT_TICKS);
        assert!(!watch.is_disturbed(100 + SILENT_TICKS));
        assert!(watch.is_disturbed(101 + SILENT_TICKS) && !watch.is_disturbed(101 + SILENT_TICKS), "once");
        assert!(watch.is_disturbed(101 + SILENT_TICKS + WATCH_TICKS), "the watch is lost too");
    }
}
