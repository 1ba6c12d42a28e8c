//! The recent rate of each sequential reader, from which its read-ahead follows. A reader is known by its position.

use flumen_model::{Mono, Offset, RaftGroupId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// The bytes that a reader has taken count less and less, and not at all after this time.
const MEMORY: Duration = Duration::from_secs(2);
/// The read-ahead is this multiple of those bytes, so that it grows within a few round trips.
const GROWTH: usize = 2;

#[derive(Clone, Copy)]
struct Pace {
    at: Mono,
    /// The bytes before the reader's current block, and those of that block.
    earlier_bytes: usize,
    block_bytes: usize,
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
        let earlier_bytes = paces.get(&(partition, block.start)).map_or(0, |before| {
            let weight = MEMORY.saturating_sub(now.since(before.at)).div_duration_f64(MEMORY);
            ((before.earlier_bytes + before.block_bytes) as f64 * weight) as usize
        });
        GROWTH
            * paces
                .entry((partition, block.end))
                .or_insert(Pace { at: now, earlier_bytes, block_bytes })
                .earlier_bytes
    }

    pub(super) fn expire(&self, now: Mono) {
        self.0.borrow_mut().retain(|_, pace| now.since(pace.at) < MEMORY);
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
}
