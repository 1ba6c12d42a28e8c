//! A consumer that polls instead of subscribing: it fetches at random offsets, long-polls, looks offsets up
//! by timestamp, and commits arbitrary offsets.

use super::{PartitionRef, random_partition};
use crate::oracle::Invariant;
use crate::payload::{FetchedBatches, open};
use crate::rng::{self, Rng};
use crate::sim::Shared;
use crate::transport::{NativeClient, Response};
use flumen_io::IoBackend;
use flumen_io::mem::MemBackend;
use flumen_model::{Code, Offset, ShardId, UnixMillis};
use flumen_wire::*;
use std::time::Duration;

/// The subscription for arbitrary commits.
const MANUAL_COMMITS: &str = "by-hand";

/// The fetcher's task during one node incarnation.
pub(crate) struct Fetcher {
    backend: MemBackend,
    shared: Shared,
    rpc: NativeClient,
    rng: Rng,
}

impl Fetcher {
    pub(crate) fn new(backend: &MemBackend, shared: &Shared, incarnation: u64) -> Fetcher {
        let rng = rng::stream(shared.lock().plan.seed, (incarnation << 8) + 0xfe);
        Fetcher {
            backend: backend.clone(),
            shared: shared.clone(),
            rpc: NativeClient::new(backend, "fetcher"),
            rng,
        }
    }

    pub(crate) async fn run(&mut self) {
        while self.shared.step() {
            if let Some(place) = random_partition(&self.shared, &mut self.rng) {
                match self.rng.below(7) {
                    0 => self.seek_by_time(&place).await,
                    1 => self.commit_manually(&place).await,
                    _ => self.fetch_somewhere(&place).await,
                }
            }
            let wait = self.rng.skewed(1, 60);
            self.backend.sleep(Duration::from_millis(wait)).await;
        }
    }

    async fn fetch_somewhere(&mut self, place: &PartitionRef) {
        let end = self.shared.lock().oracle.topics.part(place.key).end;
        let offset = self.rng.below(end + 3);
        let bytes_max = self.rng.skewed(1, 1 << 20) as u32;
        let wait_ms = if self.rng.one_in(4) { self.rng.below(2_000) as u32 } else { 0 };
        drop(self.fetch(place, offset, bytes_max, wait_ms).await);
    }

    async fn fetch(
        &mut self,
        place: &PartitionRef,
        offset: u64,
        bytes_max: u32,
        wait_ms: u32,
    ) -> Option<FetchedBatches> {
        let bytes_min = u32::from(wait_ms > 0);
        let request =
            FetchRequest { group: place.raft_group, offset: Offset(offset), bytes_max, wait_ms, bytes_min };
        match self.rpc.request(place.shard, &request).await {
            Response::Ok(reply) => {
                let reading = open(&reply.batches);
                let now = self.backend.now().0;
                let mut sim = self.shared.lock();
                sim.stats.count("fetches", 1);
                sim.stats.count("records fetched", reading.records.len() as u64);
                sim.oracle.fetched(place.key, offset, reply.high_watermark.0, &reading, now);
                sim.event_log.log(now, || {
                    format!("fetched {} at {offset}: {} records", place.key, reading.records.len())
                });
                Some(reading)
            }
            Response::Refused(error) => {
                self.shared.count(&format!("fetches refused: {:?}", error.code), 1);
                None
            }
            Response::Lost => None,
        }
    }

    /// Commits a random offset, below or above the current one, to a subscription that no client consumes
    /// from.
    async fn commit_manually(&mut self, place: &PartitionRef) {
        let to = {
            let mut sim = self.shared.lock();
            let to = self.rng.below(sim.oracle.topics.part(place.key).end + 1);
            // A manual commit may name any offset, so count it as delivered.
            sim.oracle.subscriptions.delivered(MANUAL_COMMITS, place.key, to);
            sim.oracle.subscriptions.requested(MANUAL_COMMITS, place.key, to);
            to
        };
        let position = OffsetCommit {
            group: place.raft_group,
            offset: Offset(to),
            leader_epoch: 0,
            metadata: String::new(),
        };
        let request = CommitOffsetsRequest { subscription: MANUAL_COMMITS.into(), positions: vec![position] };
        if self.rpc.request(ShardId(0), &request).await.ok().is_some() {
            self.shared.count("offsets committed manually", 1);
            self.shared.lock().oracle.subscriptions.acked(MANUAL_COMMITS, place.key, to);
        }
    }

    /// Checks a lookup by timestamp: the batch at the returned offset has a record at or after that time, and
    /// the record before the offset is older.
    async fn seek_by_time(&mut self, place: &PartitionRef) {
        let time = self.backend.wall_ms() - self.rng.skewed(1, 60_000) as i64;
        let before = self.shared.lock().oracle.topics.part(place.key).end;
        let request = ListOffsetsRequest { group: place.raft_group, of: OffsetOf::Time(UnixMillis(time)) };
        let Response::Ok(reply) = self.rpc.request(place.shard, &request).await else { return };
        self.shared.count("lookups by time", 1);
        // A lookup without a result has searched at least everything that was committed when it was sent.
        let offset = reply.offset.map_or(before, |offset| offset.0);
        if reply.offset.is_some()
            && let Some(batch) = self.fetch(place, offset, 1, 0).await
            && batch.records.last().is_some_and(|last| last.offset >= offset)
            && batch.records.iter().all(|seen| seen.timestamp < time)
        {
            let seen = batch.records.last();
            let what = format!(
                "{} returns offset {offset} for timestamp {time}, but that batch is older: {seen:?}",
                place.key
            );
            self.shared.report(Invariant::SeekByTime, what);
        }
        if offset > 0
            && let Some(batch) = self.fetch(place, offset - 1, 1, 0).await
            && let Some(seen) = batch.records.iter().find(|seen| seen.offset == offset - 1)
            && seen.timestamp >= time
        {
            let what = format!(
                "{} returns offset {offset} for timestamp {time}, but the earlier {seen:?} matches too",
                place.key
            );
            self.shared.report(Invariant::SeekByTime, what);
        }
    }
}

/// Whether an error reports that acked data is corrupt.
pub(super) fn reports_corruption(code: Code) -> bool {
    code == Code::Corrupt
}
