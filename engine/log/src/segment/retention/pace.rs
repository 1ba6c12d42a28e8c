//! The pace at which files are deleted. On a filesystem that discards freed blocks, a durable write waits for
//! the whole discard, about 1 ms per MiB. So all shards of a device share one rate, and free space in small
//! steps.

use crate::DeviceLoad;
use crate::semaphore::{Permit, Semaphore};
use flumen_io::{IoBackend, Mono};
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The step without a rate limit. Unlinking 2 GiB at once stalls the device for 300 ms.
pub(super) const STEP_BYTES_MAX: u64 = 16 << 20;
/// The steps per second under a rate limit.
const STEPS_PER_SECOND: u64 = 250;
pub(super) const STEP_BYTES_MIN: u64 = 64 << 10;
/// Bounds the effect of a very low rate, and of a core whose clock is ahead.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The rate rises by this multiple of the rate of appends, so that producers cannot outrun deletion.
const BYTES_PER_APPENDED_BYTE: u64 = 2;

/// One shard's part in the deletions of its device.
pub(crate) struct DeletionPacer {
    device: RefCell<Arc<DeviceLoad>>,
    files: Semaphore,
    /// Bytes per second; 0 is unlimited.
    limit: Cell<u64>,
    /// The bytes appended until the last update, and in the second before it.
    appended: Cell<(u64, u64)>,
}

impl Default for DeletionPacer {
    fn default() -> DeletionPacer {
        DeletionPacer {
            device: RefCell::default(),
            files: Semaphore::new(1),
            limit: Cell::new(0),
            appended: Cell::default(),
        }
    }
}

impl DeletionPacer {
    pub(crate) fn share(&self, device: Arc<DeviceLoad>) {
        device.append_rate.fetch_add(self.appended.get().1, Relaxed);
        self.device.replace(device);
    }

    /// Sets the rate limit, and the bytes that the shard has appended so far. Call it every second.
    pub(crate) fn update(&self, limit: u64, appended: u64) {
        let (before, old_rate) = self.appended.get();
        self.device.borrow().append_rate.fetch_add((appended - before).wrapping_sub(old_rate), Relaxed);
        self.appended.set((appended, appended - before));
        self.limit.set(limit);
    }

    /// Waits until the shard deletes no other file. That bounds the open files, and how far ahead steps are
    /// reserved.
    pub(super) async fn begin_file(&self) -> Permit {
        self.files.acquire(1).await
    }

    /// Waits until some of a file's remaining bytes may be freed, and returns how many.
    pub(super) async fn next_step(&self, backend: &impl IoBackend, remaining: u64) -> u64 {
        let (bytes, wait) = self.reserve(backend.now(), remaining);
        if !wait.is_zero() {
            backend.sleep(wait.min(WAIT_MAX)).await;
        }
        bytes
    }

    fn reserve(&self, now: Mono, remaining: u64) -> (u64, Duration) {
        let device = self.device.borrow();
        let rate = match (self.limit.get(), device.append_rate.load(Relaxed)) {
            (0, _) | (_, 0) => return (remaining.min(STEP_BYTES_MAX), Duration::ZERO),
            (limit, appends) => limit.saturating_add(BYTES_PER_APPENDED_BYTE * appends).max(STEP_BYTES_MIN),
        };
        let bytes =
            (rate / STEPS_PER_SECOND).next_multiple_of(STEP_BYTES_MIN).min(STEP_BYTES_MAX).min(remaining);
        device.next_deletion.fetch_max(now.0, Relaxed);
        (bytes, Mono(device.next_deletion.fetch_add(bytes * 1_000_000_000 / rate, Relaxed)).since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn shards<const N: usize>() -> [DeletionPacer; N] {
        let device = Arc::<DeviceLoad>::default();
        let shards = [(); N].map(|()| DeletionPacer::default());
        for shard in &shards {
            shard.share(device.clone());
            shard.update(64 * MIB, 0);
        }
        shards
    }

    /// The MiB that shards may free in a second, after an hour without deletions.
    fn freed_in_a_second(shards: &[DeletionPacer]) -> u64 {
        let steps =
            shards.iter().cycle().take(10_000).map(|shard| shard.reserve(Mono(3_600_000_000_000), u64::MAX));
        steps.take_while(|(_, wait)| wait.as_secs() == 0).map(|(bytes, _)| bytes).sum::<u64>() / MIB
    }

    #[test]
    fn all_shards_share_one_rate_while_any_takes_appends() {
        let shards = shards::<8>();
        shards[3].update(64 * MIB, 100);
        assert_eq!(freed_in_a_second(&shards), 64);
    }

    #[test]
    fn producers_cannot_outrun_deletion() {
        let shards = shards::<2>();
        shards.iter().for_each(|shard| shard.update(64 * MIB, 500 * MIB));
        assert!((2_000..2_100).contains(&freed_in_a_second(&shards)));
    }

    #[test]
    fn the_limit_ends_with_the_appends() {
        let shards = shards::<1>();
        shards[0].update(64 * MIB, 100);
        assert!(shards[0].reserve(Mono(0), u64::MAX).0 < MIB);
        shards[0].update(64 * MIB, 100);
        assert_eq!(shards[0].reserve(Mono(0), u64::MAX), (STEP_BYTES_MAX, Duration::ZERO));
    }
}
