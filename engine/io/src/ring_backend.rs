//! The default I/O backend: the shared executor with one io_uring per core. An operation owns everything that
//! the kernel uses until its completion arrives.
//!
//! Read `slots` first (ownership), then `ring` (operations), then the rest.

mod files;
mod interest;
mod machine;
mod preflight;
mod ring;
mod slots;
#[cfg(test)]
mod tests;

pub use machine::RingMachine;
pub use preflight::{PreflightReport, preflight};

pub(crate) use interest::Interest;
pub(crate) use ring::Ring;
