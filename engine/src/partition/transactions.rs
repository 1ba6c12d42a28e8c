//! A partition's part in transactions: the last stable offset, and the leader's checks of batches and
//! markers.
//!
//! A transaction's first batch needs the coordinator's confirmation, or a late batch would open a transaction
//! that no marker ends. The confirmation names the transaction's number, and is void once that number has
//! ended here.

use super::Partition;
use crate::oneshot::Receiver;
use crate::open_transactions::{OpenTransaction, OpenTransactions, TransactionCommand};
use crate::producers::{BatchSequence, Producers};
use flumen_io::IoBackend;
use flumen_model::batch::{self, BatchView};
use flumen_model::node::limits::OPEN_TRANSACTIONS_PER_PARTITION_MAX;
use flumen_model::node::transactions::{Decision, Isolation, ProducerEpoch, TransactionNumber, marker};
use flumen_model::{Code, Offset, ProducerId, Result, UnixMillis};
use flumen_replication::{Driver, EntryKind};
use flumen_state::mirrored::MirrorCommand;
use std::collections::BTreeMap;

/// The transactions of a replica. It allocates nothing before the first one.
#[derive(Debug, Default)]
pub(super) struct TransactionState {
    committed: Option<Box<OpenTransactions>>,
    leader: Option<Box<LeaderState>>,
}

/// What only the leader knows, for one term.
#[derive(Debug)]
struct LeaderState {
    /// The state after all of its proposals.
    proposed: OpenTransactions,
    /// The confirmed transactions that have no batch yet.
    confirmed: BTreeMap<ProducerId, Confirmation>,
}

/// The coordinator's confirmation of a transaction. A later one is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Confirmation {
    epoch: i16,
    number: TransactionNumber,
    starts_at_zero: bool,
}

impl TransactionState {
    pub(super) fn restored(
        committed: Option<OpenTransactions>,
        producers: &mut Producers,
    ) -> TransactionState {
        committed
            .iter()
            .flat_map(OpenTransactions::iter)
            .for_each(|open| producers.set_pinned(open.producer.id, true));
        TransactionState { committed: committed.map(Box::new), leader: None }
    }

    pub(super) fn committed(&self) -> Option<&OpenTransactions> {
        self.committed.as_deref()
    }

    pub(super) fn sweep_ended(&mut self, producers: &Producers) {
        let proposed = self.leader.as_mut().map(|leader| &mut leader.proposed);
        for state in self.committed.as_deref_mut().into_iter().chain(proposed) {
            state.sweep_ended(|producer| producers.knows(producer));
        }
    }

    pub(super) fn drop_leader_state(&mut self) {
        self.leader = None;
    }

    /// Ends a transaction if the committed batch is its marker.
    #[inline]
    pub(super) fn apply_batch(&mut self, batch: &[u8], producers: &mut Producers) -> Result<()> {
        let Some(committed) = &mut self.committed else { return Ok(()) };
        let batch = BatchView::parse(batch)?;
        if let Some(producer) = batch.producer_id().filter(|_| batch.is_control()) {
            committed.close(producer);
            producers.apply_marker(producer, batch.producer_epoch());
        }
        Ok(())
    }

    pub(super) fn apply_command(&mut self, command: TransactionCommand, producers: &mut Producers) {
        self.committed.get_or_insert_default().apply(command);
        if let TransactionCommand::Open(open) = command {
            producers.set_pinned(open.producer.id, true);
        }
    }

    pub(super) fn apply_mirrored(&mut self, command: MirrorCommand) {
        self.committed.iter_mut().for_each(|committed| committed.apply_mirrored(command));
    }

    /// The state after all proposals of a serving leader.
    pub(super) fn proposed(&mut self) -> &mut OpenTransactions {
        &mut self.leader().proposed
    }

    /// Only for a serving leader, which has applied the entries of all earlier terms.
    fn leader(&mut self) -> &mut LeaderState {
        self.leader.get_or_insert_with(|| {
            let proposed = self.committed.as_deref().cloned().unwrap_or_default();
            Box::new(LeaderState { proposed, confirmed: BTreeMap::new() })
        })
    }

    /// A producer's open transaction, including the leader's proposals.
    #[inline]
    fn latest(&self, producer: ProducerId) -> Option<OpenTransaction> {
        self.leader.as_ref().map(|leader| &leader.proposed).or(self.committed())?.of(producer)
    }
}

impl<B: IoBackend> Partition<B> {
    /// Whether the partition was ever part of a transaction.
    pub fn has_transactions(&self) -> bool {
        self.transactions.borrow().committed.is_some()
    }

    /// Its open transactions, by producer id.
    pub fn open_transactions(&self) -> Vec<OpenTransaction> {
        self.transactions.borrow().committed().map_or_else(Vec::new, |committed| committed.iter().collect())
    }

    /// The offset below which every transaction is decided. It is between the log start offset and the high
    /// watermark.
    pub fn last_stable_offset(&self) -> Offset {
        self.visible_end(Isolation::Committed, self.high_watermark())
    }

    /// The end of what a reader sees, given the high watermark.
    #[inline]
    pub fn visible_end(&self, isolation: Isolation, high_watermark: Offset) -> Offset {
        let first = self.transactions.borrow().committed().and_then(OpenTransactions::first_offset);
        let first = first.filter(|_| self.isolation(isolation) != Isolation::Uncommitted);
        first.map_or(high_watermark, |first| first.max(self.log_start()).min(high_watermark))
    }

    /// The isolation that a reader gets. An aborted job must never run, whatever a queue's consumer requests.
    pub(crate) fn isolation(&self, requested: Isolation) -> Isolation {
        if self.settings.borrow().is_queue() { Isolation::Filtered } else { requested }
    }

    /// Whether this replica leads, and needs [`Partition::confirm_transaction`] before the producer's next
    /// batch.
    pub fn needs_confirmation(&self, producer: ProducerEpoch) -> bool {
        self.role.get().term().is_some()
            && self.transactions.borrow().latest(producer.id).is_none_or(|open| open.producer != producer)
    }

    /// Records that the coordinator has the partition in a producer's ongoing transaction. With an epoch for
    /// each transaction (KIP-890), its sequence `starts_at_zero` even if the producer is unknown here.
    pub fn confirm_transaction(
        &self,
        producer: ProducerEpoch,
        number: TransactionNumber,
        starts_at_zero: bool,
    ) {
        if !self.is_serving() {
            return;
        }
        let mut state = self.transactions.borrow_mut();
        let leader = state.leader();
        if !leader.proposed.has_ended(producer.id, number) {
            let known = leader.confirmed.entry(producer.id).or_default();
            *known = Confirmation { epoch: producer.epoch, number, starts_at_zero }.max(*known);
        }
    }

    /// Checks a new batch of an idempotent producer, and proposes to open its transaction if it is the first.
    #[inline]
    pub(super) fn admit_to_transaction(
        &self,
        driver: &mut Driver,
        sequence: &BatchSequence,
        is_transactional: bool,
        base_offset: Offset,
    ) -> Result<()> {
        let producer = ProducerEpoch { id: sequence.producer, epoch: sequence.epoch };
        let open = self.transactions.borrow().latest(producer.id);

        let (code, message) = match open {
            None if is_transactional => {
                return self.open_transaction(driver, producer, sequence.base_sequence, base_offset);
            }
            None => return Ok(()),
            Some(_) if !is_transactional => (
                Code::InvalidTransactionState,
                "the producer has an open transaction, and the batch is not transactional",
            ),
            Some(open) if open.producer == producer => return Ok(()),
            // A new epoch waits for the old transaction's marker, which would otherwise decide its batches
            // too.
            Some(_) => {
                (Code::ConcurrentTransactions, "the producer's previous transaction is still open; retry")
            }
        };
        Err(self.error(code, message))
    }

    fn open_transaction(
        &self,
        driver: &mut Driver,
        producer: ProducerEpoch,
        first_sequence: i32,
        first_offset: Offset,
    ) -> Result<()> {
        let mut state = self.transactions.borrow_mut();
        let leader = state.leader();

        // Without the coordinator's confirmation, no marker might ever end the transaction.
        let Some(&Confirmation { number, starts_at_zero, .. }) =
            leader.confirmed.get(&producer.id).filter(|confirmed| confirmed.epoch == producer.epoch)
        else {
            let message = "the coordinator has not confirmed the batch's transaction; retry";
            return Err(self.error(Code::ConcurrentTransactions, message));
        };

        // An unknown producer may otherwise start at any sequence, which would hide the loss of its first
        // batch.
        if starts_at_zero && first_sequence != 0 && !self.knows_producer(producer.id) {
            let message = format!(
                "out-of-order sequence from producer {}: received {first_sequence}, but a transaction starts \
                 at 0; send the missing batches first",
                producer.id
            );
            return Err(self.error(Code::OutOfOrderSequence, &message));
        }

        if leader.proposed.iter().len() >= OPEN_TRANSACTIONS_PER_PARTITION_MAX {
            let message = format!(
                "the limit of {OPEN_TRANSACTIONS_PER_PARTITION_MAX} open transactions is reached; retry when \
                 one has ended"
            );
            return Err(self.error(Code::Busy, &message));
        }

        // The command precedes the batch in the log, so the last stable offset stops before the batch is
        // readable. The confirmation is used up only once that is proposed.
        let command = TransactionCommand::Open(OpenTransaction { producer, number, first_offset });
        driver.propose(EntryKind::Command, command.encode()).or_else(|why| self.proposal_error(why))?;
        leader.confirmed.remove(&producer.id);
        leader.proposed.apply(command);
        Ok(())
    }

    /// Proposes a transaction's marker, whatever the free space and the ISR. If the transaction is not open,
    /// a command takes its place, whose commit also proves that this replica still leads.
    pub(crate) fn propose_marker(
        &self,
        producer: ProducerEpoch,
        number: TransactionNumber,
        decision: Decision,
        now: UnixMillis,
    ) -> Result<Receiver<Result<()>>> {
        let term = self.check_writable(None)?;
        let mut state = self.transactions.borrow_mut();
        let mut driver = self.driver.borrow_mut();
        let driver =
            driver.as_mut().filter(|driver| driver.term() == term).ok_or_else(|| self.no_leader_yet())?;
        let leader = state.leader();

        // A late batch must not open the transaction after its end. A later transaction's confirmation stays.
        if leader.confirmed.get(&producer.id).is_some_and(|confirmed| confirmed.number <= number) {
            leader.confirmed.remove(&producer.id);
        }

        let Some(open) = leader.proposed.of(producer.id).filter(|open| open.number == number) else {
            let command = TransactionCommand::Ended(producer.id, number);
            let index = driver
                .propose(EntryKind::Command, command.encode())
                .or_else(|why| self.proposal_error(why))?;
            leader.proposed.apply(command);
            return Ok(self.await_entry((index, term)));
        };

        let mut bytes = marker(producer, decision, open.first_offset, now);
        let offset = self.next_base_offset(term);
        batch::assign(&mut bytes, offset, term.0);
        let index = self.propose_batch(driver, bytes.freeze(), offset..offset.plus(1))?;
        leader.proposed.close(producer.id);
        Ok(self.await_entry((index, term)))
    }
}
