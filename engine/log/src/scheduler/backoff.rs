//! The backoff of consumers' reads. Few bytes in flight do not protect acks if the reads use up something
//! else, such as the CPU time or the throughput quota of a virtual disk. So their rate falls too, once small
//! journal writes become slow. The backoff doubles with each slow write and decays with each fast one, so
//! about three writes in a thousand stay slow.

use crate::DeviceLoad;
use flumen_io::Mono;
use std::cell::Cell;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Larger writes are slow by themselves.
const SMALL_WRITE_BYTES: u64 = 32 << 10;
/// A write is slow if it takes this long, and this many times as long as the device's fast writes.
const SLOW_WRITE: Duration = Duration::from_millis(1);
const SLOW_FACTOR: u32 = 4;
/// The backoff at which reads are at their lowest rate, and the one after a single slow write.
const FULL: u64 = 1 << 16;
const FIRST: u64 = FULL / 8;
const DECAY_DIVISOR: u64 = 512;
/// The backoff ends this long after the last slow write. No read waits for longer.
const EXPIRY: Duration = Duration::from_secs(3);
/// The lowest rate rises by this multiple of the node's rate of appends, so that consumers still catch up.
const BYTES_PER_APPENDED_BYTE: u64 = 4;

/// One shard's part in the backoff of its device.
#[derive(Default)]
pub(super) struct ReadBackoff {
    /// It follows a faster write quickly, and slower ones over thousands of writes.
    fast_write: Cell<Option<Duration>>,
    next_read: Cell<Mono>,
}

impl ReadBackoff {
    /// Takes the latency of a journal write. An update that a race between shards loses is harmless.
    pub(super) fn on_write(&self, device: &DeviceLoad, bytes: u64, took: Duration, now: Mono) {
        if bytes > SMALL_WRITE_BYTES {
            return;
        }
        let fast = self.fast_write.get().unwrap_or(took);
        self.fast_write.set(Some(if took < fast { fast - (fast - took) / 8 } else { fast + fast / 4096 }));
        if took > SLOW_WRITE.max(fast * SLOW_FACTOR) {
            device.read_backoff.store((2 * Self::level(device, now)).clamp(FIRST, FULL), Relaxed);
            device.slow_write_at.store(now.0, Relaxed);
        } else if let backoff @ 1.. = device.read_backoff.load(Relaxed) {
            device.read_backoff.store(backoff - backoff.div_ceil(DECAY_DIVISOR), Relaxed);
        }
    }

    fn level(device: &DeviceLoad, now: Mono) -> u64 {
        if now.since(Mono(device.slow_write_at.load(Relaxed))) < EXPIRY {
            device.read_backoff.load(Relaxed)
        } else {
            0
        }
    }

    /// Reserves the time for a read, and returns how long it must wait.
    pub(super) fn reserve(&self, device: &DeviceLoad, rate_min: u64, now: Mono, bytes: usize) -> Duration {
        let backoff = Self::level(device, now);
        let appends = device.append_rate.load(Relaxed);
        if [backoff, appends, rate_min].contains(&0) {
            return Duration::ZERO;
        }
        let rate_min = rate_min.saturating_add(BYTES_PER_APPENDED_BYTE * appends);
        let wait = self.next_read.get().since(now).min(EXPIRY);
        self.next_read.set(
            now.plus(wait + Duration::from_nanos(bytes as u64 * backoff / FULL * 1_000_000_000 / rate_min)),
        );
        wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const UNLIMITED: usize = 10_000;

    /// The MiB that a shard may read in a second, some milliseconds after another shard has made these
    /// writes.
    fn rate_after(writes_us: &[(usize, u64)], write_bytes: u64, append_rate: u64, later_ms: u64) -> usize {
        let device = DeviceLoad { append_rate: append_rate.into(), ..DeviceLoad::default() };
        let [writer, reader] = <[ReadBackoff; 2]>::default();
        for &(count, us) in writes_us {
            (0..count)
                .for_each(|_| writer.on_write(&device, write_bytes, Duration::from_micros(us), Mono(0)));
        }
        (0..UNLIMITED)
            .take_while(|_| {
                reader.reserve(&device, 32 << 20, Mono(later_ms * 1_000_000), MIB).as_millis() < 999
            })
            .count()
    }

    #[test]
    fn slow_writes_slow_down_the_reads_of_all_shards_but_never_below_the_producers() {
        let slow = [(100, 200), (10, 5_000)];
        assert_eq!([rate_after(&slow, 4096, 1, 0), rate_after(&slow, 4096, 100 << 20, 0)], [32, 432]);
    }

    #[test]
    fn reads_recover_when_writes_are_fast_or_stop() {
        assert_eq!(rate_after(&[(100, 200), (10, 5_000), (4_000, 200)], 4096, 1, 0), UNLIMITED);
        assert_eq!(rate_after(&[(100, 200), (10, 5_000)], 4096, 1, 3_000), UNLIMITED);
    }

    #[test]
    fn neither_a_slow_device_nor_large_writes_limit_reads() {
        assert_eq!(rate_after(&[(100, 5_000), (100, 12_000)], 4096, 1, 0), UNLIMITED);
        assert_eq!(rate_after(&[(100, 200), (10, 5_000)], 1 << 20, 1, 0), UNLIMITED);
    }
}
