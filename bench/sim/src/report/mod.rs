//! What a run tells: counts, stories, and the smallest failing case. Decides nothing about right and wrong.

mod event_log;
mod log_counter;
mod shrink;
mod stats;

pub use event_log::EventLog;
pub(crate) use log_counter::counted;
pub use shrink::{ShrinkResult, shrink};
pub use stats::Stats;
