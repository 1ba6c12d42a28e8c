//! Reporting: counters, the event log, and shrinking of failing seeds. Nothing here checks invariants.

mod event_log;
mod log_counter;
mod shrink;
mod stats;

pub use event_log::EventLog;
pub(crate) use log_counter::counted;
pub use shrink::{ShrinkResult, shrink};
pub use stats::Stats;
