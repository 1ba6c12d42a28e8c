//! The host on a ring of our own: the shared executor on one io_uring a core. What the kernel uses is owned by the
//! operation until its answer.
//!
//! Read it in this order: `slots` (what the kernel uses), `ring` (operations), then what is built on them.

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
