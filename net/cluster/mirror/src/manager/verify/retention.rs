//! What one side's settings allow it to have deleted. No I/O.

use flumen_model::UnixMillis;
use flumen_model::node::topic::{DEAD_LETTER_PREFIX, TopicSettings};

/// The two sides' clocks may differ by this much.
const CLOCK_MARGIN_MS: u64 = 60_000;

/// The rule by which one side moves a topic's log start offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retention {
    Forever,
    /// It deletes records of this age, in milliseconds.
    Age(u64),
    /// It deletes by size, and the partition may have reached the limit. So a record of any age may be gone.
    Size,
    /// The topic's consumers delete what they have finished.
    Consumed,
}

impl Retention {
    /// The rule of the side with the settings `own`. The copy of a queue is a plain topic, which follows the
    /// log start offset of its `source`. `bytes` is the size of the copy, if it is known.
    pub(super) fn of(
        topic: &str,
        own: &TopicSettings,
        source: &TopicSettings,
        bytes: Option<u64>,
    ) -> Retention {
        // A size limit leaves at least that size, and the copy has all that the side with the later start has. The
        // margin is for its lag and its rewritten markers.
        let may_have_reached =
            |limit: u64| own.is_compacted() || bytes.is_none_or(|bytes| bytes >= limit - limit / 64);
        if source.is_queue() || topic.starts_with(DEAD_LETTER_PREFIX) || topic.ends_with("-repartition") {
            Retention::Consumed
        } else if !own.deletes_by_retention() {
            Retention::Forever
        } else if own.retention_bytes().is_some_and(may_have_reached) {
            Retention::Size
        } else {
            own.retention_ms().map_or(Retention::Forever, Retention::Age)
        }
    }

    /// Whether this rule may have deleted a record with this timestamp.
    pub(super) fn explains(self, timestamp: UnixMillis, now: UnixMillis) -> bool {
        match self {
            Retention::Forever => false,
            Retention::Size | Retention::Consumed => true,
            Retention::Age(limit) => {
                // A record from the future may expire by the time of its append.
                let is_future = timestamp.0 > now.0.saturating_add_unsigned(CLOCK_MARGIN_MS);
                is_future || now.0.abs_diff(timestamp.0).saturating_add(CLOCK_MARGIN_MS) >= limit
            }
        }
    }
}
