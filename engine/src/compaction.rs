//! The decisions of log compaction, without I/O. The leader commits a [`CompactionOrder`], and every replica
//! carries it out on its own segments in a *pass*. A pass has as many *rounds* as its keys need to fit into the
//! key map. The I/O is in `shard/compaction`.

pub(crate) mod layout;
pub(crate) mod planner;
pub(crate) mod progress;
mod slots;
mod status;
#[cfg(test)]
mod tests;

pub use flumen_state::compaction::{CompactionOrder, CompactionOrders};
pub use slots::CleanerSlots;
pub use status::{
    CompactionHold, CompactionHoldReason, CompactionMetrics, CompactionStatus, PassProgress, PassSummary,
};
