//! The I/O backend on glommio 0.9 and io_uring. All workarounds for glommio's bugs and gaps are in this
//! module, and none of its types appear outside it.

mod backend;
mod blocking;
mod channel;
mod file;
mod listener;
mod machine;
mod preflight;
mod probe;
mod stream;
#[cfg(test)]
mod tests;

pub use crate::real::affinity::cpus_allowed;
pub use crate::real::cores::SPIN_DEDICATED;
pub use crate::real::dsync::DsyncMethod;
pub use backend::GlommioBackend;
pub use channel::{GlommioReceiver, GlommioRxHalf, GlommioSender, GlommioTxHalf};
pub use file::{GlommioBuf, GlommioFile};
pub use listener::GlommioListener;
pub use machine::{GlommioConfig, GlommioMachine};
pub use preflight::{PreflightReport, preflight};
pub use stream::{GlommioParts, GlommioStream};

use glommio::GlommioError;
use std::io;

/// Extracts the OS error, with its errno, from a glommio error.
fn io_error<T>(e: GlommioError<T>) -> io::Error {
    match e {
        GlommioError::IoError(e) => e,
        GlommioError::EnhancedIoError { source, .. } => source,
        other => io::Error::other(other.to_string()),
    }
}
