//! The coordinator's handlers that list, describe and abort transactions.

use super::TransactionCoordinator;
use flumen_engine::transactions::{Action, TransactionalId};
use flumen_io::IoBackend;
use flumen_model::node::limits::TRANSACTIONS_PER_PAGE_MAX;
use flumen_model::node::transaction_report::{TransactionReport, TransactionStatus, TransactionSummary};
use flumen_model::node::transactions::{Decision, TransactionNumber};
use flumen_model::{Code, Error, Result};
use flumen_rpc::transactions::{AbortTransaction, DescribeTransaction, FindOrphans, ListTransactions};
use std::collections::BTreeSet;
use std::rc::Rc;

impl<B: IoBackend> TransactionCoordinator<B> {
    pub(crate) async fn list(
        self: Rc<Self>,
        ListTransactions(after): ListTransactions,
    ) -> Result<Vec<TransactionSummary>> {
        self.groups().check_active()?;
        Ok(self.with_state(|all| {
            all.after(&after)
                .take(TRANSACTIONS_PER_PAGE_MAX)
                .map(|(id, state)| self.summary(id, state))
                .collect()
        }))
    }

    pub(crate) async fn describe(
        self: Rc<Self>,
        DescribeTransaction(id): DescribeTransaction,
    ) -> Result<TransactionReport> {
        self.groups().check_active()?;
        let state = self.state_of(&id)?;
        let unmarked: BTreeSet<_> =
            state.decided.iter().flat_map(|decided| self.writes.unmarked(decided)).collect();
        Ok(TransactionReport {
            summary: self.summary(&id, &state),
            partitions: state.ongoing.iter().flat_map(|ongoing| ongoing.partitions.iter().copied()).collect(),
            groups: state
                .ongoing
                .iter()
                .flat_map(|ongoing| &ongoing.groups)
                .map(ToString::to_string)
                .collect(),
            unmarked: unmarked.into_iter().collect(),
        })
    }

    fn summary(&self, id: &str, state: &TransactionalId) -> TransactionSummary {
        let unfinished = state.decided.iter().find(|decided| !self.writes.is_finished(decided));
        let status = match (unfinished.map(|decided| decided.decision), state.last_decision) {
            _ if state.ongoing.is_some() => TransactionStatus::Ongoing,
            (Some(Decision::Commit), _) => TransactionStatus::PrepareCommit,
            (Some(Decision::Abort), _) => TransactionStatus::PrepareAbort,
            (None, Some(Decision::Commit)) => TransactionStatus::CompleteCommit,
            (None, Some(Decision::Abort)) => TransactionStatus::CompleteAbort,
            (None, None) => TransactionStatus::Empty,
        };
        let oldest = unfinished.map(|decided| &decided.transaction).or(state.ongoing.as_ref());
        TransactionSummary {
            id: id.to_owned(),
            status,
            producer: state.producer,
            timeout_ms: state.timeout_ms,
            started: oldest.map(|oldest| oldest.started),
            age_ms: oldest.map_or(0, |oldest| oldest.age_ms(self.shard.time().corrected_time())),
        }
    }

    pub(crate) async fn abort(self: Rc<Self>, request: AbortTransaction) -> Result<()> {
        self.groups().confirm_leadership().await?;
        let (id, number) = match request {
            AbortTransaction::Id(id) => {
                let number = self.state_of(&id)?.ongoing.as_ref().map(|ongoing| ongoing.number);
                let message = "the transactional id has no ongoing transaction, and one that has ended \
                    cannot be aborted";
                (id.into(), number.ok_or_else(|| Error::new(Code::InvalidTransactionState, message))?)
            }
            AbortTransaction::Number(number) => {
                let has_it = |state: &TransactionalId| state.transactions().any(|one| one.number == number);
                let id = self.with_state(|all| {
                    all.active().find(|(_, state)| has_it(state)).map(|(id, _)| id.clone())
                });
                let Some(id) = id else { return Ok(()) };
                (id, number)
            }
        };
        self.apply(&id, Action::Abort(number)).await?;
        // The abort stands even if a partition is unavailable.
        drop(self.wait_for_markers(&id, |_| true).await);
        Ok(())
    }

    pub(crate) async fn find_orphans(
        self: Rc<Self>,
        FindOrphans(numbers): FindOrphans,
    ) -> Result<Vec<TransactionNumber>> {
        let unknown = || {
            let known = self.known_numbers();
            Vec::from_iter(numbers.iter().copied().filter(|number| !known.contains(number)))
        };
        if !unknown().is_empty() {
            self.groups().confirm_leadership().await?;
        }
        Ok(unknown())
    }
}
