//! The sending of markers. Each decided transaction has a task that retries until all its partitions have
//! their marker. Only committed decisions get here, so a deposed coordinator can at most repeat a marker.

use super::TransactionCoordinator;
use flumen_engine::transactions::{DecidedTransaction, TransactionalId};
use flumen_io::local::{Notify, timeout};
use flumen_io::{IoBackend, Mono};
use flumen_model::node::transactions::TransactionNumber;
use flumen_model::{Code, Error, RaftGroupId, Result};
use flumen_rpc::Router;
use flumen_rpc::transactions::WriteMarkers;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// A request waits this long for markers. Some clients treat the error that follows as fatal.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// A leader that takes longer may be paused or cut off, so the leader is looked up again.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(250);

/// The decided transactions whose markers this node has started to write.
#[derive(Default)]
pub(super) struct MarkerWrites(RefCell<BTreeMap<TransactionNumber, Rc<MarkerWrite>>>);

struct MarkerWrite {
    unmarked: RefCell<BTreeSet<RaftGroupId>>,
    changed: Notify,
}

impl MarkerWrites {
    fn of(&self, decided: &DecidedTransaction) -> Option<Rc<MarkerWrite>> {
        self.0.borrow().get(&decided.transaction.number).cloned()
    }

    pub(super) fn is_finished(&self, decided: &DecidedTransaction) -> bool {
        self.of(decided).is_some_and(|write| write.unmarked.borrow().is_empty())
    }

    /// The transactions of an id whose markers are all written.
    pub(super) fn finished(&self, state: &TransactionalId) -> Vec<TransactionNumber> {
        state
            .decided
            .iter()
            .filter(|decided| self.is_finished(decided))
            .map(|decided| decided.transaction.number)
            .collect()
    }

    /// The partitions that may lack a transaction's marker.
    pub(super) fn unmarked(&self, decided: &DecidedTransaction) -> BTreeSet<RaftGroupId> {
        self.of(decided).map_or_else(
            || BTreeSet::clone(&decided.transaction.partitions),
            |write| write.unmarked.borrow().clone(),
        )
    }

    /// Forgets the transactions that the state machine no longer has.
    pub(super) fn retain(&self, known: &BTreeSet<TransactionNumber>) {
        self.0.borrow_mut().retain(|number, _| known.contains(number));
    }
}

impl<B: IoBackend> TransactionCoordinator<B> {
    /// Starts to write the markers of an id's decided transactions, unless that has started already.
    pub(super) fn send_markers(self: &Rc<Self>, state: &TransactionalId) {
        for decided in
            state.decided.iter().filter(|decided| self.is_leader() && self.writes.of(decided).is_none())
        {
            let write = Rc::new(MarkerWrite {
                unmarked: self.writes.unmarked(decided).into(),
                changed: Notify::new(),
            });
            self.writes.0.borrow_mut().insert(decided.transaction.number, write.clone());
            drop(self.shard.backend().spawn(self.clone().write_markers(decided.clone(), write)));
        }
    }

    async fn write_markers(self: Rc<Self>, decided: DecidedTransaction, write: Rc<MarkerWrite>) {
        self.holds.wait(self.shard.backend()).await;
        let mut backoff = BACKOFF_MIN;
        let mut leader_timeout = LEADER_TIMEOUT;
        while let Ok(router) = self.router()
            && self.is_leader()
        {
            let until = self.shard.backend().now().plus(leader_timeout);
            self.try_markers(&router, &decided, &write, until).await;
            if self.shard.backend().now() >= until {
                // A slow leader must get enough time in the end.
                leader_timeout += LEADER_TIMEOUT;
            }
            if write.unmarked.borrow().is_empty() {
                return;
            }
            self.shard.backend().sleep(backoff).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
        self.writes.0.borrow_mut().remove(&decided.transaction.number);
        write.changed.notify_all();
    }

    /// Calls all leaders at once.
    async fn try_markers(
        &self,
        router: &Router<B>,
        decided: &DecidedTransaction,
        write: &MarkerWrite,
        until: Mono,
    ) {
        let view = self.shard.view();
        let backend = self.shard.backend();
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        write.unmarked.borrow_mut().retain(|raft_group| !view.is_deleted(*raft_group));
        for &raft_group in write.unmarked.borrow().iter() {
            if let Some(leader) = router.leader_of(&view, raft_group) {
                by_leader.entry(leader).or_default().push(raft_group);
            }
        }
        let producer = decided.producer;
        let number = decided.transaction.number;
        let decision = decided.decision;
        let calls = by_leader.iter().map(|(&(node, shard), partitions)| {
            (
                partitions,
                router.call_node(
                    node,
                    shard,
                    WriteMarkers { producer, number, decision, partitions: partitions.clone() },
                ),
            )
        });
        for (partitions, call) in calls.collect::<Vec<_>>() {
            if let Ok(Ok(results)) = timeout(backend, until.since(backend.now()), call).await {
                let written = partitions.iter().zip(results).filter(|(_, result)| result.is_ok());
                written.for_each(|(raft_group, _)| _ = write.unmarked.borrow_mut().remove(raft_group));
            }
        }
        write.changed.notify_all();
    }

    /// Waits until no decided transaction of an id has partitions without a marker that are `awaited`.
    pub(super) async fn wait_for_markers(
        self: &Rc<Self>,
        id: &str,
        awaited: impl Fn(&BTreeSet<RaftGroupId>) -> bool,
    ) -> Result<()> {
        let backend = self.shard.backend();
        let until = backend.now().plus(WAIT_TIMEOUT);
        loop {
            if !self.is_leader() {
                return Err(Error::new(
                    Code::NotLeader,
                    "another node is the transaction coordinator now; retry",
                ));
            }
            let state = self.state_of(id)?;
            self.send_markers(&state);
            let pending =
                state.decided.iter().filter_map(|decided| self.writes.of(decided)).find_map(|write| {
                    let first = write.unmarked.borrow().first().copied()?;
                    awaited(&write.unmarked.borrow()).then(|| (first, write.clone()))
                });
            let Some((raft_group, write)) = pending else { return Ok(()) };
            if timeout(backend, until.since(backend.now()), write.changed.notified()).await.is_err() {
                let message = "the marker of an earlier transaction is not written yet; check that the \
                    partition has a leader, and retry";
                return Err(self
                    .shard
                    .partition_name(raft_group)
                    .error(Code::ConcurrentTransactions, message));
            }
        }
    }
}
