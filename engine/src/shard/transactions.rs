//! A shard's part in transactions: it writes markers, and applies a reader's isolation level.

use super::{Shard, shutting_down};
use crate::open_transactions::OpenTransaction;
use crate::partition::{Partition, ReadFrom};
use crate::stored_offsets::end_of_exhausted_batch;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::batch::Batches;
use flumen_model::node::transactions::{
    AbortedSet, AbortedTransaction, Decision, Isolation, ProducerEpoch, TransactionNumber, gap_placeholder,
    placeholder,
};
use flumen_model::{Offset, RaftGroupId, Result};
use std::ops::Range;
use std::rc::Rc;

/// The journal's capacity is checked again after this many markers.
const MARKERS_PER_FLUSH: usize = 256;

/// The result of a read under an isolation level.
#[derive(Debug, Default)]
pub struct StableRead {
    /// Runs of whole batches.
    pub runs: Vec<Bytes>,
    /// The transactions whose records the client must drop, ordered by first offset.
    pub aborted: Vec<AbortedTransaction>,
}

impl StableRead {
    fn new(runs: Vec<Bytes>, aborted: Vec<AbortedTransaction>, isolation: Isolation) -> StableRead {
        match isolation {
            Isolation::Filtered if !aborted.is_empty() => {
                StableRead { runs: without_aborted(&runs, &AbortedSet::new(&aborted)), aborted: Vec::new() }
            }
            _ => StableRead { runs, aborted },
        }
    }
}

impl<B: IoBackend> Shard<B> {
    /// Ends a transaction in partitions that this shard leads, and waits until that is committed. Repeating
    /// it has no effect. The results are in the order of the partitions.
    pub async fn write_markers(
        &self,
        producer: ProducerEpoch,
        number: TransactionNumber,
        decision: Decision,
        partitions: &[RaftGroupId],
    ) -> Vec<Result<()>> {
        let now = self.time.timestamp();

        // All markers are proposed before the first wait, so that they share journal writes.
        let mut commits = Vec::with_capacity(partitions.len());
        for some in partitions.chunks(MARKERS_PER_FLUSH) {
            self.jobs.shares.wait_to_acknowledge().await;
            commits.extend(some.iter().map(|raft_group| {
                let partition = self.partition(*raft_group)?;
                partition
                    .propose_marker(producer, number, decision, now)
                    .inspect(|_| self.mark_dirty(&*partition))
            }));
            self.flush();
        }

        let mut results = Vec::with_capacity(commits.len());
        for commit in commits {
            results.push(async { commit?.receive().await.ok_or_else(shutting_down)? }.await);
        }

        // A marker moves the last stable offset, which may let a queue's log start advance.
        for partition in partitions.iter().filter_map(|raft_group| self.partition(*raft_group).ok()) {
            if partition.may_start_without_job() {
                self.jobs.shares.schedule(partition.raft_group());
            }
        }
        results
    }

    /// The open transactions of the partitions that this shard leads, ordered by partition and number.
    pub fn open_transactions(&self) -> Vec<(RaftGroupId, OpenTransaction)> {
        let mut all = Vec::new();
        for partition in self.partitions.borrow().values().filter(|partition| partition.is_serving()) {
            all.extend(partition.open_transactions().into_iter().map(|open| (partition.raft_group(), open)));
        }
        all.sort_unstable_by_key(|(raft_group, open)| (*raft_group, open.number));
        all
    }

    /// Runs `read`, which reads from `from` up to the high watermark, and applies an isolation level to its
    /// result.
    ///
    /// # Errors
    /// As [`Shard::read`].
    pub async fn read_stable(
        self: &Rc<Self>,
        partition: &Rc<Partition<B>>,
        from: Offset,
        isolation: Isolation,
        read: impl AsyncFn() -> Result<Vec<Bytes>>,
        replica: ReadFrom,
    ) -> Result<StableRead> {
        let is_isolated =
            || partition.has_transactions() && partition.isolation(isolation) != Isolation::Uncommitted;
        loop {
            if is_isolated()
                && let Some(gap) = partition.deleted_gap(from, isolation)
            {
                return Box::pin(self.read_gap(partition, gap, replica)).await;
            }
            if is_isolated() && partition.effective_start(from) >= partition.last_stable_offset() {
                return partition.check_readable(from, replica).map(|()| StableRead::default());
            }
            let replacements = partition.segment_replacements();
            let runs = read().await?;
            if runs.is_empty() || !is_isolated() {
                return Ok(StableRead { runs, aborted: Vec::new() });
            }
            // Boxed because the future is large, and most partitions have no transactions.
            if let Some(stable) =
                Box::pin(self.isolate(partition, from, isolation, runs, replacements, replica)).await?
            {
                return Ok(stable);
            }
        }
    }

    /// Moves a reader over offsets without records. It would otherwise never reach its end offset.
    async fn read_gap(
        self: &Rc<Self>,
        partition: &Rc<Partition<B>>,
        gap: Range<Offset>,
        replica: ReadFrom,
    ) -> Result<StableRead> {
        partition.check_readable(gap.start, replica)?;
        if gap.is_empty() {
            return Ok(StableRead::default());
        }
        // Clients commit this epoch. A lower one than the next batch's could look like a truncation, and
        // after a higher one their later offsets would look stale.
        let epoch = match replica == ReadFrom::Leader || partition.is_serving() {
            true => self.epoch_at(partition, gap.end).await?,
            // A follower does not know the epoch of a batch that it has yet to apply.
            false => {
                let runs = self.read(partition, gap.end, 1, replica).await?;
                let next = runs
                    .first()
                    .and_then(|run| Batches::new(run).next())
                    .map(|batch| batch.leader_epoch() as u32);
                next.or(partition.log.state().epochs.last().map(|(term, _)| term.0))
            }
        };
        let epoch = epoch.unwrap_or(partition.leader_epoch().0);
        Ok(StableRead {
            runs: vec![gap_placeholder(Offset(gap.end.0 - 1), epoch).freeze()],
            aborted: Vec::new(),
        })
    }

    /// `None` if an abort marker may have been removed since the batches were read.
    async fn isolate(
        self: &Rc<Self>,
        partition: &Rc<Partition<B>>,
        from: Offset,
        isolation: Isolation,
        mut runs: Vec<Bytes>,
        replacements: u64,
        replica: ReadFrom,
    ) -> Result<Option<StableRead>> {
        let (start, end) = (partition.effective_start(from), partition.last_stable_offset());
        truncate_at(&mut runs, end);
        let Some(first) = runs.first().and_then(|run| Batches::new(run).next()) else {
            return self.read_gap(partition, start..end, replica).await.map(Some);
        };
        if let Some(end) = end_of_exhausted_batch(self.backend(), &runs, from).await {
            return self.read_gap(partition, from..end, replica).await.map(Some);
        }
        if partition.remote().serves(from) {
            let last = runs.last().and_then(|run| Batches::new(run).last()).unwrap_or(first);
            let found =
                self.jobs.tiering.reader.aborted_in(partition, first.last_offset()..last.next_offset()).await;
            partition.check_readable(from, replica)?;
            // The batches may have come from a segment that was deleted since, and span two objects.
            let (aborted, end) = found?;
            truncate_at(&mut runs, end);
            return Ok(Some(StableRead::new(runs, aborted, partition.isolation(isolation))));
        }
        let segments = partition.log.segments().expect("records are stored in segments");
        let aborted = segments.reader().aborted_in(&self.backend, self.log.budget(), &runs).await;
        let is_compacted = segments.compaction().replacements() != replacements
            && first.base_offset() < segments.compaction().tombstone_horizon();
        if is_compacted || first.next_offset() <= segments.start_offset() || partition.remote().serves(from) {
            return Ok(None);
        }
        // A replica that has started to install a snapshot may lack markers.
        partition.end_for(replica)?;
        let aborted = self.check_read(partition, aborted).await?;
        Ok(Some(StableRead::new(runs, aborted, partition.isolation(isolation))))
    }
}

/// Drops the batches that have offsets at or after `end`.
fn truncate_at(runs: &mut Vec<Bytes>, end: Offset) {
    while let Some(run) = runs.last_mut() {
        let stable = Batches::new(run).take_while(|batch| batch.next_offset() <= end);
        match stable.map(|batch| batch.total_bytes()).sum() {
            0 => drop(runs.pop()),
            bytes => return run.truncate(bytes),
        }
    }
}

/// Replaces each aborted batch by a placeholder. The other batches are not copied.
fn without_aborted(runs: &[Bytes], aborted: &AbortedSet) -> Vec<Bytes> {
    let mut filtered = Vec::with_capacity(runs.len());
    for run in runs {
        let (mut start, mut end) = (0, 0);
        for batch in Batches::new(run) {
            if aborted.contains(&batch) {
                filtered.extend([run.slice(start..end), placeholder(&batch).freeze()]);
                start = end + batch.total_bytes();
            }
            end += batch.total_bytes();
        }
        filtered.push(run.slice(start..));
    }
    filtered.retain(|run| !run.is_empty());
    filtered
}
