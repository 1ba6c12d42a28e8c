//! The pace of a round. While the node takes appends, the round keeps to the rate limit, and sleeps between
//! its time slices: a core that only yields keeps the CPU from the kernel threads that complete a durable
//! write.

use super::Cleaner;
use crate::compaction::records::{Job, WorkBudget};
use crate::shard::ShardHandle;
use flumen_io::{IoBackend, Mono};
use flumen_model::Result;
use flumen_model::node::limits::CHUNK_BYTES;
use std::time::Duration;

/// At the default dirty ratio, a pass reads and writes four bytes for each appended one. Its pauses add to
/// the time of its work, and passes do not run back to back, so it needs a multiple of that.
const BYTES_PER_APPENDED_BYTE: u64 = 16;
/// The longest sleep between two time slices.
const SLICE_PAUSE: Duration = Duration::from_micros(500);
/// The longest sleep between two checks for an interruption.
const WAIT_INTERVAL: Duration = Duration::from_millis(20);

/// Runs a round's jobs in time slices, and applies the rate limit.
pub(super) struct Pacer<'a, B: IoBackend> {
    cleaner: &'a Cleaner<B>,
    shard: &'a ShardHandle<B>,
    budget: WorkBudget,
    /// The time at which the rate limit allows the next read or write.
    next_io: Mono,
}

impl<'a, B: IoBackend> Pacer<'a, B> {
    pub(super) fn new(cleaner: &'a Cleaner<B>) -> Self {
        let shard = &*cleaner.shard;
        Pacer { cleaner, shard, budget: WorkBudget::default(), next_io: shard.backend.now() }
    }

    /// Runs a job. The time until the next read or write is spent between its slices.
    pub(super) async fn run<J: Job>(&mut self, mut job: J) -> Result<J::Output> {
        loop {
            if let Some(output) = self.budget.run(&mut job)? {
                return Ok(output);
            }
            match self.time_to_next_io() {
                Duration::ZERO => self.shard.backend.yield_now().await,
                left => self.shard.backend.sleep(left.min(SLICE_PAUSE)).await,
            }
        }
    }

    /// Waits until the next read or write is allowed, or `check` fails.
    pub(super) async fn wait(&self, check: impl Fn() -> Result<()>) -> Result<()> {
        loop {
            check()?;
            match self.time_to_next_io() {
                Duration::ZERO => return Ok(()),
                left => self.shard.backend.sleep(left.min(WAIT_INTERVAL)).await,
            }
        }
    }

    /// Counts a read or write that began at `began`.
    pub(super) fn charge(&mut self, began: Mono, bytes: u64) {
        self.next_io = began.plus(self.time_for(bytes));
    }

    /// The pause between the chunks of a large write. It is short, because nothing interrupts a write.
    pub(super) fn chunk_pause(&self) -> Duration {
        if self.needs_small_io() {
            self.time_for(CHUNK_BYTES as u64).min(WAIT_INTERVAL)
        } else {
            Duration::ZERO
        }
    }

    /// Whether the rate is low enough for one chunk at a time. Otherwise only the device's scheduler limits
    /// the size.
    pub(super) fn needs_small_io(&self) -> bool {
        self.time_for(CHUNK_BYTES as u64) >= SLICE_PAUSE
    }

    /// The time that the rate limit allots to some bytes. The rate rises with the growth of compacted
    /// partitions, or producers could outrun the cleaner until the disk is full.
    fn time_for(&self, bytes: u64) -> Duration {
        if !self.cleaner.is_throttled() {
            return Duration::ZERO;
        }
        let growth = BYTES_PER_APPENDED_BYTE * self.cleaner.growth.get();
        let rate = self.shard.live().limits.compaction_bytes_per_second.saturating_add(growth);
        Duration::from_micros(bytes * 1_000_000 / rate)
    }

    fn time_to_next_io(&self) -> Duration {
        match self.cleaner.is_throttled() {
            true => self.next_io.since(self.shard.backend.now()),
            false => Duration::ZERO,
        }
    }
}
