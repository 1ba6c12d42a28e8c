//! The host for machines that forbid io_uring: the shared executor on epoll, with a few threads a core for the calls that
//! wait for a disk. Any Linux that runs the program will do; it needs no locked memory.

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
