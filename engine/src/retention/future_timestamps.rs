//! The warning about producers whose records are rejected for a timestamp far in the future. A producer that
//! ignores errors would lose them unnoticed.

use super::RetentionEnforcer;
use flumen_io::IoBackend;
use flumen_model::batch::BatchView;
use flumen_model::node::limits::FUTURE_TIMESTAMP_MS;
use flumen_model::node::topic::Timestamps;
use flumen_model::{RaftGroupId, UnixMillis};
use std::net::SocketAddr;
use std::time::Duration;

/// Each shard logs at most one warning in this time.
const WARN_EVERY: Duration = Duration::from_secs(60);

impl<B: IoBackend> RetentionEnforcer<B> {
    /// Logs a warning if a batch that a client produces is stamped more than an hour ahead and its topic
    /// rejects that. The partition may be on any shard or node. `client` returns the client's id and address.
    pub fn warn_of_future_timestamp(
        &self,
        partition: RaftGroupId,
        batch: &[u8],
        client: impl FnOnce() -> (String, SocketAddr),
    ) {
        let Ok(batch) = BatchView::parse(batch) else { return };
        let newest = batch.max_timestamp().0.max(batch.base_timestamp().0);
        // The previous append's clock reading clears nearly every batch, which saves reading the clock again.
        if newest.saturating_sub(self.shard.time.last_timestamp.get().0) <= FUTURE_TIMESTAMP_MS {
            return;
        }
        let ahead_ms = newest.saturating_sub(self.shard.time.timestamp().0);
        if ahead_ms <= FUTURE_TIMESTAMP_MS {
            return;
        }
        let now = self.shard.backend.now();
        let warned_at = &self.future_timestamp_warned_at;
        let view = self.shard.view();
        if warned_at.get().is_some_and(|at| now.since(at) < WARN_EVERY) {
            return;
        }
        let Some((topic, partition)) = view.partition(partition) else { return };
        let settings = topic.settings.over(&self.shard.topic_defaults);
        if settings.timestamps() == Timestamps::CreateTime
            && self.shard.time.is_too_far_ahead(UnixMillis(newest), &settings)
        {
            warned_at.set(Some(now));
            let (client_id, address) = client();
            tracing::warn!(
                topic = %topic.name,
                partition = partition.number.0,
                ?client_id,
                %address,
                ahead_ms,
                "rejecting a record whose timestamp is more than an hour in the future; fix the producer's \
                 clock or unit, or accept such records with `flumen topic alter {} --set \
                 message.timestamp.after.max.ms=-1`",
                topic.name
            );
        }
    }
}
