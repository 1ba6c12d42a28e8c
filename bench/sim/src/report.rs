//! Reporting: counters, the event log, and shrinking of failing seeds. Nothing here checks invariants.

mod event_log;
mod log_counter;
mod shrink;
mod shrinker;
mod stats;

pub use event_log::EventLog;
pub(crate) use log_counter::counted;
pub use shrink::shrink;
pub(crate) use shrinker::Shrinker;
pub use stats::Stats;
