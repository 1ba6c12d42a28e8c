//! One shard of a backup: a log without Raft drivers that stores snapshots and records copied from a running
//! node. Each Raft group has one replica here, which has never voted. Copying deletes no file that a
//! checkpoint lists, so the previous contents stay readable.

mod compacted;
mod holds;
mod removed_jobs;
mod tiered;
mod transactions;

use crate::compacted_chunk::order_of;
use crate::metadata::{MetadataView, state_replica};
use crate::{CompactedChunk, Records, partition_snapshot};
pub use async_trait::async_trait;
use bytes::Bytes;
use compacted::CompactedCopy;
use flumen_io::local::{Either, Notify, select2};
use flumen_io::{IoBackend, Space};
use flumen_log::recovery::{self, Replay};
use flumen_log::{LogEvents, RaftGroupLog, RaftGroupState, RollLimits, ShardLog, ShardLogSpec};
use flumen_model::node::limits::{BACKFILL_CHUNK_BYTES, BACKFILL_SEGMENT_BYTES, WRITE_GROUP_BYTES_MAX};
use flumen_model::{
    Code, Error, NodeId, Offset, PartitionNumber, Pieces, RaftGroupId, Result, ShardId, TopicId,
};
use flumen_replication::{Conf, Entry, Index, ReplicaId, SnapshotPoint, Term};
pub use holds::BackupHolds;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
pub use tiered::without_tiering;
use transactions::{PartialTransactions, check_may_advance};

/// The empty range with which [`BackupSource::compacted_records`] only defers the leader's compaction orders.
pub const DEFER_COMPACTION: (Offset, Offset) = (Offset(i64::MAX as u64 - 1), Offset(i64::MAX as u64 - 1));
/// The empty range that ends the deferral.
pub const RESUME_COMPACTION: (Offset, Offset) = (Offset(i64::MAX as u64), Offset(i64::MAX as u64));

/// The node or cluster that a backup copies from. It is a trait object, so that each source does not compile
/// the backup again.
#[async_trait(?Send)]
pub trait BackupSource {
    /// The snapshot of a Raft group, as [`crate::catch_up::CatchUp::snapshot`] returns it.
    async fn snapshot(&mut self, raft_group: RaftGroupId) -> Result<Bytes>;
    /// A chunk of records, as [`crate::catch_up::RecordSource::records`] returns it.
    async fn records(&mut self, raft_group: RaftGroupId, range: (Offset, Offset)) -> Result<Records>;
    /// A chunk of a compacted partition, as [`crate::catch_up::RecordSource::compacted_records_for_backup`]
    /// returns it.
    async fn compacted_records(
        &mut self,
        raft_group: RaftGroupId,
        range: (Offset, Offset),
    ) -> Result<CompactedChunk>;
    /// Several snapshots from one request, during which markers are held back unless `hold_ms` is 0.
    /// Unavailable ones are empty.
    async fn snapshots(&mut self, _raft_groups: &[RaftGroupId], _hold_ms: u64) -> Result<Vec<Bytes>> {
        Err(Error::new(Code::Unsupported, "this source returns snapshots one by one"))
    }

    /// Replaces a run's hold on all replicas, as [`BackupHolds::hold_records`] does, without retries. Returns
    /// the disks that were too full for it.
    async fn hold_records(
        &mut self,
        _run: u64,
        _partitions: Vec<(RaftGroupId, Offset)>,
    ) -> Result<Vec<Space>> {
        Err(Error::new(Code::Unsupported, "this source cannot hold records"))
    }

    /// Whether to leave out the records that are only in the object store.
    fn is_local_only(&self) -> bool {
        false
    }

    /// Whether to delete the backup's copies of the topics that the source has deleted.
    fn prunes_deleted_topics(&self) -> bool {
        false
    }

    /// Announces how many more records will be copied, for progress reporting.
    fn expect_records(&mut self, records: u64);
}

/// The serialized state machines, which a backup stores without decoding them.
#[derive(Default)]
struct StoredSnapshots(RefCell<BTreeMap<RaftGroupId, Bytes>>);

fn already_started() -> Error {
    Error::new(
        Code::InvalidRequest,
        "a node has been started on this backup; back up into an empty directory",
    )
}

impl Replay for StoredSnapshots {
    fn restore(&mut self, raft_group: RaftGroupId, state: &RaftGroupState) -> Result<()> {
        self.0.get_mut().insert(raft_group, state.machine.clone());
        Ok(())
    }

    fn apply(&mut self, _: RaftGroupId, _: &Entry) -> Result<Option<Offset>> {
        Err(already_started())
    }

    fn log_start(&self, _: RaftGroupId, _: &Entry) -> Option<Offset> {
        None
    }
}

impl LogEvents for StoredSnapshots {
    fn durable(&self, _: &[(RaftGroupId, u64)]) {}

    fn machine_snapshot(&self, raft_group: RaftGroupId) -> Option<Bytes> {
        Some(self.0.borrow().get(&raft_group).cloned().unwrap_or_default())
    }

    fn large_machine(&self, raft_group: RaftGroupId) -> Option<Pieces> {
        let whole = self
            .machine_snapshot(raft_group)
            .filter(|whole| raft_group.is_state() && whole.len() > BACKFILL_CHUNK_BYTES)?;
        let pieces: Vec<_> = whole.chunks(BACKFILL_CHUNK_BYTES).map(|piece| whole.slice_ref(piece)).collect();
        Some(Pieces { bytes: whole.len(), pieces: Box::new(pieces.into_iter()) })
    }

    fn checkpointed(&self, _: RaftGroupId, _: SnapshotPoint) {}

    fn roll_limits(&self, _: RaftGroupId) -> RollLimits {
        RollLimits { segment_bytes: BACKFILL_SEGMENT_BYTES, segment_ms: u64::MAX }
    }
}

/// One shard of a backup directory.
pub struct BackupShard<B: IoBackend> {
    backend: B,
    id: ShardId,
    log: Rc<ShardLog<B>>,
    machines: Rc<StoredSnapshots>,
}

impl<B: IoBackend> BackupShard<B> {
    /// Opens the shard, to continue in its journal or in a staged one. Copying needs [`BackupShard::write`].
    ///
    /// # Errors
    /// The shard cannot be read, or a node has been started on it.
    pub async fn open(backend: &B, spec: ShardLogSpec, is_staged: bool) -> Result<BackupShard<B>> {
        let id = spec.shard;
        let mut machines = StoredSnapshots::default();
        let log = match is_staged {
            true => recovery::recover_staged(backend, spec, &mut machines).await?,
            false => recovery::recover(backend, spec, &mut machines).await?.log,
        };
        if log.raft_groups().iter().any(|raft_group| raft_group.state().hard_state.vote != ReplicaId::NONE) {
            return Err(already_started());
        }
        Ok(BackupShard { backend: backend.clone(), id, log, machines: Rc::new(machines) })
    }

    /// Runs the journal writer and the checkpointer alongside `work`, then closes the log.
    ///
    /// # Errors
    /// The error of `work` or of the journal.
    pub async fn write(&self, work: impl Future<Output = Result<()>>) -> Result<()> {
        let outcome = RefCell::new(Ok(()));
        let never = Notify::new();
        let result = async {
            let (Either::Left(result) | Either::Right(result)) =
                select2(work, self.log.clone().run_checkpointer(self.machines.clone())).await;
            *outcome.borrow_mut() = result;
            self.log.close();
            never.notified().await;
        };
        match select2(self.log.run_writer(self.machines.clone()), result).await {
            Either::Left(Err(error)) => Err(error),
            _ => outcome.replace(Ok(())),
        }
    }

    /// The shard's log.
    pub fn log(&self) -> &ShardLog<B> {
        &self.log
    }

    /// The stored snapshot of a replicated state machine; `None` in a new backup.
    pub fn state_machine(&self, raft_group: RaftGroupId) -> Option<Bytes> {
        self.machines.0.borrow().get(&raft_group).filter(|machine| !machine.is_empty()).cloned()
    }

    /// Durably stores the whole state of a replicated state machine.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn store_state_machine(
        &self,
        raft_group: RaftGroupId,
        snapshot: &RaftGroupState,
    ) -> Result<()> {
        for id in [RaftGroupId::METADATA, RaftGroupId::OFFSETS] {
            self.create_replica(
                id,
                (TopicId::INTERNAL, PartitionNumber(id.0 as u32)),
                state_replica(NodeId::FIRST, None),
            )
            .await;
        }
        self.finish(&self.log.raft_group(raft_group).expect("the replica was just created"), snapshot).await
    }

    /// Creates the partitions that the view places on this shard, and removes those that it does not contain.
    pub async fn apply_metadata(&self, view: &MetadataView) {
        let raft_groups = self.log.raft_groups().into_iter().map(|log| log.raft_group());
        raft_groups
            .filter(|raft_group| !raft_group.is_state() && view.partition(*raft_group).is_none())
            .for_each(|raft_group| self.log.remove_raft_group(raft_group));
        // Create them in id order: recovery treats a missing id below an existing one as lost.
        let mut here: Vec<_> = view.partitions_of(NodeId::FIRST, self.id).collect();
        here.sort_unstable_by_key(|(_, placed, _)| placed.raft_group);
        for (topic, placed, _) in here {
            self.create_replica(placed.raft_group, (topic.id, placed.number), placed.initial_replicas.lowest)
                .await;
        }
    }

    /// Deletes the files that the shard's state does not need. That state must be the committed one.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn delete_unneeded(&self) -> Result<()> {
        let logs = self.log.raft_groups();
        let topics: BTreeSet<_> = logs.iter().map(|log| log.state().topic).collect();
        self.log.empty_trash().await?;
        for topic in self.log.stored_topics().await?.into_iter().filter(|topic| !topics.contains(topic)) {
            self.log.delete_topic(topic).await?;
        }
        for log in logs.iter().filter(|log| log.corrupt_range().is_none()) {
            if let Some(segments) = log.segments() {
                segments.compaction().delete_unneeded(&self.backend, log.log_start()).await?;
            }
        }
        Ok(())
    }

    /// Durably copies a partition's records up to its snapshot. A compacted partition may end at a newer one.
    ///
    /// # Errors
    /// [`Code::OffsetOutOfRange`] if the source no longer has the snapshot's records. Otherwise an error of
    /// the source, an I/O error, or diverging histories.
    pub async fn copy(
        &self,
        raft_group: RaftGroupId,
        snapshot: RaftGroupState,
        source: &mut dyn BackupSource,
    ) -> Result<()> {
        let log = self.log.raft_group(raft_group).expect("the metadata was applied first");
        check_history(&log.state(), &snapshot)?;
        self.log.enable_term_ids_of(&snapshot.term_ids).await?;
        self.log.follow_snapshot(&log, &snapshot, log.high_watermark());
        if order_of(&snapshot)?.is_some() {
            return Box::pin(CompactedCopy::new(self, &log, source, snapshot)?.run()).await;
        }
        let mut uncheckpointed_bytes = 0;
        let mut transactions = PartialTransactions::of(&self.machines, raft_group, &snapshot)?;
        while log.high_watermark() < snapshot.next_offset {
            let from = log.high_watermark();
            match source.records(raft_group, (from, snapshot.next_offset)).await {
                Ok(Records { runs, end }) => {
                    self.log.copy(&log, &snapshot, (&runs, end), &*self.machines).await?;
                    transactions.iter_mut().for_each(|partial| partial.add(&runs));
                    uncheckpointed_bytes += runs.iter().map(|run| run.len() as u64).sum::<u64>();
                }
                // The partition may have got its first compaction order in the meantime.
                Err(error) if error.code == Code::Unsupported => {
                    let newer = RaftGroupState::decode(source.snapshot(raft_group).await?, raft_group)?;
                    order_of(&newer)?.ok_or(error)?;
                    check_may_advance(&snapshot, &newer)?;
                    return Box::pin(self.copy(raft_group, with_consumption_of(&snapshot, newer)?, source))
                        .await;
                }
                Err(error) => return Err(error),
            }
            if uncheckpointed_bytes >= BACKFILL_SEGMENT_BYTES {
                uncheckpointed_bytes = 0;
                self.checkpoint(&log).await?;
            }
        }
        self.finish(&log, &snapshot).await
    }

    /// Makes a partially copied partition durable, and returns its end offset.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn checkpoint_partial(&self, raft_group: RaftGroupId) -> Result<Offset> {
        let log = self.log.raft_group(raft_group).expect("the metadata was applied first");
        self.checkpoint(&log).await.map(|()| log.high_watermark())
    }

    async fn create_replica(
        &self,
        raft_group: RaftGroupId,
        (topic, number): (TopicId, PartitionNumber),
        replica: ReplicaId,
    ) {
        if self.log.raft_group(raft_group).is_none() {
            self.wait_for_capacity().await;
            let start = SnapshotPoint { index: Index(1), term: Term(1), conf: Conf::of_voters([replica]) };
            self.log.create_raft_group(raft_group, topic, number, replica, start);
        }
    }

    /// Stores the state machine last, because it refers to all records of its snapshot.
    async fn finish(&self, log: &Rc<RaftGroupLog<B>>, snapshot: &RaftGroupState) -> Result<()> {
        self.log.enable_term_ids_of(&snapshot.term_ids).await?;
        self.log.follow_snapshot(log, snapshot, snapshot.next_offset);
        self.machines.0.borrow_mut().insert(log.raft_group(), snapshot.machine.clone());
        self.checkpoint(log).await
    }

    async fn checkpoint(&self, log: &Rc<RaftGroupLog<B>>) -> Result<()> {
        self.wait_for_capacity().await;
        self.log.checkpoint(log, &*self.machines).await?;
        self.log.expedite();
        self.log.written().await;
        Ok(())
    }

    async fn wait_for_capacity(&self) {
        while !self.log.admits(WRITE_GROUP_BYTES_MAX) {
            self.log.wait_for_capacity().await;
        }
    }
}

/// A partition's snapshot with the log start offset and the share groups of an earlier one. A record that was
/// consumed in between is delivered again after a restore, because the backup may lack its results.
///
/// # Errors
/// A snapshot is invalid.
pub fn with_consumption_of(earlier: &RaftGroupState, later: RaftGroupState) -> Result<RaftGroupState> {
    let shares = partition_snapshot::split(&earlier.machine)?.shares;
    let parts = partition_snapshot::split(&later.machine)?;
    let machine = match shares == parts.shares {
        true => later.machine,
        false => partition_snapshot::PartitionSnapshot { shares, ..parts }.encode(),
    };
    let is_trimmed = |epoch: &&(Term, Offset)| {
        later.epochs.first().is_none_or(|first| epoch.0 < first.0 && epoch.1 < first.1)
    };
    let epochs = earlier.epochs.iter().filter(is_trimmed).chain(&later.epochs).copied().collect();
    Ok(RaftGroupState { log_start: earlier.log_start.min(later.log_start), epochs, machine, ..later })
}

/// Rejects a source that has lost records since they were copied: the backup may hold the only copy.
fn check_history(own: &RaftGroupState, snapshot: &RaftGroupState) -> Result<()> {
    let is_rewritten =
        snapshot.epochs.iter().any(|(term, first)| *term > own.start.term && *first < own.next_offset);
    // Offsets jump ahead after a data loss, so only the term reveals it.
    let has_had_loss = own.next_offset > own.log_start
        && snapshot.start.term.0.saturating_sub(own.start.term.0) >= Term::LOSS_STEP;
    let why = match own.corrupt_range {
        Some(_) => "the backup's copy of the partition is corrupt",
        None if is_rewritten || has_had_loss || snapshot.next_offset < own.next_offset => {
            "the source has lost records that the backup contains"
        }
        None => return Ok(()),
    };
    Err(Error::new(
        Code::Corrupt,
        format!("{why}; keep this backup and create a new one in an empty directory"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(term: u32, offsets: std::ops::Range<u64>) -> RaftGroupState {
        let start =
            SnapshotPoint { index: Index(1), term: Term(term), conf: Conf::of_voters([ReplicaId(1)]) };
        let log_start = Offset(offsets.start);
        let next_offset = Offset(offsets.end);
        let empty = RaftGroupState::initial(TopicId::INTERNAL, PartitionNumber(0), ReplicaId(1), start);
        RaftGroupState { log_start, next_offset, epochs: vec![(Term(term), log_start)], ..empty }
    }

    #[test]
    fn a_backup_with_records_is_not_refreshed_from_a_partition_that_has_restarted_after_a_loss() {
        let restarted = state(2 + Term::LOSS_STEP, 1000..1010);
        assert!(check_history(&state(2, 0..10), &restarted).is_err());
        assert_eq!(check_history(&state(2, 0..10), &state(9, 1000..1010)), Ok(()), "retention");
        assert_eq!(check_history(&state(1, 0..0), &restarted), Ok(()), "a new backup");
    }
}
