//! Transport for the shipped client cores on the simulated machine, in place of the async and blocking APIs.
//! It moves bytes, runs timers, and opens and closes sockets when the core asks it to.

mod driver;
pub(crate) mod kafka;
mod native;

pub use driver::{Driver, EngineState, SharedEngine};
pub use kafka::{Dialect, KAFKA, KafkaClient};
pub use native::{NativeClient, Response};

use flumen_client::core::moment::Moment;
use flumen_io::IoBackend;
use flumen_io::mem::MemBackend;
use flumen_model::Error;
use std::time::Duration;

/// The address of the simulated node.
pub const NATIVE: &str = "127.0.0.1:9644";

/// The clients' clock, which is the machine's and continues across runs.
pub(crate) fn moment(backend: &MemBackend) -> Moment {
    Moment(Duration::from_nanos(backend.now().0))
}

/// The simulated network loses bytes but never changes them, so a protocol violation is a bug in the server.
pub(crate) fn assert_no_protocol_violation(error: &Error) {
    assert!(!error.message.contains("protocol violation by the server"), "{error}");
}
