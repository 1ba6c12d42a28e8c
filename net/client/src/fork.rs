//! Fork detection. A child's copy of a handle shares its sockets, producer id and sequence numbers with the
//! parent, so the leader would drop the parent's next batch as a duplicate of the child's.

use flumen_model::{Code, Error, Result};

const MESSAGE: &str = "the handle belongs to the parent process; create a new one after fork";

/// The process that created a handle.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Process(pub(crate) u32);

impl Process {
    pub(crate) fn current() -> Process {
        Process(std::process::id())
    }

    /// Fails in a forked child. It is a system call, so it precedes I/O rather than every record.
    pub(crate) fn check(self) -> Result<()> {
        if self.0 == std::process::id() { Ok(()) } else { Err(Error::new(Code::InvalidRequest, MESSAGE)) }
    }
}
