//! The source side of backfills and backups: chunks of this replica's stored records.

use crate::CompactedChunk;
use crate::backup::RESUME_COMPACTION;
use crate::raft_replica::Records;
use crate::shard::ShardHandle;
use flumen_io::IoBackend;
use flumen_log::RaftGroupLog;
use flumen_log::segment::ReadBudget;
use flumen_model::batch::Batches;
use flumen_model::node::limits::BACKFILL_CHUNK_BYTES;
use flumen_model::{Code, Error, Offset, RaftGroupId, Result};
use std::rc::Rc;

/// Reads stored records for other replicas and for backups.
pub struct RecordSource<B: IoBackend> {
    shard: Rc<ShardHandle<B>>,
}

impl<B: IoBackend> RecordSource<B> {
    pub(crate) fn new(shard: &Rc<ShardHandle<B>>) -> Self {
        RecordSource { shard: shard.clone() }
    }

    /// Reads stored records for another replica, on a leader or a follower: whole batches from the one that
    /// contains `from`, none of which extends beyond `to`. Returns at least one batch, and up to a chunk.
    ///
    /// # Errors
    /// [`Code::NotReady`] if this replica is missing them too, and [`Code::Unsupported`] if the partition has
    /// a compaction order; otherwise as [`crate::Shard::read`].
    pub async fn records(&self, raft_group: RaftGroupId, range: (Offset, Offset)) -> Result<Records> {
        let records = self.records_within(self.shard.log.budget(), raft_group, range).await;
        // Checked after the read, during which the first order may have been carried out.
        let partition = self.shard.partition(raft_group)?;
        if range.0 >= partition.log_start() && partition.remote().serves(range.0) {
            // Local files may have gaps here: below the local start offset, or after a repair.
            let run =
                Box::pin(self.shard.tiering().reader.read(&partition, range.0, BACKFILL_CHUNK_BYTES)).await?;
            let batches = Batches::new(&run).take_while(|batch| batch.next_offset() <= range.1);
            let (bytes, end) = batches
                .fold((0, range.1), |(bytes, _), batch| (bytes + batch.total_bytes(), batch.next_offset()));
            return Ok(Records { runs: Vec::from_iter((bytes > 0).then(|| run.slice(..bytes))), end });
        }
        if partition.compaction_order().is_some() {
            let message =
                "the partition is compacted, which this request does not support; upgrade `flumen backup`";
            return Err(partition.error(Code::Unsupported, message));
        }
        records
    }

    pub(super) async fn records_within(
        &self,
        budget: &ReadBudget,
        raft_group: RaftGroupId,
        (from, to): (Offset, Offset),
    ) -> Result<Records> {
        let partition = self.shard.partition(raft_group)?;
        let end = readable_end(&partition.log, from, to).map_err(|error| partition.named(error))?;
        let segments = partition.log.segments().expect("a partition has segments");
        let read = segments.reader().read(&self.shard.backend, budget, from, end, BACKFILL_CHUNK_BYTES).await;
        let runs = self.shard.check_read(&partition, read).await?;
        let last = runs.last().and_then(|run| Batches::new(run).last().map(|batch| batch.next_offset()));
        Ok(Records { runs, end: last.unwrap_or(end) })
    }

    /// As [`Self::records`], with what compaction may have removed from them. An empty range returns no
    /// records.
    ///
    /// # Errors
    /// [`Code::NotReady`] if this replica is missing them too, and [`Code::OffsetOutOfRange`] below the log
    /// start offset; otherwise as [`crate::Shard::read`].
    pub async fn compacted_records(
        &self,
        raft_group: RaftGroupId,
        (from, to): (Offset, Offset),
    ) -> Result<CompactedChunk> {
        let partition = self.shard.partition(raft_group)?;
        let segments = partition.log.segments().expect("a partition has segments");
        let records = loop {
            let replacements = segments.compaction().replacements();
            let records = match from < to {
                true => self.records_within(self.shard.log.budget(), raft_group, (from, to)).await?,
                false => Records { runs: Vec::new(), end: from },
            };
            // After a swap, the offsets below would describe other segments than those that were read.
            if segments.compaction().replacements() == replacements {
                break records;
            }
        };
        // A pass maps keys only from the log start offset, so the cleaned offsets say nothing about earlier
        // records. A pass that removes finished jobs maps no keys.
        let removes_only_jobs = partition.compaction_order().is_some() && !partition.has_compacted_keys();
        if from < to && from < partition.log_start() && !removes_only_jobs {
            let message = format!("offset {from} has been deleted; continue at the log start offset");
            return Err(partition.error(Code::OffsetOutOfRange, &message));
        }
        Ok(CompactedChunk {
            cleaned: segments.compaction().cleaned_within(from, records.end).unwrap_or(from),
            horizon: segments.compaction().tombstone_horizon(),
            up_to: partition.compaction_order().unwrap_or_default().up_to,
            stored_bytes: segments.stored_bytes(),
            records,
        })
    }

    /// As [`Self::compacted_records`]. It also defers compaction orders for a while, or until a request for
    /// [`RESUME_COMPACTION`]. Each order moves the backup's end, so a slow backup would otherwise never
    /// finish.
    ///
    /// # Errors
    /// As [`Self::compacted_records`].
    pub async fn compacted_records_for_backup(
        &self,
        raft_group: RaftGroupId,
        (from, to): (Offset, Offset),
    ) -> Result<CompactedChunk> {
        self.shard.partition(raft_group)?;
        self.shard.set_backup_reading(raft_group, (from, to) != RESUME_COMPACTION);
        self.compacted_records(raft_group, (from, to)).await
    }
}

/// The end of the records that are stored here from `from` on, up to the first gap that other replicas may
/// not have.
fn readable_end<B: IoBackend>(log: &RaftGroupLog<B>, from: Offset, to: Offset) -> Result<Offset> {
    if log.has_diverged.get() {
        return Err(Error::new(Code::NotReady, "this replica has another history; fetch from another one"));
    }
    let state = log.state();
    let missing = state.holes.iter().find(|(_, end)| *end > from).map(|(first, _)| *first);
    let corruption = state.corrupt_range.map(|corruption| corruption.from);
    let end = [Some(to), Some(state.next_offset), missing, corruption].into_iter().flatten().min();
    // Serve deleted records that share a file with live ones: another replica may need them to repair that
    // file.
    let start = log.segments().map_or(state.log_start, |segments| segments.start_offset());
    let end = end.filter(|end| from >= start.min(state.log_start) && *end > from);
    end.ok_or_else(|| {
        Error::new(
            Code::NotReady,
            format!("this replica does not have offset {from}; fetch it from another one"),
        )
    })
}
