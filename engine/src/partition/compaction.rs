//! A partition's committed compaction orders.

use super::Partition;
use crate::compaction::{CompactionOrder, CompactionOrders};
use flumen_io::IoBackend;

impl<B: IoBackend> Partition<B> {
    /// The newest compaction order that this replica has applied, if there ever was one.
    pub fn compaction_order(&self) -> Option<CompactionOrder> {
        self.orders.borrow().as_deref().map(CompactionOrders::latest)
    }

    /// Whether a pass may have removed records by their keys. A queue's compaction order allows only the
    /// removal of finished jobs.
    pub(crate) fn has_compacted_keys(&self) -> bool {
        self.compaction_order().is_some_and(|order| order.up_to.0 > 0)
    }

    /// Whether compaction may leave gaps in the offsets: it is the topic's policy, or it was once.
    pub fn is_compacted(&self) -> bool {
        self.orders.borrow().is_some() || self.settings.borrow().is_compacted()
    }
}
