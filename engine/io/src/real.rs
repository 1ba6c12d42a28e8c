//! Code shared by all real backends: core threads, blocking system calls, sockets, clocks and memory. It must
//! not depend on any executor.

pub(crate) mod affinity;
pub(crate) mod blocking;
pub(crate) mod clock;
pub(crate) mod compute;
pub(crate) mod cores;
pub(crate) mod diagnostics;
pub(crate) mod dsync;
pub(crate) mod file_errors;
pub(crate) mod file_owner;
pub(crate) mod filesystem;
pub(crate) mod memory;
pub(crate) mod numa;
pub(crate) mod pool;
pub(crate) mod retry;
pub(crate) mod socket;
