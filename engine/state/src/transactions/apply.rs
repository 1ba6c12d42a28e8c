//! The state transitions of the transaction coordinator. Each works on a copy of one id's state, and changes
//! the offsets only after its last check, so a rejected change has no effect.

use super::transactional_id::{invalid_state, no_spare_id, not_begun};
use super::{
    Action, OffsetStore, Transaction, TransactionBounds, TransactionChange, TransactionalId, Transactions,
    unknown_id,
};
use crate::offsets::Commit;
use flumen_model::node::limits::{
    TRANSACTION_GROUPS_MAX, TRANSACTION_PARTITIONS_MAX, UNFINISHED_TRANSACTIONS_MAX,
};
use flumen_model::node::transactions::{Decision, ProducerEpoch, TransactionNumber};
use flumen_model::{Code, Error, ProducerId, RaftGroupId, Result, UnixMillis};
use flumen_replication::Term;
use std::rc::Rc;

/// Each term starts its transaction numbers at a multiple of this, above those of any lost history.
const NUMBERS_PER_TERM: u64 = 1 << 32;

impl Transactions {
    /// Applies a committed change, and returns the id's producer afterwards.
    pub(crate) fn apply(
        &mut self,
        change: TransactionChange,
        offsets: &mut impl OffsetStore,
    ) -> Result<ProducerEpoch> {
        let TransactionChange { id, term, time, bounds, spare, finished, action } = change;
        self.enter_term(term, offsets);
        let Some(old) = self.ids.get(&id).cloned() else {
            let Action::Init { timeout_ms, .. } = action else { return Err(unknown_id()) };
            return self.create(
                id,
                TransactionalId::new(spare.ok_or_else(no_spare_id)?, timeout_ms, time),
                bounds,
            );
        };
        let mut state = TransactionalId { updated: time, ..TransactionalId::clone(&old) };
        state.decided.retain(|decided| !finished.contains(&decided.transaction.number));
        let has_space = self.bytes < bounds.state_bytes_max;
        match action {
            Action::Init { timeout_ms, current } => init(&mut state, timeout_ms, current, spare, offsets)?,
            Action::Add { producer, partitions } => {
                add_partitions(self.begin(&mut state, producer, time, has_space)?, &partitions)?;
            }
            Action::StageOffsets { producer, begins, commit } => {
                if !begins {
                    state.verify(producer, &[])?;
                }
                stage(self.begin(&mut state, producer, time, has_space)?, commit, offsets)?;
            }
            Action::End { producer, decision, bumps_epoch, commit } => {
                if !is_repeated_end(&state, producer, decision, bumps_epoch)? {
                    let next = if bumps_epoch { state.next_producer(spare)? } else { producer };
                    if let Some(commit) = commit {
                        stage(self.begin(&mut state, producer, time, true)?, commit, offsets)?;
                    }
                    // With epoch bumps, a producer aborts if it cannot know whether a lost request has begun
                    // anything.
                    if state.ongoing.is_none() && !(bumps_epoch && decision == Decision::Abort) {
                        return Err(not_begun());
                    }
                    state.decide(decision, next, offsets);
                }
            }
            Action::Abort(number)
                if state.ongoing.as_ref().is_some_and(|ongoing| ongoing.number == number) =>
            {
                state.abort(offsets)
            }
            Action::Abort(_) => return Err(invalid_state("the transaction has already ended")),
            Action::Expire(updated) if updated == old.updated && !old.is_active() => {
                self.store(id, None);
                return Ok(old.producer);
            }
            Action::Expire(_) | Action::Finish => {}
        }
        let producer = state.producer;
        self.store(id, Some(state));
        Ok(producer)
    }

    fn enter_term(&mut self, term: u32, offsets: &mut impl OffsetStore) {
        if term.saturating_sub(self.term) >= Term::LOSS_STEP {
            self.retire_producers(offsets);
        }
        self.term = self.term.max(term).max(1);
        self.next_number = self.next_number.max(u64::from(term) * NUMBERS_PER_TERM);
    }

    /// Aborts all ongoing transactions, and makes each id take a new producer id. After a restore or a forced
    /// recovery, partitions may know later epochs and numbers than this state.
    pub(crate) fn retire_producers(&mut self, offsets: &mut impl OffsetStore) {
        self.next_number = self.next_number.saturating_add(NUMBERS_PER_TERM);
        for (id, state) in self.ids.clone().iter() {
            let mut state = TransactionalId::clone(state);
            state.retire_producer(offsets);
            self.store(id.clone(), Some(state));
        }
    }

    fn create(
        &mut self,
        id: Rc<str>,
        state: TransactionalId,
        bounds: TransactionBounds,
    ) -> Result<ProducerEpoch> {
        let count = self.ids.len();
        let producer = state.producer;
        if count >= bounds.ids_max as usize {
            return Err(limit(format!(
                "the limit of {count} transactional ids is reached; reuse ids, or raise \
                 limits.transactional_ids_max"
            )));
        }
        if self.bytes >= bounds.id_bytes_max() {
            return Err(limit(format!(
                "{count} transactional ids take all of their {} bytes; reuse ids, or use shorter ones",
                bounds.id_bytes_max()
            )));
        }
        self.store(id, Some(state));
        Ok(producer)
    }

    /// The producer's ongoing transaction, which begins now if there is none.
    fn begin<'a>(
        &mut self,
        state: &'a mut TransactionalId,
        producer: ProducerEpoch,
        started: UnixMillis,
        has_space: bool,
    ) -> Result<&'a mut Transaction> {
        state.check_producer(producer)?;
        let retry = |message| Err(Error::new(Code::ConcurrentTransactions, message));
        if state.decided.len() >= UNFINISHED_TRANSACTIONS_MAX {
            return retry(
                "the markers of earlier transactions cannot be written; see `flumen transaction describe`",
            );
        }
        if !has_space {
            return retry(
                "the coordinator has no space for more open transactions; retry when others have ended",
            );
        }
        state.previous = None;
        state.last_decision = None;
        Ok(state.ongoing.get_or_insert_with(|| {
            self.next_number = self.next_number.saturating_add(1);
            let number = TransactionNumber(self.next_number);
            Transaction { number, started, partitions: Rc::default(), groups: Default::default() }
        }))
    }
}

/// Fences the earlier instance and aborts its transaction, with one epoch bump.
fn init(
    state: &mut TransactionalId,
    timeout_ms: u32,
    current: Option<ProducerEpoch>,
    spare: Option<ProducerId>,
    offsets: &mut impl OffsetStore,
) -> Result<()> {
    if current.is_none() || current != state.previous {
        // Clients initialize again after an unknown producer id, so only a fencing stops them.
        let fenced = |error: Error| Error::new(Code::ProducerFenced, error.message);
        current.map_or(Ok(()), |current| state.check_producer(current).map_err(fenced))?;
        state.decide(Decision::Abort, state.next_producer(spare)?, offsets);
    }
    state.previous = current;
    state.last_decision = None;
    state.timeout_ms = timeout_ms;
    Ok(())
}

fn add_partitions(transaction: &mut Transaction, partitions: &[RaftGroupId]) -> Result<()> {
    Rc::make_mut(&mut transaction.partitions).extend(partitions);
    match transaction.partitions.len() <= TRANSACTION_PARTITIONS_MAX {
        true => Ok(()),
        false => Err(limit(format!(
            "a transaction may write to at most {TRANSACTION_PARTITIONS_MAX} partitions; split it"
        ))),
    }
}

fn stage(transaction: &mut Transaction, commit: Commit, offsets: &mut impl OffsetStore) -> Result<()> {
    transaction.groups.insert(commit.subscription.clone());
    if transaction.groups.len() > TRANSACTION_GROUPS_MAX {
        return Err(limit(format!(
            "a transaction may commit offsets for at most {TRANSACTION_GROUPS_MAX} groups; split it"
        )));
    }
    offsets.stage(transaction.number, commit)
}

/// Whether the transaction has already ended as requested. If not, the producer is the current one.
fn is_repeated_end(
    state: &TransactionalId,
    producer: ProducerEpoch,
    decision: Decision,
    bumps_epoch: bool,
) -> Result<bool> {
    let is_previous = state.previous == Some(producer);
    let concerns_last = is_previous || (!bumps_epoch && producer == state.producer);
    match (state.last_decision.filter(|_| concerns_last), decision) {
        (Some(Decision::Commit), Decision::Commit) => Ok(true),
        (Some(Decision::Commit), Decision::Abort) => {
            Err(invalid_state("the transaction is already committed"))
        }
        // A producer without epoch bumps would not learn its new epoch from the response.
        (Some(Decision::Abort), Decision::Abort) if bumps_epoch || !is_previous => Ok(true),
        _ => state.check_producer(producer).map(|()| false),
    }
}

fn limit(message: String) -> Error {
    Error::new(Code::LimitReached, message)
}
