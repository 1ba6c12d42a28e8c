//! The scrubber reads all that a shard has stored, slowly and again and again. Nobody else reads a follower's records, nor old ones:
//! their rot would be found when that copy is the last. What it finds is fetched back as when a reader meets it.

use super::Shard;
use crate::raft_replica::is_sole_replica;
use flumen_io::IoBackend;
use flumen_log::segment::ReadBudget;
use flumen_model::node::limits::{BACKFILL_CHUNK_BYTES, SCRUB_BYTES_PER_SECOND};
use flumen_model::{Offset, RaftGroupId};
use std::rc::Rc;
use std::time::Duration;

/// The first pass begins after this part of the time between two: a node that is often started again is scrubbed too.
const FIRST_PASS_DIVISOR: u32 = 1_000;
/// The least pause behind a piece, however small.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// A replica that is being mended or filled is looked at again so often, and so many times in a row; then it waits for the next pass.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const TRIES_MAX: u32 = 10;

impl<B: IoBackend> Shard<B> {
    /// Does what the head of this file says, until the shard ends. For nodes of a cluster.
    pub async fn run_scrubber(self: Rc<Self>) {
        let every = Duration::from_millis(self.limits.scrub_interval_ms);
        let (mut pause, mut since) = (every / FIRST_PASS_DIVISOR, self.backend.now());
        while !every.is_zero() && !self.closing.get() {
            self.backend.sleep(RETRY_INTERVAL).await;
            if self.backend.now().since(since) < pause {
                continue;
            }
            (pause, since) = (every, self.backend.now());
            // Damage in the only copy would make it read-only, and nothing could be done about it.
            let replicated = self.partitions().into_iter().filter(|one| !is_sole_replica(&one.log));
            let mut ends: Vec<_> = replicated.map(|one| (one.raft_group(), one.high_watermark())).collect();
            // Passes that are cut short leave out others each time.
            let first = self.backend.entropy() as usize % ends.len().max(1);
            ends.rotate_left(first);
            let mut bytes = 0;
            for (raft_group, end) in ends {
                bytes += self.scrub(raft_group, end).await;
            }
            tracing::info!(shard = self.id.0, bytes, "stored records were read and checked");
        }
    }

    /// Reads a partition up to an offset, and says how many bytes that were.
    async fn scrub(self: &Rc<Self>, raft_group: RaftGroupId, end: Offset) -> u64 {
        let (mut next, mut tries, mut bytes) = (Offset(0), 0, 0);
        let budget = ReadBudget::idle(BACKFILL_CHUNK_BYTES);
        while let Ok(from) = self.partition(raft_group).map(|partition| partition.log_start().max(next))
            && from < end
            && tries < TRIES_MAX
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
