//! The read of one partition for a fetch: from memory, the read-ahead cache, the disk or the object store.

use crate::delayed::{FetchState, ShardFetches};
use bytes::Bytes;
use flumen_engine::stored_offsets::end_of_exhausted_batch;
use flumen_engine::{Partition, Shard, StableRead, TailRead};
use flumen_io::IoBackend;
use flumen_model::batch::Batches;
use flumen_model::node::transactions::{Isolation, upgrade_gap_markers};
use flumen_model::{Code, Offset, RaftGroupId, Result};
use flumen_rpc::{FetchPart, FetchSource, FetchedPart};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Waker};

/// Looks up a partition and checks the client's leader epoch, if it sent one (KIP-320).
///
/// # Errors
/// The shard has no such partition, or its epoch is another one.
pub fn partition_in_epoch<B: IoBackend>(
    shard: &Rc<Shard<B>>,
    raft_group: RaftGroupId,
    leader_epoch: Option<u32>,
) -> Result<Rc<Partition<B>>> {
    shard.detect_pause();
    let partition = shard.partition(raft_group)?;
    let current = partition.leader_epoch().0;
    match leader_epoch {
        Some(known) if known < current => Err(partition.name().error(
            Code::FencedEpoch,
            &format!(
                "leader epoch {known} is stale, the current one is {current}; refresh metadata and retry"
            ),
        )),
        Some(known) if known > current => Err(partition.name().error(
            Code::UnknownEpoch,
            &format!("this replica has not reached leader epoch {known} yet; retry in a moment"),
        )),
        _ => Ok(partition),
    }
}

impl<B: IoBackend> ShardFetches<B> {
    /// See [`RequestHandler::fetch_cached`](flumen_rpc::RequestHandler::fetch_cached). It leaves errors,
    /// followers, transactions and compacted batches to a delayed fetch.
    pub fn read_cached(&self, part: FetchPart) -> Option<FetchedPart> {
        let partition = partition_in_epoch(&self.shard, part.raft_group, part.leader_epoch).ok()?;
        if part.offset >= partition.high_watermark()
            || part.source != FetchSource::Leader
            || partition.has_transactions()
        {
            return None;
        }
        // A consumer must see every record whose producer has its ack.
        let acked = pin!(self.shard.wait_for_acked(|raft_group| raft_group == part.raft_group));
        if acked.poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            return None;
        }

        let high_watermark = partition.readable_end().ok()?;
        let mut records = Vec::new();
        partition.read_tail(part.offset, part.bytes_max, &mut records, part.source.replica()).ok()?;
        let is_whole = !Batches::new(records.first()?).next()?.has_gaps();
        is_whole.then(|| FetchedPart {
            high_watermark,
            log_start: partition.log_start(),
            records,
            is_truncated: false,
            last_stable: high_watermark,
            aborted: Vec::new(),
        })
    }

    /// Reads one partition. Only the first one with records may exceed the limits, so that a fetch always
    /// makes progress (KIP-74).
    pub(crate) async fn read_part(&self, state: &FetchState, part: &FetchPart) -> Result<FetchedPart> {
        let partition = partition_in_epoch(&self.shard, part.raft_group, part.leader_epoch)?;
        // Both come before the read, so that no change during it goes unnoticed.
        state.notifications.set(state.notifications.get() + partition.notifications());
        self.watches.watch(state.request.fetch_id, &partition);
        if state.request.is_multi_shard && partition.is_acked_ahead() {
            // The client's next request must not reuse this result.
            self.watches.report(state.request.fetch_id, part.raft_group);
        }

        // Data is read ahead for the `usual` limit, because the space that is left differs in each fetch.
        let usual = part.bytes_max.min(state.request.bytes_max);
        let bytes_max = usual.min(state.request.bytes_max.saturating_sub(state.bytes));
        let is_first = state.bytes == 0;
        // The size up to which the records are certain to fit the response.
        let capacity = match (is_first, state.request.is_multi_shard) {
            (true, false) => usize::MAX,
            (true, true) => state.request.bytes_max,
            (false, _) => bytes_max,
        };
        let read = async || {
            let mut part = FetchPart { bytes_max, ..*part };
            loop {
                let records = self.read(&partition, &part, usual, is_first, capacity).await?;
                // A client would fetch a batch again forever if compaction has left no record of it to
                // deliver.
                match end_of_exhausted_batch(self.shard.backend(), &records, part.offset).await {
                    Some(end) if end < partition.high_watermark() => part.offset = end,
                    _ => break Ok(records),
                }
            }
        };

        let isolation = state.request.isolation;
        let replica = part.source.replica();
        let snapshots = partition.snapshots_installed();
        if part.source == FetchSource::AnyReplica {
            partition.admit_reader(part.offset, self.shard.backend().now())?;
        }
        // The leader withholds the records only if the follower can have that offset.
        let is_redirected = match part.source {
            FetchSource::Redirect(node) => {
                partition.may_redirect_to(node) && part.offset <= partition.high_watermark()
            }
            _ => false,
        };
        let is_downloading = !is_redirected
            && partition.remote().serves(part.offset)
            && self.is_downloading(state, &partition, part)?;

        // A partition that returns no records must still report an invalid offset or a lost leadership.
        let mut found = match is_redirected || is_downloading || (bytes_max == 0 && !is_first) {
            true => partition.check_readable(part.offset, replica).map(|()| StableRead::default())?,
            false => self.shard.read_stable(&partition, part.offset, isolation, read, replica).await?,
        };
        // A read returns at least one batch, which may be too large. One that overlaps the installation of a
        // snapshot may have missed records and abort markers.
        if (!is_first && bytes_of(&found.runs) > bytes_max) || partition.snapshots_installed() != snapshots {
            found = StableRead::default();
        }
        if partition.has_transactions() {
            found.runs.iter_mut().for_each(upgrade_gap_markers);
        }

        // The offset at which this partition has left off, if records beyond it should end the wait.
        let StableRead { runs: records, aborted } = found;
        let next = match records.is_empty() {
            // A later partition may be empty only because the response is full.
            true => (!is_first && !is_downloading).then_some(part.offset),
            // Only needed if the fetch would otherwise wait for more.
            false if state.bytes + bytes_of(&records) < state.request.bytes_min => end_of(&records),
            false => None,
        };
        // A new leader does not know the previous high watermark yet, and a client must never see it
        // decrease.
        let high_watermark = partition.end_for(replica)?;
        let is_truncated =
            is_redirected || next.is_some_and(|next| next < partition.visible_end(isolation, high_watermark));
        let last_stable = partition.visible_end(Isolation::Committed, high_watermark);
        debug_assert!(records.is_empty() || !is_redirected, "a response has records or a redirect");
        Ok(FetchedPart {
            high_watermark,
            log_start: partition.log_start(),
            records,
            is_truncated,
            last_stable,
            aborted,
        })
    }

    /// Whether the records are still being downloaded. A native request for one partition waits instead,
    /// because its client would take an empty result for a gap.
    fn is_downloading(
        &self,
        state: &FetchState,
        partition: &Rc<Partition<B>>,
        part: &FetchPart,
    ) -> Result<bool> {
        partition.check_readable(part.offset, part.source.replica())?;
        let waits = state.request.isolation == Isolation::Filtered && state.request.parts.len() == 1;
        Ok(!waits && !self.shard.jobs().tiering.reader.is_ready(partition, part.offset)?)
    }

    /// Reads from the in-memory tail, the read-ahead cache or the disk, then reads ahead in chunks of the
    /// `usual` size. A batch that exceeds `capacity` is cached, since the client may have to fetch it again.
    async fn read(
        &self,
        partition: &Rc<Partition<B>>,
        part: &FetchPart,
        usual: usize,
        is_first: bool,
        capacity: usize,
    ) -> Result<Vec<Bytes>> {
        let mut records = Vec::new();
        if partition.read_tail(part.offset, part.bytes_max, &mut records, part.source.replica())?
            != TailRead::OnDisk
        {
            return Ok(records);
        }
        // Boxed, or its state would be moved with every fetch.
        Box::pin(self.read_from_disk(partition, *part, usual, is_first, capacity)).await
    }

    async fn read_from_disk(
        &self,
        partition: &Rc<Partition<B>>,
        part: FetchPart,
        usual: usize,
        is_first: bool,
        capacity: usize,
    ) -> Result<Vec<Bytes>> {
        if part.bytes_max < usual && !is_first {
            // The remaining budget is too small to justify a disk read. This partition comes first in the
            // next fetch.
            self.read_ahead.start(partition, FetchPart { bytes_max: usual, ..part });
            return Ok(Vec::new());
        }
        let records = self.read_ahead.read(partition, part, capacity).await?;
        if let Some(offset) = end_of(&records) {
            self.read_ahead.start(partition, FetchPart { offset, bytes_max: usual, ..part });
        }
        Ok(records)
    }
}

pub(crate) fn bytes_of(runs: &[Bytes]) -> usize {
    runs.iter().map(Bytes::len).sum()
}

/// The offset after the last batch.
fn end_of(runs: &[Bytes]) -> Option<Offset> {
    Batches::new(runs.last()?).last().map(|batch| batch.next_offset())
}
