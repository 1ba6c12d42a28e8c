//! The host seam: a node's only door to the machine. Files, streams, timers, tasks, cores and the clock, behind
//! traits that a real host and a simulated one both keep. Only this crate names glommio or io-uring, reads
//! clocks or holds `unsafe`; it decides nothing about logs, partitions or protocols.

mod check;
#[cfg(test)]
mod contract;
pub mod executor;
pub mod glommio_backend;
pub mod local;
#[cfg(test)]
mod local_tests;
pub mod mem;
pub mod plain_backend;
mod real;
pub mod ring_backend;
pub mod traits;

pub use traits::*;

/// Why neither host on io_uring can run here, and what to allow, in a sentence for the operator; none when one can.
pub fn io_uring_unavailable_reason() -> Option<String> {
    let reason = ring_backend::preflight().err()?;
    glommio_backend::preflight().is_err().then_some(reason)
}
