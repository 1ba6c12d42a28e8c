//! The scrubber, which slowly and repeatedly reads everything that a shard stores. Nothing else reads a
//! follower's records or old ones, so bit rot would otherwise be found only when that copy is the last.
//! Corruption is repaired as if a consumer had found it.

use super::RecordSource;
use crate::raft_replica::is_sole_replica;
use crate::shard::ShardHandle;
use flumen_io::IoBackend;
use flumen_log::segment::ReadBudget;
use flumen_model::node::limits::{BACKFILL_CHUNK_BYTES, SCRUB_BYTES_PER_SECOND};
use flumen_model::{Offset, RaftGroupId};
use std::rc::Rc;
use std::time::Duration;

/// The first pass starts after the scrub interval divided by this, so that a node that restarts often is
/// scrubbed too.
const FIRST_PASS_DIVISOR: u32 = 1_000;
/// The minimum pause after a chunk.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The retry interval and limit for a replica that is being repaired or backfilled. After that it waits for
/// the next pass.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const TRIES_MAX: u32 = 10;

/// Searches the stored records for corruption.
pub struct Scrubber<B: IoBackend> {
    shard: Rc<ShardHandle<B>>,
    source: RecordSource<B>,
}

impl<B: IoBackend> Scrubber<B> {
    pub(crate) fn new(shard: &Rc<ShardHandle<B>>) -> Self {
        Scrubber { shard: shard.clone(), source: RecordSource::new(shard) }
    }

    /// Runs the scrubber until the shard shuts down. For cluster members only.
    pub fn start(self: &Rc<Self>) {
        self.shard.spawn(self.clone().run());
    }

    async fn run(self: Rc<Self>) {
        let mut divisor = FIRST_PASS_DIVISOR;
        let mut since = self.shard.backend.now();
        while !self.shard.is_closing() {
            self.shard.backend.sleep(RETRY_INTERVAL).await;
            let every = Duration::from_millis(self.shard.live().limits.scrub_interval_ms);
            if every.is_zero() || self.shard.backend.now().since(since) < every / divisor {
                continue;
            }
            divisor = 1;
            since = self.shard.backend.now();
            // Skip sole replicas: corruption would make them read-only, and could not be repaired.
            let replicated = self.shard.partitions().into_iter().filter(|one| !is_sole_replica(&one.log));
            let mut ends: Vec<_> = replicated.map(|one| (one.raft_group(), one.high_watermark())).collect();
            // Start at a random partition, so that interrupted passes do not always skip the same ones.
            let first = self.shard.backend.entropy() as usize % ends.len().max(1);
            ends.rotate_left(first);
            let mut bytes = 0;
            for (raft_group, end) in ends {
                bytes += self.scrub(raft_group, end).await;
            }
            tracing::info!(shard = self.shard.id.0, bytes, "scrub pass finished");
        }
    }

    /// Reads a partition up to an offset, and returns the number of bytes read.
    async fn scrub(&self, raft_group: RaftGroupId, end: Offset) -> u64 {
        let mut next = Offset(0);
        let mut tries = 0;
        let mut bytes = 0;
        let budget = ReadBudget::idle(BACKFILL_CHUNK_BYTES);
        while let Ok(from) =
            self.shard.partition(raft_group).map(|partition| partition.log.log_start().max(next))
            && from < end
            && tries < TRIES_MAX
            && self.shard.live().limits.scrub_interval_ms > 0
            && !self.shard.is_closing()
        {
            let pause = match self.source.records_within(&budget, raft_group, (from, end)).await {
                Ok(read) => {
                    let piece: u64 = read.runs.iter().map(|run| run.len() as u64).sum();
                    next = read.end;
                    tries = 0;
                    bytes += piece;
                    Duration::from_micros(piece * 1_000_000 / SCRUB_BYTES_PER_SECOND)
                }
                Err(_) => {
                    tries += 1;
                    RETRY_INTERVAL
                }
            };
            self.shard.backend.sleep(pause.max(PAUSE_MIN)).await;
        }
        bytes
    }
}
