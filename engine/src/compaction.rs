//! Log compaction. The leader commits a [`CompactionOrder`], and every replica
//! carries it out on its own segments in a *pass*. A pass has as many *rounds* as its keys need to fit into
//! the key map. Only the [`Cleaner`] does I/O.
//!
//! The cleaner also removes the finished jobs that lie between the unfinished ones of a queue.

mod cleaner;
mod layout;
mod planner;
mod progress;
mod queue_space;
mod records;
mod slots;
mod status;
#[cfg(test)]
mod tests;

pub use cleaner::Cleaner;
pub(crate) use cleaner::CleanerPause;
pub use flumen_state::compaction::{CompactionOrder, CompactionOrders};
pub use records::fuzz::fuzz_records;
pub use slots::CleanerSlots;
pub use status::{
    CompactionHold, CompactionHoldReason, CompactionMetrics, CompactionStatus, PassProgress, PassSummary,
};
