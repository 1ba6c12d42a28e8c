//! The scheduler of a device's background I/O: reads of old records, segment flushes and compaction. A
//! durable write waits for the bytes that are in flight before it, so the scheduler limits those.
//!
//! While producers write, the limit is a few times the size of their writes. So a small write meets little
//! background I/O, and consumers still catch up with large ones.

mod backoff;

use crate::DeviceLoad;
use crate::semaphore::Semaphore;
use backoff::ReadBackoff;
use flumen_io::local::{Notify, timeout};
use flumen_io::{IoBackend, Mono};
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The bounds of the limit. The upper one applies without producers.
const BYTES_MIN: u64 = 128 << 10;
const BYTES_MAX: u64 = 4 << 20;
const BYTES_PER_WRITTEN_BYTE: u64 = 4;
/// Another append is expected for this long after the last one.
const ACKS_WAIT: Duration = Duration::from_millis(200);
/// The lowest limit of any shard applies for up to this long after its append.
const LOWEST_LIMIT_HOLDS: Duration = Duration::from_millis(50);
/// A transfer polls for its turn, since those before it may end on other cores. It polls less often while
/// none ends.
const POLL_INTERVAL_MIN: Duration = Duration::from_micros(100);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(5);

/// One shard's part in the scheduler of its device.
pub(crate) struct IoScheduler {
    pub(crate) device: RefCell<Arc<DeviceLoad>>,
    /// The bytes per second that the limit allows however slow the device is; 0 gives acks no priority.
    pub(crate) rate_min: Cell<u64>,
    /// The moving average of the limits that this shard's writes allow.
    allowed: Cell<u64>,
    /// Only the first of this shard's waiting transfers is in the device's queue.
    first: Semaphore,
    ended: Notify,
    backoff: ReadBackoff,
}

/// A transfer's place in the queue of its device. Drop it when the transfer has ended.
pub(crate) struct Turn<'a> {
    scheduler: &'a IoScheduler,
    device: Arc<DeviceLoad>,
    pub(crate) bytes: usize,
    /// The bytes that were ever queued, up to the end of this transfer.
    end: u64,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.device.ended.fetch_add(self.bytes as u64, Relaxed);
        self.scheduler.ended.notify_all();
    }
}

impl Default for IoScheduler {
    fn default() -> IoScheduler {
        let (device, rate_min, allowed, ended, backoff) = Default::default();
        IoScheduler { device, rate_min, allowed, first: Semaphore::new(1), ended, backoff }
    }
}

impl IoScheduler {
    /// Takes the size of the records in a durable write, and its latency. Shards rarely write to the shared
    /// counters, and an update that a race between them loses is harmless.
    pub(crate) fn on_append(&self, bytes: u64, took: Duration, now: Mono) {
        let for_rate = self.rate_min.get().saturating_mul(took.as_micros() as u64) / 1_000_000;
        let allowed =
            (7 * self.allowed.get() + (BYTES_PER_WRITTEN_BYTE * bytes + for_rate).min(BYTES_MAX)) / 8;
        let [own_before, limit] =
            [self.allowed.replace(allowed), allowed].map(|bytes| bytes.max(BYTES_MIN).next_power_of_two());
        let device = self.device.borrow();
        self.backoff.on_write(&device, bytes, took, now);
        let shared = device.background_bytes_max.load(Relaxed);
        let holds_until = device.limit_holds_until.load(Relaxed);
        let applies = limit <= shared || own_before == shared || holds_until <= now.0;
        if applies && (limit != shared || holds_until < now.plus(LOWEST_LIMIT_HOLDS / 2).0) {
            device.background_bytes_max.store(limit, Relaxed);
            device.limit_holds_until.store(now.plus(LOWEST_LIMIT_HOLDS).0, Relaxed);
        }
        if device.acks_wait_until.load(Relaxed) < now.plus(ACKS_WAIT / 2).0 {
            device.acks_wait_until.store(now.plus(ACKS_WAIT).0, Relaxed);
        }
    }

    /// The limit, if producers write to the device.
    pub(crate) fn limit_beside_acks(&self, now: Mono) -> Option<usize> {
        let device = self.device.borrow();
        let acks_wait = now.0 < device.acks_wait_until.load(Relaxed) && self.rate_min.get() > 0;
        acks_wait.then(|| device.background_bytes_max.load(Relaxed).max(BYTES_MIN) as usize)
    }

    /// Whether producers write small batches to the device.
    pub(crate) fn has_small_appends(&self, now: Mono) -> bool {
        self.limit(now) as u64 <= 2 * BYTES_MIN
    }

    /// The background bytes that may be in flight.
    pub(crate) fn limit(&self, now: Mono) -> usize {
        self.limit_beside_acks(now).unwrap_or(BYTES_MAX as usize)
    }

    /// Delays a read of up to `bytes` while journal writes are slow.
    pub(crate) async fn back_off(&self, backend: &impl IoBackend, bytes: usize) {
        let now = backend.now();
        let wait =
            self.backoff.reserve(&self.device.borrow(), self.rate_min.get(), now, bytes.min(self.limit(now)));
        if !wait.is_zero() {
            backend.sleep(wait).await;
        }
    }

    /// Waits until up to `bytes` may be transferred. The shards take turns.
    pub(crate) async fn turn(&self, backend: &impl IoBackend, bytes: usize) -> Turn<'_> {
        let _first = self.first.acquire(1).await;
        let limit = self.limit(backend.now());
        let turn = self.turn_now(bytes.min(limit));
        let mut ended = turn.device.ended.load(Relaxed);
        let mut interval = POLL_INTERVAL_MIN;
        while turn.end.saturating_sub(ended) > limit as u64 {
            let _ = timeout(backend, interval, self.ended.notified()).await;
            let before = std::mem::replace(&mut ended, turn.device.ended.load(Relaxed));
            interval =
                if ended == before { (interval * 5 / 4).min(POLL_INTERVAL_MAX) } else { POLL_INTERVAL_MIN };
        }
        turn
    }

    /// Counts a write. Reads wait for it, but it does not wait for them: that would fill the journal, and
    /// stop the acks.
    pub(crate) fn turn_now(&self, bytes: usize) -> Turn<'_> {
        let device = self.device.borrow().clone();
        let end = device.queued.fetch_add(bytes as u64, Relaxed) + bytes as u64;
        Turn { scheduler: self, device, bytes, end }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_io::Machine;
    use flumen_io::mem::{MemBackend, MemMachine, MemWorld};
    use std::rc::Rc;

    fn on(device: &Arc<DeviceLoad>, rate_min: u64) -> IoScheduler {
        IoScheduler { device: device.clone().into(), rate_min: rate_min.into(), ..IoScheduler::default() }
    }

    #[test]
    fn the_limit_follows_the_appends_of_any_shard_and_keeps_the_minimum_rate() {
        for (rate_min, bytes, took_us, limit) in [
            (32 << 20, 300, 200, 128 << 10),
            (32 << 20, 200_000, 1_000, 1 << 20),
            (32 << 20, 300, 10_000, 512 << 10),
            (0, 300, 200, 4 << 20),
        ] {
            let device = Arc::default();
            let now = Mono(5);
            let writer = on(&device, rate_min);
            let reader = on(&device, rate_min);
            (0..50).for_each(|_| writer.on_append(bytes, Duration::from_micros(took_us), now));
            assert_eq!([now, now.plus(ACKS_WAIT)].map(|at| reader.limit(at)), [limit, 4 << 20]);
        }
    }

    #[test]
    fn a_bulk_producer_raises_the_limit_only_after_the_small_appends_of_another_shard() {
        let device = Arc::default();
        let now = Mono(5);
        let took = Duration::from_micros(200);
        let small = on(&device, 1);
        let bulk = on(&device, 1);
        (0..50).for_each(|_| bulk.on_append(1 << 20, took, now));
        small.on_append(300, took, now);
        for (at, limit) in [(now, 128 << 10), (now.plus(LOWEST_LIMIT_HOLDS), 4 << 20)] {
            bulk.on_append(1 << 20, took, at);
            assert_eq!(bulk.limit(at), limit);
        }
    }

    #[test]
    fn the_shards_of_a_device_share_one_budget_fairly_and_use_all_of_it() {
        let main = |backend: MemBackend| async move {
            let device = Arc::default();
            let in_flight = Rc::new(Cell::new(0));
            let began = backend.now();
            let readers = (0..16).map(|_| {
                let scheduler = on(&device, 0);
                let clock = backend.clone();
                let in_flight = in_flight.clone();
                backend.spawn(async move {
                    for _ in 0..100 {
                        let _turn = scheduler.turn(&clock, 1 << 20).await;
                        assert!(in_flight.replace(in_flight.get() + 1) < 4);
                        clock.sleep(Duration::from_millis(1)).await;
                        in_flight.set(in_flight.get() - 1);
                    }
                    clock.now().since(began).as_millis()
                })
            });
            for reader in Vec::from_iter(readers) {
                let took = reader.await;
                assert!((390..480).contains(&took), "{took} ms");
            }
        };
        MemMachine::new(MemWorld::new(), 1).run(vec![main]).expect("the run ends");
    }
}
