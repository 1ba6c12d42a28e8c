//! Argument checks and guards that all I/O backends share. Stateless.

use crate::traits::{Access, Durability};
use flumen_model::node::limits::BLOCK_BYTES;
use std::cell::Cell;
use std::io;

fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, message)
}

fn whole_blocks(position: u64, len: usize) -> io::Result<()> {
    if position.is_multiple_of(BLOCK_BYTES as u64) && len.is_multiple_of(BLOCK_BYTES) && len > 0 {
        return Ok(());
    }
    Err(invalid(format!(
        "direct I/O needs whole blocks of {BLOCK_BYTES} bytes, not {len} bytes at {position}"
    )))
}

/// Checks that the file was opened for writing.
pub(crate) fn writable(access: Access) -> io::Result<()> {
    if access.write {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::PermissionDenied, "the file was opened read-only"))
}

/// Checks that a write is block-aligned and allowed by the file's access mode.
pub(crate) fn write(access: Access, position: u64, len: usize, durability: Durability) -> io::Result<()> {
    writable(access)?;
    if durability.is_durable() && !access.durable {
        return Err(invalid("a durable write needs a file that was opened with durable access".into()));
    }
    whole_blocks(position, len)
}

/// Checks that a read is block-aligned.
pub(crate) fn read(position: u64, len: usize) -> io::Result<()> {
    whole_blocks(position, len)
}

/// The error that a closed listener returns.
pub(crate) fn listener_closed() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the listener was closed")
}

/// A guard that marks one direction of a stream as busy.
pub(crate) struct ExclusiveUse<'a>(&'a Cell<bool>);

impl<'a> ExclusiveUse<'a> {
    /// Sets the busy flag. Panics if it is already set, which is a bug in the caller.
    #[inline]
    pub(crate) fn acquire(busy: &'a Cell<bool>, bug: &str) -> ExclusiveUse<'a> {
        assert!(!busy.replace(true), "{bug}");
        ExclusiveUse(busy)
    }
}

impl Drop for ExclusiveUse<'_> {
    fn drop(&mut self) {
        self.0.set(false);
    }
}

/// A guard that runs an action on drop, unless [`OnDrop::disarm`] was called. Used to detect cancelled
/// futures.
pub(crate) struct OnDrop<F: FnMut()>(Option<F>);

impl<F: FnMut()> OnDrop<F> {
    /// Creates an armed guard.
    pub(crate) fn new(action: F) -> OnDrop<F> {
        OnDrop(Some(action))
    }

    /// Drops the guard without running its action.
    pub(crate) fn disarm(mut self) {
        self.0 = None;
    }
}

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        if let Some(action) = self.0.as_mut() {
            action();
        }
    }
}
