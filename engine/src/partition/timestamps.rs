//! Validation of producer timestamps.

use crate::retention::ShardTime;
use flumen_io::IoBackend;
use flumen_model::batch::Times;
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, Error, Result, UnixMillis};

/// Rejects timestamps that differ from the node's clock by more than the topic allows (KIP-937). Records
/// without a timestamp pass.
pub(super) fn check<B: IoBackend>(
    times: Times,
    now: UnixMillis,
    time: &ShardTime<B>,
    settings: &TopicSettings,
) -> Result<()> {
    // A negative distance is on the other side of the clock, and the other limit applies to it.
    let is_over = |ms: i64, ms_max: u64| u64::try_from(ms).is_ok_and(|ms| ms > ms_max);
    let ahead = times.newest.0.saturating_sub(now.0);
    let behind = now.0.saturating_sub(times.oldest.0);
    let after_max = settings.timestamp_after_ms_max();
    let before_max = settings.timestamp_before_ms_max();

    let message = if is_over(ahead, after_max) && time.is_too_far_ahead(times.newest, settings) {
        format!(
            "a record's timestamp {} is {ahead} ms ahead of the node's clock, and \
             message.timestamp.after.max.ms is {after_max}; send milliseconds since 1970, synchronize the \
             clocks, or raise the setting",
            times.newest
        )
    } else if is_over(behind, before_max) {
        format!(
            "a record's timestamp {} is {behind} ms behind the node's clock, and \
             message.timestamp.before.max.ms is {before_max}; send milliseconds since 1970, or raise \
             the setting",
            times.oldest
        )
    } else {
        return Ok(());
    };
    Err(Error::new(Code::InvalidTimestamp, message))
}
