//! The state machine in a partition's checkpoint, as recovery rebuilds it from a snapshot and later entries.

use super::Partition;
use super::transactions::TransactionState;
use crate::compaction::{CompactionOrder, CompactionOrders};
use crate::partition_snapshot::{self, PartitionSnapshot};
use crate::producers::{BatchSequence, Producers};
use crate::shares::{Command, Shares};
use bytes::{Bytes, BytesMut};
use flumen_io::IoBackend;
use flumen_model::Result;
use flumen_model::batch::BatchView;
use flumen_replication::{Entry, EntryKind};

/// A partition's replicated state besides its records.
#[derive(Debug)]
pub(crate) struct PartitionState {
    pub(crate) producers: Producers,
    pub(crate) shares: Shares,
    pub(crate) orders: Option<Box<CompactionOrders>>,
    pub(super) transactions: TransactionState,
}

impl PartitionState {
    pub(crate) fn new(producers_max: usize) -> PartitionState {
        PartitionState {
            producers: Producers::new(producers_max),
            shares: Shares::default(),
            orders: None,
            transactions: TransactionState::default(),
        }
    }

    /// Decodes the state from a checkpoint.
    pub(crate) fn restore(bytes: &Bytes, producers_max: usize) -> Result<PartitionState> {
        let PartitionSnapshot { producers: encoded, shares, orders, transactions } =
            partition_snapshot::split(bytes)?;
        let mut producers = Producers::new(producers_max);
        let transactions = TransactionState::restored(transactions, &mut producers);
        let producers = if encoded.is_empty() { producers } else { producers.with_snapshot(&encoded)? };
        Ok(PartitionState { producers, shares, orders: orders.map(Box::new), transactions })
    }

    /// Applies a committed entry.
    pub(crate) fn apply(&mut self, entry: &Entry) -> Result<()> {
        if entry.kind == EntryKind::Batch {
            let batch = BatchView::parse(&entry.data)?;
            if let Some(sequence) = BatchSequence::of(&batch) {
                self.producers.replay(&sequence, batch.base_offset(), batch.max_timestamp());
            }
        } else if entry.kind == EntryKind::Command {
            if let Some(command) = Command::decode(&entry.data)? {
                self.shares.apply(&command);
            } else if let Some(order) = CompactionOrder::decode(&entry.data)? {
                self.orders.get_or_insert_default().apply(order);
            }
        }
        self.transactions.apply(entry, &mut self.producers)
    }
}

impl<B: IoBackend> Partition<B> {
    /// The serialized state machine for a checkpoint; empty if there is no state.
    pub(super) fn encode_state(&self) -> Bytes {
        let producers = self.producers.borrow();
        let mut out = BytesMut::new();
        if !producers.is_empty() {
            producers.snapshot(&mut out);
        }
        let (orders, transactions) = (self.orders.borrow(), self.transactions.borrow());
        partition_snapshot::join(
            out.freeze(),
            &self.shares.ledgers.borrow(),
            orders.as_deref(),
            transactions.committed(),
        )
    }
}
