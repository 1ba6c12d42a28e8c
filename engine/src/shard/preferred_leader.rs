//! Preferred leader election. After a node was offline, other nodes lead its partitions; without this, they
//! would keep its load forever.

use super::Shard;
use crate::metadata::NodeState;
use crate::partition::Partition;
use flumen_io::IoBackend;
use flumen_model::{Code, RaftGroupId, Result};
use flumen_replication::LeaderChangeCause;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// The interval between checks. Leadership moves when two consecutive checks find that it can.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The retry interval and the number of attempts of an election that a client waits for.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
const ATTEMPTS_MAX: usize = 40;
/// The maximum number of transfers per check, since each briefly interrupts its clients.
const TRANSFERS_MAX: usize = 32;

impl<B: IoBackend> Shard<B> {
    /// Transfers partitions to their preferred leaders until the shard shuts down. For cluster members only.
    pub async fn run_preferred_leader_election(self: Rc<Self>) {
        let mut ready = BTreeSet::new();
        while !self.closing.get() {
            self.backend.sleep(CHECK_INTERVAL).await;
            let now: BTreeSet<RaftGroupId> = self
                .partitions()
                .iter()
                .filter(|one| self.can_transfer_to_preferred(one))
                .map(|one| one.raft_group())
                .collect();
            let due: Vec<RaftGroupId> = now.intersection(&ready).take(TRANSFERS_MAX).copied().collect();
            due.iter().for_each(|raft_group| self.transfer_to_preferred(*raft_group));
            self.transfer_internal_leaderships();
            self.flush();
            ready = now;
        }
    }

    /// Transfers partitions to their preferred leaders now, and returns for each whether that replica leads.
    pub async fn elect_preferred_leaders(&self, raft_groups: &[RaftGroupId]) -> Vec<Result<()>> {
        for _ in 0..ATTEMPTS_MAX {
            let open: Vec<_> = raft_groups
                .iter()
                .filter(|raft_group| !self.has_preferred_leader(**raft_group))
                .filter_map(|raft_group| self.partition(*raft_group).ok())
                .collect();
            if open.is_empty() {
                break;
            }
            open.iter()
                .filter(|one| self.can_transfer_to_preferred(one))
                .for_each(|one| self.transfer_to_preferred(one.raft_group()));
            self.flush();
            self.backend.sleep(RETRY_INTERVAL).await;
        }
        let failed = |raft_group| {
            self.partition_name(raft_group).error(
                Code::NotReady,
                "the preferred leader is offline or not in sync; see `flumen cluster status`",
            )
        };
        raft_groups
            .iter()
            .map(|raft_group| {
                self.has_preferred_leader(*raft_group).then_some(()).ok_or_else(|| failed(*raft_group))
            })
            .collect()
    }

    fn has_preferred_leader(&self, raft_group: RaftGroupId) -> bool {
        self.view
            .borrow()
            .partition(raft_group)
            .is_some_and(|(_, placed)| self.leader_of(raft_group) == Some(placed.replicas[0].node))
    }

    /// A draining node should lead nothing, even where it must keep voting.
    fn transfer_internal_leaderships(&self) {
        let view = self.view();
        let active = || view.nodes().iter().filter(|node| node.state == NodeState::Active);
        for raft_group in self.internal_raft_groups().filter(|_| active().all(|node| node.id != self.node)) {
            self.with_replica(raft_group, |replica| {
                if let Some(driver) = replica.driver().borrow_mut().as_mut()
                    && let Some(next) = active().find(|node| driver.may_lead(node.state_replica()))
                {
                    driver.transfer_leader_for(next.state_replica(), LeaderChangeCause::Drain);
                    self.mark_dirty(replica);
                }
            });
        }
    }

    /// Whether this replica leads, and the preferred one is online and up to date.
    fn can_transfer_to_preferred(&self, partition: &Partition<B>) -> bool {
        let view = self.view.borrow();
        let Some((_, placed)) = view.partition(partition.raft_group()) else { return false };
        let first = &placed.replicas[0];
        let driver = partition.driver.borrow();
        let Some(driver) = driver.as_ref().filter(|driver| driver.is_leader()) else { return false };
        first.id != driver.id()
            && driver.may_lead(first.id)
            && driver.matched(first.id).is_some_and(|matched| matched >= driver.commit())
    }

    fn transfer_to_preferred(&self, raft_group: RaftGroupId) {
        let first = self.view.borrow().partition(raft_group).map(|(_, placed)| placed.replicas[0].id);
        if let (Some(first), Ok(partition)) = (first, self.partition(raft_group)) {
            if let Some(driver) = partition.driver.borrow_mut().as_mut() {
                driver.transfer_leader_for(first, LeaderChangeCause::PreferredLeader);
            }
            self.mark_dirty(&*partition);
        }
    }
}
