//! The pace of a shard's mirrors. While the node has producers, they write in small slices and copy their
//! backlog at a limited rate. They always keep up with what the source adds.

use crate::Context;
use flumen_io::IoBackend;
use flumen_model::Mono;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const SLICE_BYTES: usize = 256 << 10;
const SLICE_BYTES_BESIDE_PRODUCERS: usize = 64 << 10;
/// The work for a batch besides its bytes.
const BATCH_COST_BYTES: usize = 512;
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
const LOG_INTERVAL: Duration = Duration::from_secs(1);
/// A rate limit makes up for this much idle time.
const BURST: Duration = Duration::from_millis(2);

pub(super) struct Pacer<B: IoBackend> {
    pub(super) context: Rc<Context<B>>,
    slice_bytes: Cell<usize>,
    /// When each of the two rate limits allows the next slice.
    next_slice: Cell<Mono>,
    next_backlog: Cell<Mono>,
    /// When to look for producers again, and the sum of the other partitions' high watermarks.
    next_look: Cell<Mono>,
    produced: Cell<u64>,
    next_log: Cell<Mono>,
}

impl<B: IoBackend> Pacer<B> {
    pub(super) fn new(context: &Rc<Context<B>>) -> Self {
        let (slice_bytes, next_slice, next_backlog, next_look, produced, next_log) = Default::default();
        Pacer {
            context: context.clone(),
            slice_bytes,
            next_slice,
            next_backlog,
            next_look,
            produced,
            next_log,
        }
    }

    fn is_due(&self, next: &Cell<Mono>, interval: Duration) -> bool {
        let now = self.context.now();
        let is_due = now >= next.get();
        if is_due {
            next.set(now.plus(interval));
        }
        is_due
    }

    /// Thousands of partitions can stop at once.
    pub(super) fn may_log(&self) -> bool {
        self.is_due(&self.next_log, LOG_INTERVAL)
    }

    /// Polling keeps the produce path free of work for mirrors.
    pub(super) fn look_for_producers(&self) {
        if !self.is_due(&self.next_look, LOOK_INTERVAL) {
            return;
        }
        let others = self.context.shard.partitions().into_iter().filter(|partition| !partition.is_mirrored());
        let produced = others.fold(0, |sum: u64, partition| sum.wrapping_add(partition.high_watermark().0));
        if self.produced.replace(produced) != produced {
            self.context
                .node
                .has_producers_until
                .store(self.context.now().plus(3 * LOOK_INTERVAL).0, Relaxed);
        }
    }

    /// The rate limit of the backlog, or 0.
    fn backlog_rate(&self) -> u64 {
        let has_producers =
            self.context.backend().recent().0 < self.context.node.has_producers_until.load(Relaxed);
        if has_producers { self.context.shard.live().limits.mirror_backlog_bytes_per_second } else { 0 }
    }

    /// Waits until a batch may be appended.
    pub(super) async fn wait(&self, bytes: usize, is_backlog: bool) {
        let shard = &self.context.shard;
        let backlog_rate = self.backlog_rate();
        if self.slice_bytes.get() >= if backlog_rate > 0 { SLICE_BYTES_BESIDE_PRODUCERS } else { SLICE_BYTES }
        {
            self.slice_bytes.set(0);
            shard.flush();
            if backlog_rate > 0 {
                shard.log().expedite();
                shard.log().written().await;
            }
            match self.next_slice.get().max(self.next_backlog.get()).since(self.context.now()) {
                Duration::ZERO => shard.backend().yield_now().await,
                wait => shard.backend().sleep(wait).await,
            }
        }
        self.slice_bytes.update(|before| before + bytes + BATCH_COST_BYTES);
        self.charge(&self.next_slice, bytes, shard.live().limits.mirror_bytes_per_second_max);
        self.charge(&self.next_backlog, bytes, if is_backlog { backlog_rate } else { 0 });
    }

    fn charge(&self, next: &Cell<Mono>, bytes: usize, rate: u64) {
        if let Some(nanos) = (bytes as u64 * 1_000_000_000).checked_div(rate) {
            let earliest = Mono(self.context.now().0.saturating_sub(BURST.as_nanos() as u64));
            next.set(next.get().max(earliest).plus(Duration::from_nanos(nanos)));
        }
    }
}
