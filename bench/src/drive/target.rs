//! The trait that load generators drive: it accepts numbered requests and later reports their completion. The
//! baseline servers' client and the native client implement it. A target never measures time; the generators
//! do.

use flumen_model::error::Result;
use std::time::Duration;

/// Whether a target accepted a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendOutcome {
    /// The request will complete, unless the target fails.
    Accepted,
    /// The target is at capacity. Retry after the next poll.
    Full,
}

/// One connection, or many, under load. One thread drives it.
pub trait Target {
    /// Accepts request `id`. Ids increase by one, and the target chooses the partition. It may buffer the
    /// request until the next [`Target::poll`], to send several at once.
    fn send(&mut self, id: u64) -> Result<SendOutcome>;

    /// Sends the buffered requests, and waits up to `wait` for a completion (not at all for zero). Appends
    /// each completed id to `done` once, in any order. A failed request fails the run.
    fn poll(&mut self, wait: Duration, done: &mut Vec<u64>) -> Result<()>;

    /// Records in one request.
    fn records_per_request(&self) -> u64;

    /// Payload bytes in one request.
    fn bytes_per_request(&self) -> u64;
}
