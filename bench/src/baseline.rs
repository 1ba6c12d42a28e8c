//! Baselines: the minimum cost of a durable ack, a byte stream or a round trip on this machine. They use
//! blocking calls or a node's I/O backend, and must not use the log or network crates.

pub mod aligned;
pub mod backend;
pub mod backend_server;
pub mod blocking;
pub mod client;
pub mod cross;
pub mod disk;
pub mod loopback;
pub mod replicated;
pub mod runs;
pub mod scratch;
pub mod testbed;

pub use backend::{BackendEntry, Placement};
pub use testbed::{FileSizes, Pins, Testbed};

/// The request payload size, the same in all benchmarks.
pub const REQUEST_BYTES: usize = 256;
/// The response size: an offset, a correlation id and a little more.
pub const RESPONSE_BYTES: usize = 32;
/// Requests in flight in the pipelined baseline.
pub const WINDOW: u64 = 256;

#[cfg(test)]
mod tests;
