//! Timeouts, and what an event loop waits for.

use crate::status::{Status, invalid};
use std::ffi::c_int;
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

/// When to poll a handle again. Get it just before each wait.
#[repr(C)]
pub struct flumen_wait_info {
    /// When this descriptor is readable (level-triggered). It never changes. Do not read or close it.
    pub fd: c_int,
    /// At the latest after this time. It is 0 if a result is ready.
    pub timeout_ms: c_int,
}

pub(crate) fn wait_info(timeout: Duration, handle: &impl AsFd) -> flumen_wait_info {
    // Rounding down would make the loop spin for the last millisecond.
    let timeout_ms = timeout.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(c_int::MAX);
    flumen_wait_info { fd: handle.as_fd().as_raw_fd(), timeout_ms }
}

pub(crate) fn timeout(ms: c_int) -> Status<Duration> {
    match ms {
        0.. => Ok(Duration::from_millis(ms as u64)),
        -1 => Ok(Duration::MAX),
        _ => Err(invalid(format!("timeout_ms is {ms}, and must be -1 or more"))),
    }
}
