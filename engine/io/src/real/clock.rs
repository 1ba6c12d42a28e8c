//! The system's clocks and entropy. A node reads them nowhere else.

use crate::traits::Mono;
use std::sync::OnceLock;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// The monotonic clock, with the same epoch on all cores.
pub(crate) fn mono() -> Mono {
    static EPOCH: OnceLock<Instant> = OnceLock::new();
    Mono(EPOCH.get_or_init(Instant::now).elapsed().as_nanos() as u64)
}

/// The CPU time of the calling thread.
pub(crate) fn thread_cpu_time() -> Option<std::time::Duration> {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes only to `time`.
    let result = unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time) };
    (result == 0).then(|| std::time::Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}

/// Wall-clock milliseconds since the Unix epoch.
pub(crate) fn wall_ms() -> i64 {
    match SystemTime::now().duration_since(UNIX_EPOCH) {
        Ok(since) => since.as_millis() as i64,
        Err(before) => -(before.duration().as_millis() as i64),
    }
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
