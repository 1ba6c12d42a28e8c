//! What all hosts of the real machine share: cores and their CPUs, calls that only exist as blocking ones, sockets
//! as the kernel has them, memory. It must never know what drives a core.

pub(crate) mod blocking;
pub(crate) mod clock;
pub(crate) mod cores;
pub(crate) mod diagnostics;
pub(crate) mod filesystem;
pub(crate) mod memory;
pub(crate) mod pool;
pub(crate) mod retry;
pub(crate) mod socket;
