//! The system's clocks and entropy. A node reads them nowhere else.

use crate::traits::Mono;
use std::cell::Cell;
use std::sync::OnceLock;
use std::time::Duration;

thread_local! {
    static RECENT: Cell<Mono> = const { Cell::new(Mono(0)) };
}

/// Reads a clock directly, which takes a third of the instructions of `std::time`.
fn nanos(clock: libc::clockid_t) -> Option<i64> {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes only to `time`.
    let result = unsafe { libc::clock_gettime(clock, &raw mut time) };
    (result == 0).then(|| time.tv_sec * 1_000_000_000 + time.tv_nsec)
}

/// The monotonic clock, with the same epoch on all cores.
pub(crate) fn mono() -> Mono {
    static EPOCH: OnceLock<i64> = OnceLock::new();
    let read = || nanos(libc::CLOCK_MONOTONIC).expect("Linux has a monotonic clock");
    let epoch = *EPOCH.get_or_init(read);
    let now = Mono((read() - epoch) as u64);
    RECENT.set(now);
    now
}

/// The last result of [`mono`] on this thread.
#[inline]
pub(crate) fn recent() -> Mono {
    RECENT.get()
}

/// The CPU time of the calling thread.
pub(crate) fn thread_cpu_time() -> Option<Duration> {
    nanos(libc::CLOCK_THREAD_CPUTIME_ID).map(|nanos| Duration::from_nanos(nanos as u64))
}

/// Wall-clock milliseconds since the Unix epoch.
pub(crate) fn wall_ms() -> i64 {
    nanos(libc::CLOCK_REALTIME).expect("Linux has a wall clock") / 1_000_000
}

/// 64 random bits.
pub(crate) fn entropy() -> u64 {
    let mut bits = [0; 8];
    // SAFETY: the pointer and length describe `bits`. A request of up to 256 bytes is always filled
    // completely.
    let got = unsafe { libc::getrandom(bits.as_mut_ptr().cast(), bits.len(), 0) };
    assert_eq!(got, bits.len() as isize, "getrandom fills the buffer");
    u64::from_le_bytes(bits)
}
