//! The transactions of a producer. Each has its own epoch, so it starts with new send queues, and the leaders
//! reject the late batches of earlier ones. A commit that fails becomes an abort, so the caller has one case
//! less to handle.

use super::ProducerEngine;
use crate::core::calls::CallId;
use crate::core::moment::Moment;
use crate::core::producer::send_queue::Identity;
use crate::core::schedule::Schedule;
use crate::core::subscriber::ConsumedOffsets;
use crate::settings::Settings;
use crate::transaction::{CommitError, TransactionSettings};
use bytes::Bytes;
use flumen_model::node::transactions::ProducerEpoch;
use flumen_model::{Code, Error, ProducerId, RaftGroupId, Result};
use flumen_wire::decode_reply;
use flumen_wire::node::{AddToTransactionRequest, EndTransactionRequest, InitTransactionsRequest};
use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Initializing,
    Idle,
    Open,
    /// The commit waits for the results of the records.
    Flushing,
    Committing,
    /// The commit has failed.
    RollingBack,
    Aborting,
    Fenced,
}

#[derive(Debug)]
pub(super) struct TransactionState {
    id: String,
    producer: ProducerEpoch,
    phase: Phase,
    /// The partitions that the coordinator has added, those in the current request, and those for the next
    /// one.
    added: BTreeSet<RaftGroupId>,
    adding: BTreeSet<RaftGroupId>,
    wanted: BTreeSet<RaftGroupId>,
    offsets: ConsumedOffsets,
    has_sent_commit: bool,
    /// The current request to the coordinator.
    call: Option<CallId>,
    /// Why the transaction cannot commit, or why the producer is fenced.
    failure: Option<Error>,
    outcome: Option<std::result::Result<ConsumedOffsets, CommitError>>,
}

impl TransactionState {
    fn check_open(&self) -> Result<()> {
        match (self.phase, &self.failure) {
            (Phase::Open, None) => Ok(()),
            (Phase::Open, Some(failure)) => Err(failure.clone()),
            _ => Err(self.wrong_phase()),
        }
    }

    /// Whether a partition's batches may be sent. If not, it is added with the next request.
    pub(super) fn admits(&mut self, raft_group: RaftGroupId) -> bool {
        let is_added = self.added.contains(&raft_group);
        if !is_added && !self.adding.contains(&raft_group) {
            self.wanted.insert(raft_group);
        }
        is_added && self.failure.is_none()
    }

    fn wrong_phase(&self) -> Error {
        let message = match self.phase {
            Phase::Fenced => return self.failure.clone().expect("a fenced producer knows why"),
            Phase::Initializing => "the producer is not initialized yet",
            Phase::Idle => "there is no transaction; call begin first",
            Phase::Open => "a transaction is open; commit or abort it first",
            Phase::Flushing | Phase::Committing | Phase::RollingBack => {
                "the outcome of a commit is not known yet; call commit again"
            }
            Phase::Aborting => "an abort has not completed; call abort again",
        };
        Error::new(Code::InvalidTransactionState, message)
    }

    fn finish(&mut self, next: ProducerEpoch) {
        let offsets = std::mem::take(&mut self.offsets);
        let failure = self.failure.take();
        let cause = failure.filter(|_| self.phase == Phase::RollingBack);
        self.outcome = Some(cause.map_or(Ok(offsets), |cause| Err(CommitError::Aborted(cause))));
        self.phase = Phase::Idle;
        self.producer = next;
    }
}

impl ProducerEngine {
    /// A transactional producer. It first fences the earlier producers of its id, and reports that through
    /// [`ProducerEngine::take_outcome`].
    pub fn transactional(
        settings: Settings,
        transactions: TransactionSettings,
        now: Moment,
    ) -> Result<ProducerEngine> {
        transactions.check()?;
        let TransactionSettings { id, timeout, producer } = transactions;
        let mut engine = ProducerEngine::new(settings, producer)?;
        let request = InitTransactionsRequest {
            id: id.clone(),
            timeout_ms: timeout.as_millis().try_into().unwrap_or(u32::MAX),
        };
        engine.transaction = Some(Box::new(TransactionState {
            id,
            producer: ProducerEpoch { id: ProducerId(-1), epoch: -1 },
            phase: Phase::Initializing,
            added: BTreeSet::new(),
            adding: BTreeSet::new(),
            wanted: BTreeSet::new(),
            offsets: ConsumedOffsets::default(),
            call: Some(engine.session.call_transaction_coordinator(request, now)),
            has_sent_commit: false,
            failure: None,
            outcome: None,
        }));
        Ok(engine)
    }

    fn transaction(&mut self) -> &mut TransactionState {
        self.transaction.as_mut().expect("the producer is transactional")
    }

    /// Begins a transaction. Like the other methods for transactions, it panics unless the engine is
    /// [transactional](ProducerEngine::transactional).
    pub fn begin(&mut self) -> Result<()> {
        let state = self.transaction();
        if state.phase != Phase::Idle {
            return Err(state.wrong_phase());
        }
        if state.outcome.is_some() {
            let message = "a commit or abort was cancelled; call it again for its outcome";
            return Err(Error::new(Code::InvalidTransactionState, message));
        }
        state.phase = Phase::Open;
        (state.added, state.adding, state.wanted, state.has_sent_commit) = Default::default();
        let ProducerEpoch { id: producer_id, epoch: producer_epoch } = state.producer;
        self.identity = Some(Identity { producer_id, producer_epoch, is_transactional: true });
        Ok(())
    }

    /// Starts to commit the transaction, or continues a commit whose outcome is unknown. An error in
    /// `offsets` aborts it. Call `step` afterwards.
    pub fn commit(&mut self, offsets: Result<ConsumedOffsets>, now: Moment) {
        let state = self.transaction();
        match state.phase {
            _ if state.outcome.is_some() => {}
            Phase::Open => {
                state.phase = Phase::Flushing;
                match offsets {
                    Ok(offsets) => state.offsets = offsets,
                    Err(error) => self.fail_transaction(&error),
                }
            }
            phase @ (Phase::Committing | Phase::RollingBack) if state.call.is_none() => {
                self.send_end(phase, now)
            }
            Phase::Flushing | Phase::Committing | Phase::RollingBack => {}
            Phase::Fenced => state.outcome = Some(Err(CommitError::Fatal(state.wrong_phase()))),
            Phase::Initializing | Phase::Idle | Phase::Aborting => {
                state.outcome = Some(Err(CommitError::Aborted(state.wrong_phase())))
            }
        }
    }

    /// Starts to abort the transaction. Call `step` afterwards.
    pub fn abort(&mut self, now: Moment) -> Result<()> {
        let state = self.transaction();
        match state.phase {
            Phase::Open | Phase::Flushing | Phase::Aborting => {
                (state.outcome, state.offsets) = Default::default();
                self.send_end(Phase::Aborting, now);
            }
            Phase::Idle if !(state.has_sent_commit && matches!(state.outcome, Some(Ok(_)))) => {
                state.outcome = Some(Ok(ConsumedOffsets::default()))
            }
            Phase::Idle => {
                return Err(Error::new(
                    Code::InvalidTransactionState,
                    "a cancelled commit has succeeded; call commit again",
                ));
            }
            _ => return Err(state.wrong_phase()),
        }
        Ok(())
    }

    /// The result of the initialization, a commit or an abort. A commit returns the offsets that it has
    /// committed.
    pub fn take_outcome(&mut self) -> Option<std::result::Result<ConsumedOffsets, CommitError>> {
        self.transaction().outcome.take()
    }

    pub(crate) fn check_open(&self) -> Result<()> {
        self.transaction.as_ref().map_or(Ok(()), |state| state.check_open())
    }

    /// Makes sure that an open transaction does not commit.
    pub(super) fn fail_transaction(&mut self, error: &Error) {
        if let Some(state) = &mut self.transaction
            && matches!(state.phase, Phase::Open | Phase::Flushing)
        {
            state.failure.get_or_insert_with(|| error.clone());
        }
    }

    pub(super) fn run_transaction(&mut self, now: Moment) {
        if self.transaction().phase == Phase::Flushing
            && self.waiting.is_empty()
            && !self.settings.linger.is_zero()
        {
            self.close_batches(now);
            self.run_schedule(now);
        }
        let is_flushed = self.waiting.is_empty() && self.buffered_bytes == 0;
        let state = self.transaction();
        match (state.phase, state.failure.clone()) {
            (Phase::Open, Some(failure)) => self.discard_records(&failure),
            (Phase::Flushing, Some(_)) => self.send_end(Phase::RollingBack, now),
            (Phase::Flushing, None) if is_flushed && state.added.is_empty() && state.offsets.is_empty() => {
                state.finish(state.producer)
            }
            (Phase::Flushing, None) if is_flushed => self.send_end(Phase::Committing, now),
            (Phase::Open | Phase::Flushing, None) if state.call.is_none() && !state.wanted.is_empty() => {
                state.adding = std::mem::take(&mut state.wanted);
                let request = AddToTransactionRequest {
                    id: state.id.clone(),
                    producer: state.producer,
                    partitions: state.adding.iter().copied().collect(),
                };
                self.transaction().call = Some(self.session.call_transaction_coordinator(request, now));
            }
            _ => {}
        }
    }

    fn discard_records(&mut self, error: &Error) {
        self.refuse_waiting(error);
        self.refuse_queues(error, |_| true);
        self.queues.clear();
        self.schedule = Schedule::default();
    }

    fn send_end(&mut self, phase: Phase, now: Moment) {
        let state = self.transaction();
        state.phase = phase;
        state.has_sent_commit |= phase == Phase::Committing;
        let request = EndTransactionRequest {
            id: state.id.clone(),
            producer: state.producer,
            commits: phase == Phase::Committing,
            offsets: state.offsets.request(phase == Phase::Committing),
        };
        let error = state
            .failure
            .clone()
            .unwrap_or_else(|| Error::new(Code::InvalidTransactionState, "the transaction was aborted"));
        self.discard_records(&error);
        self.transaction().call = Some(self.session.call_transaction_coordinator(request, now));
    }

    pub(super) fn on_coordinator_response(&mut self, call: CallId, result: Result<Bytes>, now: Moment) {
        let Some(state) = self.transaction.as_mut().filter(|state| state.call == Some(call)) else { return };
        state.call = None;
        if matches!(state.phase, Phase::Open | Phase::Flushing) {
            state.added.append(&mut state.adding);
            return match result {
                Ok(_) => self.schedule_all(now),
                Err(error) => self.fail_transaction(&error),
            };
        }
        let error = match result.and_then(|body| decode_reply::<EndTransactionRequest>(&body)) {
            Ok(reply) => return state.finish(reply.producer),
            Err(error) => error,
        };
        match (state.phase, error.code) {
            (Phase::Committing | Phase::RollingBack | Phase::Aborting, Code::Timeout) => {
                state.outcome = Some(Err(CommitError::Unknown(error)))
            }
            (Phase::Committing, _) if state.failure.is_none() => {
                state.failure = Some(error);
                self.send_end(Phase::RollingBack, now);
            }
            // An earlier attempt has committed after all. Repeating it returns the next epoch.
            (Phase::RollingBack, Code::InvalidTransactionState) if state.has_sent_commit => {
                self.send_end(Phase::Committing, now)
            }
            _ => {
                (state.phase, state.failure, state.outcome) =
                    (Phase::Fenced, Some(error.clone()), Some(Err(CommitError::Fatal(error))))
            }
        }
    }
}
