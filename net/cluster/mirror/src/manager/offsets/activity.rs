//! Whether a group's offsets still move at the source. A commit that repeats the last one is no movement.

use super::GroupOutcome;
use crate::api::GroupState;
use crate::manager::status::QUIET;
use flumen_model::Mono;
use std::collections::BTreeMap;
use std::time::Duration;

/// Kafka's consumers commit every 5 s by default.
pub(in crate::manager) const QUIET_WITH_MEMBERS: Duration = Duration::from_secs(6);

/// A digest of a group's offsets in one topic.
pub(super) fn digest(offsets: impl Iterator<Item = (i32, i64)>) -> u64 {
    let of = |(partition, offset): (i32, i64)| {
        (offset as u64 + 1).wrapping_mul((partition as u64 * 2 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15))
    };
    offsets.filter(|(partition, offset)| *partition >= 0 && *offset >= 0).map(of).fold(0, u64::wrapping_add)
}

#[derive(Clone, Copy)]
struct Observation {
    digest: u64,
    since: Mono,
    is_first: bool,
}

/// By topic.
#[derive(Clone, Default)]
pub(super) struct Activity(BTreeMap<String, Observation>);

impl Activity {
    pub(super) fn observe(
        &mut self,
        topic: &str,
        digest: u64,
        has_members: bool,
        now: Mono,
        outcome: &mut GroupOutcome,
    ) {
        let last =
            self.0.entry(topic.to_owned()).or_insert(Observation { digest, since: now, is_first: true });
        if last.digest != digest {
            *last = Observation { digest, since: now, is_first: false };
        }
        if now.since(last.since) < if has_members { QUIET_WITH_MEMBERS } else { QUIET } {
            outcome.unsettled.insert(topic.to_owned());
            if !last.is_first {
                outcome.set(GroupState::Active);
            }
        }
    }
}
