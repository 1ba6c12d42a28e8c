//! The state machine in a partition's checkpoint, and how a committed entry changes it.

use super::transactions::TransactionState;
use super::{Partition, PartitionCommand};
use crate::compaction::CompactionOrders;
use crate::partition_snapshot::{self, PartitionSnapshot};
use crate::producers::{BatchSequence, Producers};
use crate::shares::Shares;
use crate::tiered::TieredState;
use bytes::{Bytes, BytesMut};
use flumen_io::IoBackend;
use flumen_model::Result;
use flumen_model::batch::BatchView;
use flumen_replication::{Entry, EntryKind};
use flumen_state::mirrored::MirroredState;

/// A partition's replicated state besides its records.
#[derive(Debug)]
pub(crate) struct PartitionState {
    pub(crate) producers: Producers,
    pub(crate) shares: Shares,
    pub(crate) orders: Option<Box<CompactionOrders>>,
    pub(super) transactions: TransactionState,
    pub(super) mirrored: Option<Box<MirroredState>>,
    pub(super) tiered: Option<Box<TieredState>>,
}

impl PartitionState {
    pub(crate) fn new(producers_max: usize) -> PartitionState {
        PartitionState {
            producers: Producers::new(producers_max),
            shares: Shares::default(),
            orders: None,
            transactions: TransactionState::default(),
            mirrored: None,
            tiered: None,
        }
    }

    /// Decodes the state from a checkpoint.
    pub(crate) fn restore(bytes: &Bytes, producers_max: usize) -> Result<PartitionState> {
        let PartitionSnapshot { producers: encoded, shares, orders, transactions, mirrored, tiered } =
            partition_snapshot::split(bytes)?;
        let mut producers = Producers::new(producers_max);
        let transactions = TransactionState::restored(transactions, &mut producers);
        let producers = if encoded.is_empty() { producers } else { producers.with_snapshot(&encoded)? };
        Ok(PartitionState {
            producers,
            shares,
            orders: orders.map(Box::new),
            transactions,
            mirrored: mirrored.map(Box::new),
            tiered: tiered.map(Box::new),
        })
    }

    /// Applies a committed entry during recovery.
    pub(crate) fn replay(&mut self, entry: &Entry, command: Option<&PartitionCommand>) -> Result<()> {
        if entry.kind == EntryKind::Batch {
            let batch = BatchView::parse(&entry.data)?;
            if let Some(sequence) = BatchSequence::of(&batch) {
                self.producers.replay(&sequence, batch.base_offset(), batch.max_timestamp());
            }
        }
        let PartitionState { producers, shares, orders, transactions, mirrored, tiered } = self;
        StateMut { producers, shares, orders, transactions, mirrored, tiered }.apply(entry, command)
    }
}

/// The replicated state, borrowed from recovery or from a running replica, which keeps each part in its own
/// cell.
struct StateMut<'a> {
    producers: &'a mut Producers,
    shares: &'a mut Shares,
    orders: &'a mut Option<Box<CompactionOrders>>,
    transactions: &'a mut TransactionState,
    mirrored: &'a mut Option<Box<MirroredState>>,
    tiered: &'a mut Option<Box<TieredState>>,
}

impl StateMut<'_> {
    #[inline]
    fn apply(self, entry: &Entry, command: Option<&PartitionCommand>) -> Result<()> {
        match command {
            None if entry.kind == EntryKind::Batch => {
                self.transactions.apply_batch(&entry.data, self.producers)?;
                if let Some(mirrored) = self.mirrored.as_mut().filter(|mirrored| !mirrored.is_promoted) {
                    mirrored.add(&BatchView::parse(&entry.data)?);
                    // This cluster allocates the same producer ids as the source.
                    self.producers.forget_all();
                }
            }
            None => {}
            // The start of the local records belongs to the log.
            Some(PartitionCommand::MoveLogStart(to)) => {
                self.tiered.iter_mut().for_each(|tiered| tiered.log_start = tiered.log_start.max(*to))
            }
            Some(PartitionCommand::Tier(command)) => self.tiered.get_or_insert_default().apply(command),
            Some(PartitionCommand::Transaction(command)) => {
                self.transactions.apply_command(*command, self.producers)
            }
            Some(PartitionCommand::Share(command)) => self.shares.apply(command),
            Some(PartitionCommand::Compaction(order)) => self.orders.get_or_insert_default().apply(*order),
            Some(PartitionCommand::Mirror(command)) => {
                self.mirrored.get_or_insert_default().apply(*command);
                self.transactions.apply_mirrored(*command);
                self.producers.forget_all();
            }
        }
        Ok(())
    }
}

impl<B: IoBackend> Partition<B> {
    /// Applies a committed entry on a running replica.
    #[inline]
    pub(super) fn apply(&self, entry: &Entry, command: Option<&PartitionCommand>) -> Result<()> {
        if let Some(PartitionCommand::Share(command)) = command {
            self.share_command_committed(command);
        }
        let state = StateMut {
            producers: &mut self.producers.borrow_mut(),
            shares: &mut self.shares.ledgers.borrow_mut(),
            orders: &mut self.orders.borrow_mut(),
            transactions: &mut self.transactions.borrow_mut(),
            mirrored: &mut self.mirror.committed.borrow_mut(),
            tiered: &mut self.tiered.borrow_mut(),
        };
        self.producer_budget.update(state.producers);
        state.producers.commit(entry.index.0);
        state.apply(entry, command)
    }

    /// The serialized state machine for a checkpoint; empty if there is no state.
    pub(super) fn encode_state(&self) -> Bytes {
        let producers = self.producers.borrow();
        let mut out = BytesMut::new();
        if !producers.is_empty() {
            producers.snapshot(&mut out);
        }
        let orders = self.orders.borrow();
        let transactions = self.transactions.borrow();
        partition_snapshot::join(
            out.freeze(),
            &self.shares.ledgers.borrow(),
            orders.as_deref(),
            transactions.committed(),
            self.mirror.committed.borrow().as_deref(),
            self.tiered.borrow().as_deref(),
        )
    }
}
