//! A count of forks, with which a call detects an inherited handle without a system call.

use std::ffi::c_int;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

static GENERATION: AtomicU32 = AtomicU32::new(0);
static IS_COUNTING: AtomicBool = AtomicBool::new(false);

type Handler = Option<extern "C" fn()>;

unsafe extern "C" {
    fn pthread_atfork(prepare: Handler, parent: Handler, child: Handler) -> c_int;
}

extern "C" fn count() {
    GENERATION.fetch_add(1, Ordering::Relaxed);
}

/// Starts to count. Two threads may both register the handler, whereas a lock could be inherited while it is
/// held.
pub(crate) fn watch() {
    // SAFETY: the handler is async-signal-safe.
    if !IS_COUNTING.load(Ordering::Acquire) && unsafe { pthread_atfork(None, None, Some(count)) } == 0 {
        IS_COUNTING.store(true, Ordering::Release);
    }
}

/// A number that differs between a process and its descendants.
pub(crate) fn generation() -> u32 {
    GENERATION.load(Ordering::Relaxed)
}
