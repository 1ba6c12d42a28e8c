//! The transaction coordinator's access to the offsets log, which it shares with the group coordinator.

use super::GroupCoordinator;
use crate::groups::{AnyGroupRequest, CommitOffsets, CommittedOffset, FetchOffsets};
use crate::offsets::{Command, Commit, Outcome};
use crate::transactions::{TransactionBounds, TransactionChange};
use flumen_io::IoBackend;
use flumen_model::node::transactions::ProducerEpoch;
use flumen_model::{PartitionNumber, Result, TopicId};

impl<B: IoBackend> GroupCoordinator<B> {
    /// The limits for transactional ids. They get half as many bytes as the committed offsets.
    pub fn transaction_bounds(&self) -> TransactionBounds {
        TransactionBounds {
            ids_max: self.shard().limits.transactional_ids_max,
            state_bytes_max: self.bounds().state_bytes_max / 2,
        }
    }

    /// Commits a change of a transactional id, and returns the id's producer. `offsets` are checked against
    /// their group's membership, and passed to `change`.
    ///
    /// # Errors
    /// As [`GroupCoordinator::commit`], or those of an offset commit.
    pub async fn change_transaction(
        &self,
        offsets: Option<CommitOffsets>,
        change: impl FnOnce(Option<Commit>) -> TransactionChange,
    ) -> Result<ProducerEpoch> {
        let prepared = offsets.map(|request| {
            self.evict_stale_queue_owners();
            self.check_kind(&AnyGroupRequest::CommitOffsets(request.clone()))?;
            self.prepare_commit(request, true)
        });
        let (commit, _committing) = prepared.transpose()?.unzip();
        match self.commit(&Command::Transaction(Box::new(change(commit)))).await? {
            Outcome::Producer(producer) => Ok(producer),
            other => unreachable!("a transactional id's change has the outcome {other:?}"),
        }
    }

    /// A group's committed offsets, and the partitions in which an ongoing transaction may still change them.
    ///
    /// # Errors
    /// As [`GroupCoordinator::request`].
    pub async fn fetch_stable_offsets(
        &self,
        request: FetchOffsets,
    ) -> Result<(Vec<CommittedOffset>, Vec<(TopicId, PartitionNumber)>)> {
        self.check_active()?;
        let committed = self.fetch_offsets(&request).await?;
        Ok((committed, self.offsets.with(|offsets| offsets.unstable(&request.group)).into_iter().collect()))
    }
}
