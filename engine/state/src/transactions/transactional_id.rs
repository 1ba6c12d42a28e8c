//! The state of one transactional id, and the rules that concern only that id.

use super::OffsetStore;
use crate::offsets::SubscriptionName;
use flumen_model::node::transactions::{Decision, ProducerEpoch, TransactionNumber};
use flumen_model::{Code, Error, ProducerId, RaftGroupId, Result, UnixMillis};
use std::collections::BTreeSet;
use std::rc::Rc;

/// No producer gets this epoch, so it fences all of them.
const FENCING_EPOCH: i16 = i16::MAX;

/// A transaction, from its first partition or offset on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// Its number.
    pub number: TransactionNumber,
    /// When it began. Its timeout counts from then.
    pub started: UnixMillis,
    /// The partitions that it may write to.
    pub partitions: Rc<BTreeSet<RaftGroupId>>,
    /// The consumer groups in which it has staged offsets.
    pub groups: BTreeSet<SubscriptionName>,
}

impl Transaction {
    /// The milliseconds since it began.
    pub fn age_ms(&self, now: UnixMillis) -> u64 {
        now.0.saturating_sub(self.started.0).max(0) as u64
    }
}

/// A transaction that is committed or aborted, and whose markers may not all be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecidedTransaction {
    /// The transaction.
    pub transaction: Transaction,
    /// The producer id and epoch for its markers.
    pub producer: ProducerEpoch,
    /// Its outcome.
    pub decision: Decision,
}

/// The state of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionalId {
    /// The current producer.
    pub producer: ProducerEpoch,
    /// The current producer before its last epoch bump, which it may not know of yet. `None` if a new
    /// instance has taken over.
    pub previous: Option<ProducerEpoch>,
    /// The producer's transaction timeout.
    pub timeout_ms: u32,
    /// The time of the last change.
    pub updated: UnixMillis,
    /// How the producer's last transaction ended; `None` before its first and during one.
    pub last_decision: Option<Decision>,
    /// The ongoing transaction.
    pub ongoing: Option<Transaction>,
    /// Oldest first.
    pub decided: Vec<DecidedTransaction>,
}

impl TransactionalId {
    pub(super) fn new(id: ProducerId, timeout_ms: u32, updated: UnixMillis) -> TransactionalId {
        let producer = ProducerEpoch { id, epoch: 0 };
        TransactionalId {
            producer,
            previous: None,
            timeout_ms,
            updated,
            last_decision: None,
            ongoing: None,
            decided: Vec::new(),
        }
    }

    /// Whether it has an ongoing or a decided transaction.
    pub fn is_active(&self) -> bool {
        self.ongoing.is_some() || !self.decided.is_empty()
    }

    /// Its decided transactions and the ongoing one, oldest first.
    pub fn transactions(&self) -> impl Iterator<Item = &Transaction> {
        self.decided.iter().map(|decided| &decided.transaction).chain(&self.ongoing)
    }

    /// Whether the next epoch bump needs a new producer id.
    pub fn is_exhausted(&self) -> bool {
        self.producer.epoch >= FENCING_EPOCH - 1
    }

    /// Checks that a request comes from the current producer.
    ///
    /// # Errors
    /// [`Code::ProducerFenced`] for another epoch, and [`Code::UnknownTransactionalId`] for another producer
    /// id, as in Kafka.
    pub fn check_producer(&self, producer: ProducerEpoch) -> Result<()> {
        if producer == self.producer && producer.epoch != FENCING_EPOCH {
            return Ok(());
        }
        if producer.id != self.producer.id && self.previous != Some(producer) {
            let message = format!(
                "the transactional id does not belong to producer {}; close this producer",
                producer.id
            );
            return Err(Error::new(Code::UnknownTransactionalId, message));
        }
        let cause = match (self.previous == Some(producer), self.last_decision) {
            (true, Some(Decision::Abort)) => format!(
                "its transaction was aborted, for example after its timeout of {} ms; abort it too, and \
                 repeat it",
                self.timeout_ms
            ),
            _ => "a newer epoch has the transactional id; close this producer".to_owned(),
        };
        let message = format!("producer {} with epoch {} is fenced: {cause}", producer.id, producer.epoch);
        Err(Error::new(Code::ProducerFenced, message))
    }

    /// The ongoing transaction, if it belongs to this producer and has all of these partitions.
    ///
    /// # Errors
    /// [`Code::ProducerFenced`], or [`Code::InvalidTransactionState`].
    pub fn verify(&self, producer: ProducerEpoch, partitions: &[RaftGroupId]) -> Result<TransactionNumber> {
        self.check_producer(producer)?;
        let ongoing = self.ongoing.as_ref().ok_or_else(not_begun)?;
        match partitions.iter().all(|partition| ongoing.partitions.contains(partition)) {
            true => Ok(ongoing.number),
            false => Err(invalid_state("the partition is not part of the transaction; add it first")),
        }
    }

    /// The producer after an epoch bump. `spare` takes the place of an exhausted producer id.
    pub(super) fn next_producer(&self, spare: Option<ProducerId>) -> Result<ProducerEpoch> {
        match self.is_exhausted() {
            true => Ok(ProducerEpoch { id: spare.ok_or_else(no_spare_id)?, epoch: 0 }),
            false => Ok(ProducerEpoch { epoch: self.producer.epoch + 1, ..self.producer }),
        }
    }

    /// Ends the ongoing transaction, if there is one, and continues with the producer `next`.
    pub(super) fn decide(&mut self, decision: Decision, next: ProducerEpoch, offsets: &mut impl OffsetStore) {
        if let Some(mut transaction) = self.ongoing.take() {
            for group in std::mem::take(&mut transaction.groups) {
                offsets.resolve(transaction.number, &group, decision);
            }
            let epoch = if next.id == self.producer.id { next.epoch } else { FENCING_EPOCH };
            let producer = ProducerEpoch { epoch, ..self.producer };
            if !transaction.partitions.is_empty() {
                self.decided.push(DecidedTransaction { transaction, producer, decision });
            }
        }
        self.previous = (next != self.producer && next.epoch != FENCING_EPOCH).then_some(self.producer);
        self.producer = next;
        self.last_decision = Some(decision);
    }

    /// Aborts the ongoing transaction without a request of its producer, which needs a new epoch afterwards.
    pub(super) fn abort(&mut self, offsets: &mut impl OffsetStore) {
        let next = ProducerEpoch { epoch: self.producer.epoch.saturating_add(1), ..self.producer };
        self.decide(Decision::Abort, next, offsets);
    }

    /// Aborts the ongoing transaction and fences every epoch of the producer id.
    pub(super) fn retire_producer(&mut self, offsets: &mut impl OffsetStore) {
        self.decide(Decision::Abort, ProducerEpoch { epoch: FENCING_EPOCH, ..self.producer }, offsets);
        self.last_decision = None;
    }
}

pub(super) fn invalid_state(message: &str) -> Error {
    Error::new(Code::InvalidTransactionState, message)
}

pub(super) fn not_begun() -> Error {
    invalid_state("the producer has no ongoing transaction; begin one first")
}

/// The error for when another request has changed the id since the coordinator decided that it needs no new
/// producer id.
pub(super) fn no_spare_id() -> Error {
    Error::new(Code::ConcurrentTransactions, "the transactional id has just changed; retry")
}
