//! The transaction coordinator's part of a metrics report.

use flumen_engine::Shard;
use flumen_io::IoBackend;
use std::time::Duration;

const YIELD_EVERY_TRANSACTIONS: u64 = 256;

/// The transactions that a node coordinates.
#[derive(Clone, Copy, Debug, Default)]
pub struct TransactionMetrics {
    /// The number of transactional ids.
    pub ids: u64,
    /// The number of transactions that are ongoing, or whose markers are being written.
    pub open: u64,
    /// The age of the oldest open transaction.
    pub oldest: Duration,
}

impl TransactionMetrics {
    pub(super) async fn of<B: IoBackend>(shard: &Shard<B>) -> Option<TransactionMetrics> {
        let offsets = &shard.group_coordinator()?.offsets;
        let mut metrics = TransactionMetrics::default();
        if offsets.is_serving() {
            let all = offsets.with(|offsets| offsets.transactions().clone());
            let now = shard.time().corrected_time();
            metrics.ids = all.count() as u64;
            for transaction in all.active().flat_map(|(_, state)| state.transactions()) {
                metrics.open += 1;
                metrics.oldest = metrics.oldest.max(Duration::from_millis(transaction.age_ms(now)));
                if metrics.open.is_multiple_of(YIELD_EVERY_TRANSACTIONS) {
                    shard.backend().yield_now().await;
                }
            }
        }
        Some(metrics)
    }
}
