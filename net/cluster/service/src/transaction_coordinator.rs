//! The transaction coordinator. It exists on shard 0 of every node, and is active beside the group
//! coordinator. The state machine of `flumen-state` makes the decisions; this module proposes the requests of
//! producers, and its submodules send markers, run the timers and serve operators.
//!
//! A transaction takes three durable rounds: adding its partitions, its batches, and the decision. The
//! markers are written while the next transaction adds its partitions.

mod admin;
mod hold;
mod markers;
mod timers;

use crate::queue_offsets::raise_to_log_start;
use flumen_engine::groups::CommitOffsets;
use flumen_engine::offsets::Commit;
use flumen_engine::transactions::{Action, TransactionChange, TransactionalId, Transactions, check_id};
use flumen_engine::{Feature, GroupCoordinator, Shard};
use flumen_io::local::Notify;
use flumen_io::{IoBackend, Mono};
use flumen_model::node::transactions::{ProducerEpoch, TransactionNumber};
use flumen_model::{Code, Error, Kind, ProducerId, Result};
use flumen_rpc::transactions::{
    AddToTransaction, EndTransaction, FetchStableOffsets, InitTransactions, StableOffsets, StageOffsets,
};
use flumen_rpc::{NewProducer, Router, shutting_down};
use hold::MarkerHolds;
use markers::MarkerWrites;
use std::cell::Cell;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// The shortest time between two warnings about rejected producers.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The transaction coordinator of one node.
pub(crate) struct TransactionCoordinator<B: IoBackend> {
    shard: Rc<Shard<B>>,
    router: Weak<Router<B>>,
    writes: MarkerWrites,
    holds: MarkerHolds,
    /// Wakes the timer task, which does not run before the first transactional id.
    wakeup: Notify,
    next_warning: Cell<Mono>,
    is_closed: Cell<bool>,
}

impl<B: IoBackend> TransactionCoordinator<B> {
    /// Starts the coordinator if this is shard 0.
    pub(crate) fn start(shard: &Rc<Shard<B>>, router: &Rc<Router<B>>) -> Option<Rc<Self>> {
        shard.group_coordinator()?;
        let this = Rc::new(TransactionCoordinator {
            shard: shard.clone(),
            router: Rc::downgrade(router),
            writes: MarkerWrites::default(),
            holds: MarkerHolds::default(),
            wakeup: Notify::new(),
            next_warning: Cell::default(),
            is_closed: Cell::new(false),
        });
        drop(shard.backend().spawn(this.clone().run_timers()));
        Some(this)
    }

    pub(crate) fn close(&self) {
        self.is_closed.set(true);
        self.wakeup.notify_one();
    }

    fn groups(&self) -> &GroupCoordinator<B> {
        self.shard.group_coordinator().expect("the coordinator runs on shard 0")
    }

    fn router(&self) -> Result<Rc<Router<B>>> {
        self.router.upgrade().ok_or_else(shutting_down)
    }

    fn is_leader(&self) -> bool {
        self.groups().offsets.is_serving() && !self.is_closed.get()
    }

    /// Accesses the committed state, which may be stale.
    fn with_state<T>(&self, access: impl FnOnce(&Transactions) -> T) -> T {
        self.groups().offsets.with(|offsets| access(offsets.transactions()))
    }

    fn state_of(&self, id: &str) -> Result<Rc<TransactionalId>> {
        self.with_state(|all| all.get(id).cloned())
    }

    /// Reads the committed state. Most errors are fatal for a producer, so a deposed coordinator must give
    /// none.
    async fn read<T>(&self, access: impl Fn(&Transactions) -> Result<T>) -> Result<T> {
        self.groups().check_active()?;
        if let Ok(found) = self.with_state(&access) {
            return Ok(found);
        }
        self.groups().confirm_leadership().await?;
        self.with_state(access)
    }

    /// Commits an action, and starts to write the markers that it calls for.
    async fn change(
        self: &Rc<Self>,
        id: &str,
        spare: Option<ProducerId>,
        offsets: Option<CommitOffsets>,
        action: Box<dyn FnOnce(Option<Commit>) -> Action>,
    ) -> Result<ProducerEpoch> {
        if spare.is_none() {
            // Until the first id exists, the log may not have the format for such a command.
            self.read(|all| all.get(id).map(drop)).await?;
        }
        let term = self.groups().check_active()?;
        let bounds = self.groups().transaction_bounds();
        let finished = self.state_of(id).map(|state| self.writes.finished(&state)).unwrap_or_default();
        let time = self.shard.time().corrected_time();
        let change = |commit| TransactionChange {
            id: id.into(),
            term,
            time,
            bounds,
            spare,
            finished,
            action: action(commit),
        };
        let changed = self.groups().change_transaction(offsets, change).await;
        self.state_of(id).iter().for_each(|state| self.send_markers(state));
        changed.inspect_err(|error| self.warn_of_limit(id, error))
    }

    async fn apply(self: &Rc<Self>, id: &str, action: Action) -> Result<ProducerEpoch> {
        self.change(id, None, None, Box::new(|_| action)).await
    }

    /// Kafka's responses have no message, so only the log can name the remedy.
    fn warn_of_limit(&self, transactional_id: &str, error: &Error) {
        let now = self.shard.backend().now();
        let concerns_operator = error.kind() == Kind::Full
            || matches!(error.code, Code::Unsupported | Code::InvalidTransactionTimeout);
        if concerns_operator && now >= self.next_warning.get() {
            self.next_warning.set(now.plus(WARNING_INTERVAL));
            tracing::warn!(transactional_id, %error, "rejected a request of a transactional producer");
        }
    }

    async fn new_producer_id_if(&self, is_needed: bool) -> Result<Option<ProducerId>> {
        if is_needed { self.router()?.call_controller(NewProducer).await.map(Some) } else { Ok(None) }
    }

    pub(crate) async fn init(self: Rc<Self>, request: InitTransactions) -> Result<ProducerEpoch> {
        let InitTransactions { id, timeout_ms, current } = request;
        check_id(&id)?;
        self.admit(timeout_ms).inspect_err(|error| self.warn_of_limit(&id, error))?;
        let spare =
            self.new_producer_id_if(self.state_of(&id).map_or(true, |state| state.is_exhausted())).await?;
        let changed =
            self.change(&id, spare, None, Box::new(move |_| Action::Init { timeout_ms, current })).await;
        self.wakeup.notify_one();
        let producer = changed?;
        self.wait_for_markers(&id, |_| true).await.map(|()| producer)
    }

    /// Checks a new producer's timeout, and the feature for the first one.
    fn admit(&self, timeout_ms: u32) -> Result<()> {
        self.groups().check_active()?;
        let max = self.shard.live().limits.transaction_timeout_ms_max;
        if !(1..=max).contains(&timeout_ms) {
            let message = format!(
                "the transaction timeout is {timeout_ms} ms; use 1 to {max}, or raise \
                 limits.transaction_timeout_ms_max"
            );
            return Err(Error::new(Code::InvalidTransactionTimeout, message));
        }
        if self.with_state(Transactions::is_used) {
            return Ok(());
        }
        self.shard.view().require(Feature::Transactions)
    }

    pub(crate) async fn add(self: Rc<Self>, request: AddToTransaction) -> Result<TransactionNumber> {
        let AddToTransaction { id, producer, partitions, verify_only } = request;
        let id = match id {
            Some(id) => id.into(),
            None => self.read(|all| all.id_of(producer.id).cloned().ok_or_else(no_transactional_id)).await?,
        };
        let verify = |all: &Transactions| all.get(&id)?.verify(producer, &partitions);
        if !verify_only && self.with_state(verify).is_err() {
            self.apply(&id, Action::Add { producer, partitions: partitions.clone() }).await?;
        }
        let number = self.read(verify).await?;
        // Without epoch bumps, a partition would take the new transaction's batches for those of the previous
        // one.
        self.wait_for_markers(&id, |unmarked| partitions.iter().any(|one| unmarked.contains(one))).await?;
        Ok(number)
    }

    pub(crate) async fn stage_offsets(self: Rc<Self>, request: StageOffsets) -> Result<()> {
        let StageOffsets { id, producer, begins, offsets } = request;
        self.read(|all| all.get(&id)?.check_producer(producer)).await?;
        let action = move |commit: Option<_>| Action::StageOffsets {
            producer,
            begins,
            commit: commit.expect("the request has offsets"),
        };
        self.change(&id, None, Some(offsets), Box::new(action)).await.map(drop)
    }

    pub(crate) async fn end(self: Rc<Self>, request: EndTransaction) -> Result<ProducerEpoch> {
        let EndTransaction { id, producer, decision, bumps_epoch, offsets } = request;
        let state = self.read(|all| all.get(&id).cloned()).await?;
        // A repeated commit succeeds even if its consumer has lost the partitions since.
        let is_repeated = state.previous == Some(producer);
        let spare = self.new_producer_id_if(bumps_epoch && state.is_exhausted()).await?;
        let action = move |commit| Action::End { producer, decision, bumps_epoch, commit };
        self.change(&id, spare, offsets.filter(|_| !is_repeated), Box::new(action)).await
    }

    pub(crate) async fn fetch_stable_offsets(
        self: Rc<Self>,
        request: FetchStableOffsets,
    ) -> Result<StableOffsets> {
        let group = request.0.group.clone();
        let (mut offsets, unstable) = self.groups().fetch_stable_offsets(request.0).await?;
        raise_to_log_start(&*self.router()?, &self.shard.view(), &group, &mut offsets).await;
        Ok((offsets, unstable))
    }
}

fn no_transactional_id() -> Error {
    Error::new(
        Code::InvalidBatch,
        "the batch is transactional, but no transactional id has its producer id; use a transactional \
         producer",
    )
}
