//! The scrubber, which slowly and repeatedly reads everything that a shard stores. Nothing else reads a
//! follower's records or old ones, so bit rot would otherwise be found only when that copy is the last.
//! Corruption is repaired as if a consumer had found it.

use super::Shard;
use crate::raft_replica::is_sole_replica;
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

impl<B: IoBackend> Shard<B> {
    /// Runs the scrubber until the shard shuts down. For cluster members only.
    pub async fn run_scrubber(self: Rc<Self>) {
        let (mut divisor, mut since) = (FIRST_PASS_DIVISOR, self.backend.now());
        while !self.closing.get() {
            self.backend.sleep(RETRY_INTERVAL).await;
            let every = Duration::from_millis(self.live().limits.scrub_interval_ms);
            if every.is_zero() || self.backend.now().since(since) < every / divisor {
                continue;
            }
            (divisor, since) = (1, self.backend.now());
            // Skip sole replicas: corruption would make them read-only, and could not be repaired.
            let replicated = self.partitions().into_iter().filter(|one| !is_sole_replica(&one.log));
            let mut ends: Vec<_> = replicated.map(|one| (one.raft_group(), one.high_watermark())).collect();
            // Start at a random partition, so that interrupted passes do not always skip the same ones.
            let first = self.backend.entropy() as usize % ends.len().max(1);
            ends.rotate_left(first);
            let mut bytes = 0;
            for (raft_group, end) in ends {
                bytes += self.scrub(raft_group, end).await;
            }
            tracing::info!(shard = self.id.0, bytes, "scrub pass finished");
        }
    }

    /// Reads a partition up to an offset, and returns the number of bytes read.
    async fn scrub(self: &Rc<Self>, raft_group: RaftGroupId, end: Offset) -> u64 {
        let (mut next, mut tries, mut bytes) = (Offset(0), 0, 0);
        let budget = ReadBudget::idle(BACKFILL_CHUNK_BYTES);
        while let Ok(from) = self.partition(raft_group).map(|partition| partition.log_start().max(next))
            && from < end
            && tries < TRIES_MAX
            && self.live().limits.scrub_interval_ms > 0
            && !self.closing.get()
        {
            let pause = match self.records_within(&budget, raft_group, (from, end)).await {
                Ok(read) => {
                    let piece: u64 = read.runs.iter().map(|run| run.len() as u64).sum();
                    (next, tries, bytes) = (read.end, 0, bytes + piece);
                    Duration::from_micros(piece * 1_000_000 / SCRUB_BYTES_PER_SECOND)
                }
                Err(_) => {
                    tries += 1;
                    RETRY_INTERVAL
                }
            };
            self.backend.sleep(pause.max(PAUSE_MIN)).await;
        }
        bytes
    }
}
