//! The recent rate of each sequential reader, from which its read-ahead follows. A reader is known by its
//! position.

use flumen_model::{Mono, Offset, RaftGroupId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// The bytes that a reader has taken count less and less, and not at all after this time.
const MEMORY: Duration = Duration::from_secs(2);
/// The read-ahead is this multiple of the bytes that a reader has recently taken, so that it grows within a
/// few round trips.
const GROWTH: usize = 2;
/// Parallel downloads on a slow link end together, and the reader then looks fast for a moment. So the
/// read-ahead is also limited by its rate over this time.
const LONG_MEMORY: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Default)]
struct Pace {
    at: Mono,
    /// The bytes before the reader's current block, and those of that block.
    earlier_bytes: usize,
    block_bytes: usize,
    /// The bytes before that block within [`LONG_MEMORY`], and the seconds that they took.
    long_run: (f64, f64),
}

impl Pace {
    fn next(&self, at: Mono, block_bytes: usize) -> Pace {
        let gap = at.since(self.at);
        let (bytes, seconds) = self.long_run;
        let [short, long] = [MEMORY, LONG_MEMORY].map(|time| time.saturating_sub(gap).div_duration_f64(time));
        Pace {
            at,
            earlier_bytes: ((self.earlier_bytes + self.block_bytes) as f64 * short) as usize,
            block_bytes,
            long_run: (bytes * long + self.block_bytes as f64, seconds * long + gap.as_secs_f64()),
        }
    }

    fn window(&self) -> usize {
        let (bytes, seconds) = self.long_run;
        GROWTH * self.earlier_bytes.min((bytes / (seconds / MEMORY.as_secs_f64()).max(1.0)) as usize)
    }
}

/// The readers of a shard, by the end of their current block.
#[derive(Default)]
pub(super) struct Paces(RefCell<BTreeMap<(RaftGroupId, Offset), Pace>>);

impl Paces {
    /// Records a read in a block, and returns the bytes to download ahead of it.
    pub(super) fn window(
        &self,
        partition: RaftGroupId,
        block: Range<Offset>,
        block_bytes: usize,
        now: Mono,
    ) -> usize {
        let mut paces = self.0.borrow_mut();
        let first = Pace { at: now, block_bytes, ..Pace::default() };
        let pace = paces.get(&(partition, block.start)).map_or(first, |before| before.next(now, block_bytes));
        let known = paces.entry((partition, block.end)).or_insert(pace);
        // The entry may be that of an earlier reader.
        if now.since(known.at) >= MEMORY {
            *known = pace;
        }
        known.window()
    }

    pub(super) fn expire(&self, now: Mono) {
        self.0.borrow_mut().retain(|_, pace| now.since(pace.at) < LONG_MEMORY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_is_what_the_reader_takes_in_a_few_seconds() {
        for (ms_per_block, blocks_ahead) in [(8000, 0..1), (1000, 1..3), (100, 30..41)] {
            let paces = Paces::default();
            let windows = Vec::from_iter((0..100).map(|block| {
                let now = Mono::default().plus(Duration::from_millis(block * ms_per_block));
                paces.window(RaftGroupId(7), Offset(block)..Offset(block + 1), 1000, now) / 1000
            }));
            assert!(windows[0] == 0 && blocks_ahead.contains(&windows[99]), "{windows:?}");
        }
    }

    #[test]
    fn a_burst_after_a_wait_does_not_widen_the_window() {
        let paces = Paces::default();
        let windows = Vec::from_iter((0..100).map(|block| {
            let now = Mono::default().plus(Duration::from_secs(block / 10 * 5));
            paces.window(RaftGroupId(7), Offset(block)..Offset(block + 1), 1000, now) / 1000
        }));
        assert!((8..12).contains(&windows[99]), "{windows:?}");
    }
}
