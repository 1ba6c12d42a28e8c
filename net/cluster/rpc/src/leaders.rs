//! The leader cache of a core. Local shards report the leaders that their replicas know, other nodes report
//! the partitions that they lead, and every core keeps a copy. A lookup is one table access.

use flumen_engine::Leadership;
use flumen_engine::table::RaftGroupTable;
use flumen_io::local::{Notify, timeout};
use flumen_io::{IoBackend, Mono};
use flumen_model::{NodeId, RaftGroupId, ShardId};
use smallvec::SmallVec;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// An election finishes within this time. If a node knows no leader for longer, it cannot reach the leader or
/// there is no majority.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(2);

/// A response waits at most this long for the successor of a leader.
const SUCCESSOR_WAIT: Duration = Duration::from_millis(100);

/// The source of a leadership update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateSource {
    /// A shard of this node.
    Shard(ShardId),
    /// Another node.
    Node(NodeId),
}

/// The latest report of each source for one Raft group.
type Reports = SmallVec<(UpdateSource, Leadership), 1>;

/// A Raft group for which this node knows no leader.
#[derive(Clone, Copy)]
struct Leaderless {
    since: Mono,
    last_leader: Option<(NodeId, u32)>,
}

/// The leaders of all Raft groups that this node knows.
#[derive(Default)]
pub struct Leaders {
    known: RefCell<RaftGroupTable<Reports>>,
    /// The partitions that this node leads, with their leader epochs, and the number of changes to that set.
    own: RefCell<BTreeMap<(RaftGroupId, ShardId), u32>>,
    own_changes: Cell<u64>,
    leaderless: RefCell<BTreeMap<RaftGroupId, Leaderless>>,
    /// How many Raft groups each node leads.
    led_counts: RefCell<BTreeMap<NodeId, usize>>,
    /// The replicas that their leaders report as out of sync.
    out_of_sync: RefCell<BTreeSet<(RaftGroupId, NodeId)>>,
    /// Set in a cluster only.
    clock: OnceCell<Box<dyn Fn() -> Mono>>,
    changed: Notify,
}

impl Leaders {
    /// The leader of a Raft group by the newest report; `None` if this node has no report on it.
    pub fn of(&self, raft_group: RaftGroupId) -> Option<Leadership> {
        newest(self.known.borrow().get(&raft_group)?)
    }

    /// Whether this node has known no leader of a Raft group for longer than an election takes. Other nodes
    /// may know one.
    pub fn is_unreachable(&self, raft_group: RaftGroupId) -> bool {
        let leaderless = self.leaderless.borrow().get(&raft_group).copied();
        leaderless.zip(self.clock.get()).is_some_and(|(one, now)| now().since(one.since) > ELECTION_TIME_MAX)
    }

    /// Whether a Raft group has lost its leader so recently that the successor may be known in a moment.
    pub fn is_changing(&self, raft_group: RaftGroupId) -> bool {
        let leaderless =
            self.leaderless.borrow().get(&raft_group).copied().filter(|one| one.last_leader.is_some());
        leaderless.zip(self.clock.get()).is_some_and(|(one, now)| now().since(one.since) < SUCCESSOR_WAIT)
    }

    /// Waits briefly until some Raft groups have leaders, on other nodes than `except`. A client that is told
    /// of no leader backs off for much longer.
    pub async fn wait_for_successors(
        &self,
        backend: &impl IoBackend,
        raft_groups: &[RaftGroupId],
        except: Option<NodeId>,
    ) {
        let all = async {
            for raft_group in raft_groups {
                while self.node_of(*raft_group).is_none_or(|node| Some(node) == except) {
                    self.changed().await;
                }
            }
        };
        let _ = timeout(backend, SUCCESSOR_WAIT, all).await;
    }

    /// The node that leads a Raft group.
    pub fn node_of(&self, raft_group: RaftGroupId) -> Option<NodeId> {
        Some(self.of(raft_group)?.leader?.0)
    }

    /// The node that last led a Raft group that has no known leader now, and its leader epoch.
    pub fn last_leader(&self, raft_group: RaftGroupId) -> Option<(NodeId, u32)> {
        self.leaderless.borrow().get(&raft_group)?.last_leader
    }

    /// Whether a node is known to lead any Raft group.
    pub fn leads_any(&self, node: NodeId) -> bool {
        self.led_counts.borrow().get(&node).is_some_and(|count| *count > 0)
    }

    /// Whether a node's replica is in the ISR, by its leader's last report.
    pub fn is_in_sync(&self, raft_group: RaftGroupId, node: NodeId) -> bool {
        !self.out_of_sync.borrow().contains(&(raft_group, node))
    }

    /// Replaces the set of out-of-sync replicas.
    pub fn set_out_of_sync(&self, replicas: BTreeSet<(RaftGroupId, NodeId)>) {
        *self.out_of_sync.borrow_mut() = replicas;
    }

    /// Starts to measure how long Raft groups are without a leader.
    pub(crate) fn set_clock(&self, now: impl Fn() -> Mono + 'static) {
        self.clock.get_or_init(|| Box::new(now));
    }

    /// Waits for the next leadership update.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// The version of the set of partitions that this node leads; never 0.
    pub(crate) fn own_version(&self) -> u64 {
        self.own_changes.get() + 1
    }

    pub(crate) fn own(&self) -> Vec<(RaftGroupId, ShardId, u32)> {
        self.own.borrow().iter().map(|(&(raft_group, shard), &epoch)| (raft_group, shard, epoch)).collect()
    }

    /// Replaces the previous reports of `source` for these Raft groups. `me` is this node.
    pub(crate) fn update(&self, me: NodeId, source: UpdateSource, updates: &[Leadership]) {
        let mut known = self.known.borrow_mut();
        for one in updates {
            let reports = known.entry(one.raft_group).or_default();
            let before = newest(reports);
            reports.retain(|(other, _)| *other != source);
            reports.extend((one.epoch > 0).then_some((source, *one)));
            self.note_change(one.raft_group, before, newest(reports));
            if reports.is_empty() {
                known.remove(&one.raft_group);
            }
            if let (UpdateSource::Shard(shard), false) = (source, one.raft_group.is_state()) {
                self.note_own(
                    (one.raft_group, shard),
                    (one.leader == Some((me, shard))).then_some(one.epoch),
                );
            }
        }
        drop(known);
        self.changed.notify_all();
    }

    fn note_change(&self, raft_group: RaftGroupId, before: Option<Leadership>, after: Option<Leadership>) {
        let Some(now) = self.clock.get() else { return };
        let was_isolated = raft_group == RaftGroupId::METADATA && self.is_unreachable(raft_group);
        let node_of = |known: Option<Leadership>| Some(known?.leader?.0);
        let mut counts = self.led_counts.borrow_mut();
        let mut leaderless = self.leaderless.borrow_mut();
        if let Some(node) = node_of(before) {
            counts.entry(node).and_modify(|count| *count -= 1);
        }
        if let Some(node) = node_of(after) {
            *counts.entry(node).or_default() += 1;
        }
        if after.is_some_and(|known| known.leader.is_none()) {
            let last_leader = node_of(before).zip(before.map(|known| known.epoch));
            leaderless.entry(raft_group).or_insert(Leaderless { since: now(), last_leader });
        } else {
            leaderless.remove(&raft_group);
            if was_isolated {
                // The other Raft groups could not elect a leader before now either.
                leaderless.values_mut().for_each(|one| one.since = now());
            }
        }
    }

    fn note_own(&self, replica: (RaftGroupId, ShardId), epoch: Option<u32>) {
        let mut own = self.own.borrow_mut();
        let before = match epoch {
            Some(epoch) => own.insert(replica, epoch),
            None => own.remove(&replica),
        };
        self.own_changes.set(self.own_changes.get() + u64::from(before != epoch));
    }
}

fn newest(reports: &Reports) -> Option<Leadership> {
    reports
        .iter()
        .map(|(_, reports)| *reports)
        .max_by_key(|reports| (reports.epoch, reports.leader.is_some()))
}
