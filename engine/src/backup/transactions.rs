//! The backup of a partition with transactions.

use super::StoredSnapshots;
use crate::open_transactions::{OpenTransaction, TransactionCommand};
use crate::partition_snapshot::{self, PartitionSnapshot};
use bytes::Bytes;
use flumen_log::{LogEvents, RaftGroupState};
use flumen_model::batch::Batches;
use flumen_model::node::transactions::{ProducerEpoch, TransactionNumber};
use flumen_model::{Code, Error, RaftGroupId, Result};

/// Checks that a copy may end at a newer snapshot than that of the backup's cut.
pub(super) fn check_may_advance(cut: &RaftGroupState, newer: &RaftGroupState) -> Result<()> {
    if newer.next_offset == cut.next_offset
        || partition_snapshot::split(&newer.machine)?.transactions.is_none()
    {
        return Ok(());
    }
    let message = "the partition has transactions, and was compacted during the backup";
    Err(Error::new(Code::OffsetOutOfRange, message))
}

/// The open transactions of a partial copy, derived from its batches. If an operator starts a node on an
/// incomplete backup, they are aborted there, and do not pass as committed.
pub(super) struct PartialTransactions<'a> {
    machines: &'a StoredSnapshots,
    raft_group: RaftGroupId,
    state: PartitionSnapshot,
}

impl<'a> PartialTransactions<'a> {
    /// `None` if the source has no transactions in the partition.
    pub(super) fn of(
        machines: &'a StoredSnapshots,
        raft_group: RaftGroupId,
        source: &RaftGroupState,
    ) -> Result<Option<Self>> {
        if partition_snapshot::split(&source.machine)?.transactions.is_none() {
            return Ok(None);
        }
        let state = partition_snapshot::split(&machines.machine_snapshot(raft_group).unwrap_or_default())?;
        Ok(Some(PartialTransactions { machines, raft_group, state }))
    }

    /// Updates the stored state machine with copied batches.
    pub(super) fn add(&mut self, runs: &[Bytes]) {
        let transactions = self.state.transactions.get_or_insert_default();
        for batch in runs.iter().flat_map(|run| Batches::new(run)) {
            if let Some(producer) = ProducerEpoch::of_transactional(batch.bytes()) {
                // No coordinator knows the number 0.
                let open = OpenTransaction {
                    producer,
                    number: TransactionNumber(0),
                    first_offset: batch.base_offset(),
                };
                transactions.apply(TransactionCommand::Open(open));
            } else if let Some(producer) = batch.producer_id().filter(|_| batch.is_control()) {
                transactions.close(producer);
            }
        }
        self.machines.0.borrow_mut().insert(self.raft_group, self.state.encode());
    }
}
