//! The I/O backend for machines that forbid io_uring: the shared executor on epoll, with a few threads per
//! core for disk I/O. It runs on any Linux that runs the binary, and needs no locked memory.

mod files;
mod interest;
mod machine;
mod poller;
#[cfg(test)]
mod tests;

pub use machine::PlainMachine;

pub(crate) use files::{read, write};
pub(crate) use interest::Interest;
pub(crate) use poller::Poller;
