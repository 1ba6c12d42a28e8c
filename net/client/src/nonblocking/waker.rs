//! The interruption of a poll from another thread or a signal handler.

use rustix::event::{EventfdFlags, eventfd};
use std::os::fd::OwnedFd;
use std::sync::Arc;

/// Interrupts the polls of one handle. It may outlive the handle.
#[derive(Clone, Debug)]
pub struct Waker(pub(super) Arc<OwnedFd>);

impl Waker {
    pub(super) fn new() -> rustix::io::Result<Waker> {
        eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK).map(|fd| Waker(Arc::new(fd)))
    }

    /// Makes the poll that waits now, or else the next that finds nothing, return `None`. It is
    /// async-signal-safe.
    pub fn wake(&self) {
        // Any count but 0 wakes, in either byte order, and the write fails only if the counter is full.
        let _ = rustix::io::write(&self.0, &1_u64.to_le_bytes());
    }

    pub(super) fn reset(&self) {
        let _ = rustix::io::read(&self.0, &mut [0; 8]);
    }
}
