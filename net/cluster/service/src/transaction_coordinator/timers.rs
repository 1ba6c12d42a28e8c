//! The coordinator's timers: it aborts transactions after their timeout, resumes markers after a failover,
//! records finished transactions, and deletes unused transactional ids.

use super::TransactionCoordinator;
use flumen_engine::transactions::{Action, EarlyExpiry, TransactionalId, Transactions};
use flumen_io::local::{select2, timeout};
use flumen_io::{IoBackend, Mono};
use flumen_model::UnixMillis;
use flumen_model::node::transactions::TransactionNumber;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);
/// The core is yielded after this many ids, and at most this many changes are in flight.
const SLICE: usize = 256;

/// When each transaction that has been seen times out, and whether its age is accounted for. The cluster's
/// time is unknown for a moment after a start.
type Deadlines = BTreeMap<TransactionNumber, (Mono, bool)>;

impl<B: IoBackend> TransactionCoordinator<B> {
    pub(super) async fn run_timers(self: Rc<Self>) {
        let backend = self.shard.backend();
        let mut deadlines = Deadlines::new();
        let mut next_expiry = backend.now().plus(EXPIRY_INTERVAL);
        while !self.is_closed.get() {
            if !self.is_leader() || self.with_state(Transactions::count) == 0 {
                select2(self.groups().activated.notified(), self.wakeup.notified()).await;
                continue;
            }
            deadlines = Box::pin(self.check_active_ids(&deadlines)).await;
            if backend.now() >= next_expiry {
                next_expiry = backend.now().plus(EXPIRY_INTERVAL);
                drop(backend.spawn(self.clone().expire_ids()));
            }
            let _ = timeout(backend, CHECK_INTERVAL, self.groups().activated.notified()).await;
        }
    }

    /// The numbers of all ongoing and decided transactions.
    pub(super) fn known_numbers(&self) -> BTreeSet<TransactionNumber> {
        self.with_state(|all| {
            all.active().flat_map(|(_, state)| state.transactions()).map(|one| one.number).collect()
        })
    }

    async fn check_active_ids(self: &Rc<Self>, earlier: &Deadlines) -> Deadlines {
        self.writes.retain(&self.known_numbers());
        let ids: Vec<_> = self.with_state(|all| all.active().map(|(id, _)| id.clone()).collect());
        let mut deadlines = Deadlines::new();
        for slice in ids.chunks(SLICE) {
            let due = slice.iter().filter_map(|id| {
                let state = self.state_of(id).ok()?;
                self.send_markers(&state);
                Some((id.clone(), self.due_action(&state, earlier, &mut deadlines)?))
            });
            self.apply_all(due.collect()).await;
        }
        deadlines
    }

    fn due_action(
        &self,
        state: &TransactionalId,
        earlier: &Deadlines,
        deadlines: &mut Deadlines,
    ) -> Option<Action> {
        let now = self.shard.backend().now();
        for transaction in state.transactions() {
            // The wall clock is read once, so that a later jump neither aborts a transaction nor keeps it
            // open.
            let after =
                |age_ms| now.plus(Duration::from_millis(u64::from(state.timeout_ms).saturating_sub(age_ms)));
            let mut deadline = earlier.get(&transaction.number).copied().unwrap_or((after(0), false));
            if let (latest, false) = deadline
                && let Some(time) = self.shard.time().expiry_time()
            {
                deadline = (latest.min(after(transaction.age_ms(time))), true);
            }
            deadlines.insert(transaction.number, deadline);
        }
        match &state.ongoing {
            Some(ongoing) if deadlines[&ongoing.number].0 <= now => Some(Action::Abort(ongoing.number)),
            // A busy producer's next request records them sooner.
            _ => self
                .writes
                .finished(state)
                .iter()
                .any(|number| earlier.contains_key(number))
                .then_some(Action::Finish),
        }
    }

    async fn expire_ids(self: Rc<Self>) {
        let Some(now) = self.shard.time().expiry_time() else { return };
        let all = self.with_state(Transactions::clone);
        let retention_ms = self.shard.limits().transactional_id_retention_ms;
        let mut ids = all.after("").peekable();
        while ids.peek().is_some() && self.is_leader() {
            let unused = ids.by_ref().take(SLICE).filter(|(_, state)| {
                !state.is_active() && state.updated.0 < now.0.saturating_sub_unsigned(retention_ms)
            });
            self.apply_all(unused.map(|(id, state)| (id.clone(), Action::Expire(state.updated))).collect())
                .await;
        }
        self.expire_ids_early(now).await;
    }

    /// Makes space for new ids. Some programs use one for each transaction.
    async fn expire_ids_early(self: &Rc<Self>, now: UnixMillis) {
        let all = self.with_state(Transactions::clone);
        let Some(mut expiry) = EarlyExpiry::new(&all, self.groups().transaction_bounds(), now) else {
            return;
        };
        let mut ids = all.after("").peekable();
        while ids.peek().is_some() {
            ids.by_ref().take(SLICE).for_each(|(id, state)| expiry.add(id, state));
            self.shard.backend().yield_now().await;
        }
        let expired = expiry.finish();
        if let Some((_, first)) = expired.first() {
            tracing::info!(
                transactional_id = &**first,
                others = expired.len() - 1,
                "expiring an unused transactional id early, because the ids are above 90% of their limit"
            );
        }
        for slice in expired.chunks(SLICE).take_while(|_| self.is_leader()) {
            self.apply_all(
                slice.iter().map(|(updated, id)| (id.clone(), Action::Expire(*updated))).collect(),
            )
            .await;
        }
    }

    /// Commits actions concurrently. A later check repeats those that fail.
    async fn apply_all(self: &Rc<Self>, actions: Vec<(Rc<str>, Action)>) {
        let tasks = actions.into_iter().map(|(id, action)| {
            let this = self.clone();
            let is_timeout = matches!(action, Action::Abort(_));
            self.shard
                .backend()
                .spawn(async move { (this.apply(&id, action).await.is_ok() && is_timeout).then_some(id) })
        });
        let mut aborted = Vec::new();
        for task in tasks.collect::<Vec<_>>() {
            aborted.extend(task.await);
        }
        if let Some(first) = aborted.first() {
            tracing::info!(
                transactional_id = &**first,
                others = aborted.len() - 1,
                "aborted a transaction after its timeout"
            );
        }
        self.shard.backend().yield_now().await;
    }
}
