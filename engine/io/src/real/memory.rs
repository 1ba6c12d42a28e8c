//! malloc tuning. A core that allocates and frees megabytes a thousand times per second must not return them
//! to the kernel each time, because every page would be faulted in and zeroed again. Flumen has no custom
//! allocator.

/// The free memory that is retained at the top of an arena.
#[cfg(target_env = "gnu")]
const RETAINED_BYTES: libc::c_int = 256 << 20;
/// Only larger allocations use mmap. This is glibc's maximum threshold.
#[cfg(target_env = "gnu")]
const MAPPED_BYTES_MIN: libc::c_int = 32 << 20;
/// The extra size by which an arena grows: a whole heap. With less, glibc unmaps an empty heap of a thread's
/// arena whatever the trim threshold, which stalls the core, and then faults it in again.
#[cfg(target_env = "gnu")]
const GROWTH_BYTES: libc::c_int = 64 << 20;

/// Makes glibc retain freed memory. Has no effect with other C libraries.
pub(crate) fn retain_freed_memory() {
    #[cfg(target_env = "gnu")]
    for (what, bytes) in [
        (libc::M_TRIM_THRESHOLD, RETAINED_BYTES),
        (libc::M_MMAP_THRESHOLD, MAPPED_BYTES_MIN),
        (libc::M_TOP_PAD, GROWTH_BYTES),
    ] {
        // SAFETY: takes no pointers; an invalid value is rejected and changes nothing.
        if unsafe { libc::mallopt(what, bytes) } == 0 {
            tracing::debug!(what, bytes, "the C library rejected a malloc setting");
        }
    }
}
