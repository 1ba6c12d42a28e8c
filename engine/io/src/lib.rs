//! The I/O layer, a node's only access to the operating system. Files, streams, timers, tasks, cores and
//! clocks are behind traits that the real backends and the simulated one implement. Among the node's crates,
//! only this one uses glommio or io-uring, reads clocks or contains `unsafe`. It knows nothing about logs,
//! partitions or protocols.

pub mod any_backend;
mod check;
pub mod executor;
mod file_errors;
#[cfg(feature = "glommio")]
pub mod glommio_backend;
pub mod local;
#[cfg(test)]
mod local_tests;
pub mod mem;
mod outlined;
pub mod plain_backend;
#[cfg(test)]
mod polling;
mod real;
pub mod ring_backend;
pub mod rng;
#[cfg(test)]
mod seccomp;
#[cfg(test)]
mod skip;
pub mod traits;

pub use real::compute::lower_priority;
pub use real::file_owner::create_files_as;
pub use traits::*;

/// If neither io_uring backend can run here, a sentence for the operator that says why and what to allow.
pub fn io_uring_unavailable_reason() -> Option<String> {
    let reason = ring_backend::preflight().err()?;
    #[cfg(feature = "glommio")]
    glommio_backend::preflight().err()?;
    Some(reason)
}

/// The monotonic clock of the real backends, for other threads that share state with a node's cores.
#[inline]
pub fn monotonic_now() -> Mono {
    real::clock::mono()
}

/// The current time on this machine, for code that runs outside the cores.
pub fn system_time() -> flumen_model::UnixMillis {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    flumen_model::UnixMillis(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
