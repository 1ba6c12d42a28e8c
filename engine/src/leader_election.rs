//! The job that moves leaderships to the replicas that should have them: at once off a slow drive, a node in
//! maintenance or one without the object store, and gradually back to the preferred leaders.

mod ranking;

pub(crate) use ranking::Ranking;

use crate::metadata::LeaderPolicy;
use crate::raft_replica::RaftReplica;
use crate::shard::ShardHandle;
use flumen_io::IoBackend;
use flumen_io::local::{Notify, timeout};
use flumen_model::{Code, NodeId, RaftGroupId, Result};
use flumen_replication::{LeaderChangeCause, ReplicaId};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// The interval between checks. Leadership returns when two consecutive checks find that it can.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between scans while this shard should lead nothing.
const URGENT_INTERVAL: Duration = Duration::from_millis(500);
/// The retry interval and the number of attempts of an election that a client waits for.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
const ATTEMPTS_MAX: usize = 40;
/// The maximum number of returns per check, since each briefly interrupts its clients.
const RETURNS_MAX: usize = 32;
const REPLICAS_PER_YIELD: usize = 64;

/// The leader elections of one shard.
pub struct LeaderElection<B: IoBackend> {
    shard: Rc<ShardHandle<B>>,
    wake: Notify,
    /// The nodes that lack a link to another running node.
    cut_off: RefCell<BTreeSet<NodeId>>,
}

impl<B: IoBackend> LeaderElection<B> {
    pub(crate) fn new(shard: &Rc<ShardHandle<B>>) -> LeaderElection<B> {
        LeaderElection { shard: shard.clone(), wake: Notify::new(), cut_off: RefCell::default() }
    }

    /// Starts the task. For cluster members only.
    pub fn start(self: &Rc<Self>) {
        self.shard.spawn(self.clone().run());
    }

    /// Reports that the drive's state or a setting has changed.
    pub(crate) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Sets the nodes that lack a link to another running node. The controller and the coordinator avoid them,
    /// because all nodes need those.
    pub fn set_cut_off(&self, nodes: BTreeSet<NodeId>) {
        let has_role = [RaftGroupId::METADATA, RaftGroupId::OFFSETS]
            .into_iter()
            .any(|raft_group| self.shard.leader_of(raft_group) == Some(self.shard.node));
        let must_transfer = has_role && nodes.contains(&self.shard.node);
        self.cut_off.replace(nodes);
        if must_transfer {
            self.transfer(&[RaftGroupId::METADATA, RaftGroupId::OFFSETS], |_| false);
        }
    }

    async fn run(self: Rc<Self>) {
        let backend = &self.shard.backend;
        let mut ready = BTreeSet::new();
        let mut check_at = backend.now().plus(CHECK_INTERVAL);
        while !self.shard.is_closing() {
            let is_urgent = self.shard.is_drive_slow() || self.shard.live().stored.maintenance;
            let pause = if is_urgent { URGENT_INTERVAL } else { check_at.since(backend.now()) };
            let _ = timeout(backend, pause, self.wake.notified()).await;
            let is_check = backend.now() >= check_at;
            let mut returns = 0;
            let mut now_ready = BTreeSet::new();
            let partitions = self.shard.partitions().into_iter().map(|partition| partition.raft_group());
            let all =
                Vec::from_iter([RaftGroupId::METADATA, RaftGroupId::OFFSETS].into_iter().chain(partitions));
            for some in all.chunks(REPLICAS_PER_YIELD) {
                self.transfer(some, |raft_group| {
                    now_ready.insert(raft_group);
                    let is_due = is_check && ready.contains(&raft_group) && returns < RETURNS_MAX;
                    returns += usize::from(is_due);
                    is_due
                });
                backend.yield_now().await;
            }
            if is_check {
                ready = now_ready;
                check_at = backend.now().plus(CHECK_INTERVAL);
            }
        }
    }

    /// Starts the transfers that are urgent, and the returns that `may_return` allows.
    fn transfer(&self, raft_groups: &[RaftGroupId], mut may_return: impl FnMut(RaftGroupId) -> bool) {
        let view = self.shard.view();
        let cut_off = self.cut_off.borrow();
        let ranking = Ranking::of(&view).avoiding(&cut_off);
        let tiering = self.shard.tiering();
        let mut visit = |replica: &dyn RaftReplica<B>| {
            let mut driver = replica.driver().borrow_mut();
            let Some(driver) = driver.as_mut() else { return };
            driver.hints_mut().set_slow(self.shard.is_drive_slow());
            let lacks_store = tiering.lacks_store_for(replica.log().raft_group());
            driver.set_lacks_store(lacks_store);
            if lacks_store {
                self.shard.mark_dirty(replica);
            }
            if !driver.is_leader() {
                driver.set_rank(ranking.turn(replica, driver, ReplicaId::NONE) as u32);
            } else if let Some((next, cause)) = ranking.successor(replica, driver)
                && (cause != LeaderChangeCause::NoStore || tiering.is_cut_off())
                && (cause != LeaderChangeCause::PreferredLeader || may_return(replica.log().raft_group()))
            {
                driver.transfer_leader_for(next, cause);
                self.shard.mark_dirty(replica);
            }
        };
        for raft_group in raft_groups {
            self.shard.with_replica(*raft_group, &mut visit);
        }
        self.shard.flush();
    }

    /// Transfers partitions to their preferred leaders now, and returns for each whether that replica leads.
    pub async fn elect_preferred(&self, raft_groups: &[RaftGroupId]) -> Vec<Result<()>> {
        for _ in 0..ATTEMPTS_MAX {
            let mut open = raft_groups.to_vec();
            open.retain(|id| !self.has_preferred_leader(*id) && self.shard.partition(*id).is_ok());
            if open.is_empty() {
                break;
            }
            self.transfer(&open, |_| true);
            self.shard.backend.sleep(RETRY_INTERVAL).await;
        }
        let failed = |raft_group| {
            self.shard.partition_name(raft_group).error(
                Code::NotReady,
                "the preferred leader is offline, slow or not in sync; see `flumen cluster status`",
            )
        };
        raft_groups
            .iter()
            .map(|id| self.has_preferred_leader(*id).then_some(()).ok_or_else(|| failed(*id)))
            .collect()
    }

    fn has_preferred_leader(&self, raft_group: RaftGroupId) -> bool {
        self.shard.with_view(|view| {
            let preferred =
                view.partition(raft_group).map(|(_, placed)| LeaderPolicy::of(view).preferred(placed).node);
            preferred.is_some() && self.shard.leader_of(raft_group) == preferred
        })
    }
}
