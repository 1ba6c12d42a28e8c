//! The ways in which new settings delete records that the old ones keep.

use crate::print::units;
use flumen_model::node::topic::TopicSettings;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deletion {
    /// A lower limit on the age, in milliseconds.
    Age(u64),
    /// A lower limit on a partition's bytes.
    Size(u64),
    /// Compaction begins, or spares fewer records.
    Compaction,
    /// The topic becomes a queue.
    Queue,
    /// The time to live starts for the jobs that wait behind a scheduled one.
    BlockedJobs,
    /// Tiering ends.
    Remote,
}

impl Deletion {
    pub(super) fn between(old: &TopicSettings, new: &TopicSettings) -> Vec<Deletion> {
        let mut deletions = Vec::new();
        deletions.extend(lowered(age_limit(old), age_limit(new)).map(Deletion::Age));
        deletions.extend(lowered(size_limit(old), size_limit(new)).map(Deletion::Size));
        if compacts_more(old, new) {
            deletions.push(Deletion::Compaction);
        }
        if new.is_queue() && !old.is_queue() {
            deletions.push(Deletion::Queue);
        }
        if old.orders_by_key() && old.schedules_jobs() && !new.orders_by_key() && age_limit(new).is_some() {
            deletions.push(Deletion::BlockedJobs);
        }
        if old.is_tiered() && new.deletes_remote_records() {
            deletions.push(Deletion::Remote);
        }
        deletions
    }

    /// The records that it deletes.
    pub(super) fn text(self) -> String {
        match self {
            Deletion::Age(ms) => format!("records older than {}", units::duration(Duration::from_millis(ms))),
            Deletion::Size(bytes) => format!(
                "a partition's oldest records beyond {}, in whole closed segments; to free space at once, lower \
                 retention.ms or run `flumen topic trim`",
                units::bytes(bytes)
            ),
            Deletion::Compaction => "replaced values, tombstones and records without a key".to_owned(),
            Deletion::Queue => "records that the group with the topic's name has consumed".to_owned(),
            Deletion::BlockedJobs => {
                "jobs behind a scheduled one, unless they run within retention.ms".to_owned()
            }
            Deletion::Remote => "records that are only in the object store".to_owned(),
        }
    }
}

/// The new limit, if it is lower. `None` is unlimited.
fn lowered(old: Option<u64>, new: Option<u64>) -> Option<u64> {
    new.filter(|new| old.is_none_or(|old| *new < old))
}

fn age_limit(settings: &TopicSettings) -> Option<u64> {
    settings.retention_ms().filter(|_| settings.deletes_by_retention())
}

/// A full queue refuses producers instead of deleting jobs.
fn size_limit(settings: &TopicSettings) -> Option<u64> {
    settings.retention_bytes().filter(|_| settings.deletes_by_retention() && !settings.is_queue())
}

fn compacts_more(old: &TopicSettings, new: &TopicSettings) -> bool {
    let Some(new) = new.compaction() else { return false };
    let Some(old) = old.compaction() else { return true };
    new.lag_ms_min < old.lag_ms_min || lowered(old.delete_retention_ms, new.delete_retention_ms).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ending_tiering_deletes_records_only_with_the_permission() {
        for (permission, expected) in [("true", &[Deletion::Remote][..]), ("false", &[])] {
            let pairs = [("remote.storage.enable", "true"), ("remote.log.delete.on.disable", permission)];
            let old = TopicSettings::default().altered(pairs).unwrap();
            assert_eq!(Deletion::between(&old, &old.clone().without_tiering()), expected);
        }
    }
}
