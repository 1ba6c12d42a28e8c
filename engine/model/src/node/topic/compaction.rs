//! The cleanup policy and the settings of compaction. Kafka's ranges apply only to a compacted topic, because
//! earlier releases stored these settings with any value.

use super::TopicSettings;
use super::keys::{Key, RATIO_SCALE, SETTINGS, items};
use crate::error::{Code, Error, Result};

/// The key of the cleanup policy.
pub const CLEANUP_POLICY: &str = "cleanup.policy";

/// The settings that apply only to a compacted topic.
pub const COMPACTION_KEYS: [&str; 4] =
    ["delete.retention.ms", "max.compaction.lag.ms", "min.cleanable.dirty.ratio", "min.compaction.lag.ms"];

/// The cleanup policies, by stored value. Both orders are stored, because tools compare the text with what
/// they set.
pub(super) const POLICIES: [&str; 4] = ["delete", "compact", "compact,delete", "delete,compact"];
const DELETE_ONLY: i64 = 0;
const COMPACT_ONLY: i64 = 1;

/// Whether a value of `cleanup.policy` includes `compact`.
pub fn includes_compact(policy: &str) -> bool {
    items(policy).any(|item| item == "compact")
}

/// Whether a value of `cleanup.policy` includes `delete`.
pub fn includes_delete(policy: &str) -> bool {
    items(policy).any(|item| item == "delete")
}

/// The stored value of a list of policies. Repetitions are ignored.
pub(super) fn parse_policy(text: &str) -> Option<i64> {
    let first = items(text).next()?;
    let second = items(text).find(|item| *item != first);
    if items(text).any(|item| item != first && Some(item) != second) {
        return None;
    }
    let is_same = |policy: &&str| items(policy).eq(std::iter::once(first).chain(second));
    POLICIES.iter().position(is_same).map(|index| index as i64)
}

/// The effective settings of a compacted topic. A stored value outside Kafka's range has the meaning that
/// removes the fewest records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionSettings {
    /// `min.cleanable.dirty.ratio`, from 0 to 1,000,000.
    pub dirty_ratio_millionths: u32,
    /// `min.compaction.lag.ms`.
    pub lag_ms_min: u64,
    /// `max.compaction.lag.ms`, which is never below the minimum. `None` is unlimited.
    pub lag_ms_max: Option<u64>,
    /// `delete.retention.ms`. `None` keeps tombstones forever.
    pub delete_retention_ms: Option<u64>,
}

impl CompactionSettings {
    /// Whether the share of dirty bytes exceeds the ratio. A partition that is entirely dirty always does.
    pub fn is_dirty_enough(&self, dirty_bytes: u64, total_bytes: u64) -> bool {
        let threshold = u128::from(total_bytes) * u128::from(self.dirty_ratio_millionths);
        u128::from(dirty_bytes) * RATIO_SCALE as u128 > threshold
            || (dirty_bytes > 0 && dirty_bytes >= total_bytes)
    }
}

impl TopicSettings {
    /// Whether the topic is compacted. A queue never is, even if concurrent changes gave it that policy.
    #[inline]
    pub fn is_compacted(&self) -> bool {
        self.names_compact() && !self.is_queue()
    }

    /// Whether `cleanup.policy` includes `compact`, which earlier releases cannot read.
    pub fn names_compact(&self) -> bool {
        self.set[Key::CleanupPolicy as usize].is_some_and(|policy| policy != DELETE_ONLY)
    }

    /// Whether `cleanup.policy` includes `delete`, so that `retention.ms` and `retention.bytes` apply.
    pub fn deletes_by_retention(&self) -> bool {
        self.set[Key::CleanupPolicy as usize] != Some(COMPACT_ONLY)
    }

    /// The settings of compaction; `None` unless the topic is compacted.
    pub fn compaction(&self) -> Option<CompactionSettings> {
        let limit = |key, min| Some(self.value(key, None)).filter(|ms| (min..i64::MAX).contains(ms));
        self.is_compacted().then(|| {
            let lag_ms_min = self.value(Key::MinCompactionLagMs, None).max(0) as u64;
            CompactionSettings {
                dirty_ratio_millionths: self.value(Key::MinCleanableDirtyRatio, None) as u32,
                lag_ms_min,
                lag_ms_max: limit(Key::MaxCompactionLagMs, 1).map(|ms| lag_ms_min.max(ms as u64)),
                delete_retention_ms: limit(Key::DeleteRetentionMs, 0).map(|ms| ms as u64),
            }
        })
    }

    /// Checks the complete settings of a topic if its policy includes `compact`.
    ///
    /// # Errors
    /// [`Code::InvalidSetting`], which names the setting and its value: the topic may have had it for a long
    /// time.
    pub fn check_compaction(&self) -> Result<()> {
        if !self.names_compact() {
            return Ok(());
        }
        let invalid = |message: String| Err(Error::new(Code::InvalidSetting, message));
        if self.is_queue() {
            return invalid(
                "a queue cannot be compacted, because that would remove records before they are \
                 delivered; use cleanup.policy=delete or queue=false"
                    .to_owned(),
            );
        }
        for (key, min) in
            [(Key::DeleteRetentionMs, 0), (Key::MinCompactionLagMs, 0), (Key::MaxCompactionLagMs, 1)]
        {
            let (name, value) = (SETTINGS[key as usize].key, self.value(key, None));
            if value < min {
                return invalid(format!(
                    "{name} is {value}, but a compacted topic needs at least {min}; set a valid value or \
                     unset it in the same request"
                ));
            }
        }
        let (min, max) =
            (self.value(Key::MinCompactionLagMs, None), self.value(Key::MaxCompactionLagMs, None));
        if min > max {
            return invalid(format!(
                "min.compaction.lag.ms ({min}) exceeds max.compaction.lag.ms ({max}); change one of them in \
                 the same request"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::topic::Change;
    use bytes::BytesMut;

    const COMPACT: (&str, &str) = (CLEANUP_POLICY, "compact");

    fn settings(pairs: &[(&str, &str)]) -> TopicSettings {
        TopicSettings::default().altered(pairs.iter().copied()).unwrap()
    }

    fn policy(settings: &TopicSettings) -> String {
        settings.pairs().find(|(key, _)| *key == CLEANUP_POLICY).unwrap().1
    }

    #[test]
    fn a_policy_keeps_its_order_and_its_stored_value() {
        for (text, shown, stored, is_compacted, deletes) in [
            ("delete", "delete", 0, false, true),
            ("compact", "compact", 1, true, false),
            ("compact,delete", "compact,delete", 2, true, true),
            (" delete, compact ", "delete,compact", 3, true, true),
            ("compact,compact,", "compact", 1, true, false),
            ("delete,compact,delete", "delete,compact", 3, true, true),
        ] {
            let set = settings(&[(CLEANUP_POLICY, text)]);
            let mut bytes = BytesMut::new();
            set.encode(&mut bytes);
            assert_eq!(bytes[..], [1, 1, 7, stored, 0, 0, 0, 0, 0, 0, 0], "{text}");
            let (set, _) = TopicSettings::decode(&bytes).unwrap();
            assert_eq!(policy(&set), shown);
            assert_eq!((set.is_compacted(), set.deletes_by_retention()), (is_compacted, deletes), "{text}");
            assert_eq!((includes_compact(text), includes_delete(text)), (is_compacted, deletes), "{text}");
        }
        for text in ["Compact", "compact delete", "compact,delete,x", "[compact,delete]", "none"] {
            let error = TopicSettings::default().set(CLEANUP_POLICY, text).unwrap_err();
            assert!(
                error.code == Code::InvalidSetting && error.message.contains("compact,delete"),
                "{error}"
            );
        }
        let unknown = TopicSettings::decode(&[1, 1, 7, 4, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(unknown.unwrap_err().code, Code::Unsupported);
    }

    #[test]
    fn policies_are_appended_and_subtracted_as_in_kafka() {
        let append = |text: &str| Change::Append(text.into());
        let subtract = |text: &str| Change::Subtract(text.into());
        for (before, change, after) in [
            ("", append("compact"), Some("delete,compact")),
            ("", subtract("compact"), Some("delete")),
            ("compact", append("delete"), Some("compact,delete")),
            ("compact", append("compact"), Some("compact")),
            ("compact,delete", append("delete,compact"), Some("compact,delete")),
            ("delete,compact", subtract("delete"), Some("compact")),
            ("compact,delete", subtract("compact"), Some("delete")),
            // Falling back to the default would delete the records by age.
            ("compact", subtract("compact"), None),
            ("compact", append("archive"), None),
        ] {
            let changes = [(CLEANUP_POLICY.to_owned(), change)];
            let changed = settings(&[(CLEANUP_POLICY, before)]).changed(&TopicSettings::default(), &changes);
            assert_eq!(changed.ok().as_ref().map(policy).as_deref(), after, "{before} {changes:?}");
        }
    }

    #[test]
    fn ranges_apply_only_to_a_compacted_topic() {
        for odd in [
            &[("delete.retention.ms", "-1")][..],
            &[("min.compaction.lag.ms", "-2")],
            &[("max.compaction.lag.ms", "0")],
            &[("min.compaction.lag.ms", "6"), ("max.compaction.lag.ms", "5")],
            &[("queue", "true")],
        ] {
            assert_eq!((settings(odd).check_compaction(), settings(odd).compaction()), (Ok(()), None));
            let error = settings(odd).altered([COMPACT]).unwrap().check_compaction().unwrap_err();
            assert!(error.code == Code::InvalidSetting && error.message.contains(odd[0].0), "{error}");
        }
        let lowest =
            [("delete.retention.ms", "0"), ("min.compaction.lag.ms", "1"), ("max.compaction.lag.ms", "1")];
        assert_eq!(settings(&lowest).altered([COMPACT]).unwrap().check_compaction(), Ok(()));
    }

    #[test]
    fn values_that_escaped_the_check_remove_the_fewest_records() {
        let of = |pairs: &[(&str, &str)]| settings(pairs).altered([COMPACT]).unwrap().compaction();
        let defaults = CompactionSettings {
            dirty_ratio_millionths: 500_000,
            lag_ms_min: 0,
            lag_ms_max: None,
            delete_retention_ms: Some(86_400_000),
        };
        assert_eq!(of(&[]), Some(defaults));
        let odd =
            [("delete.retention.ms", "-1"), ("min.compaction.lag.ms", "-2"), ("max.compaction.lag.ms", "0")];
        assert_eq!(of(&odd), Some(CompactionSettings { delete_retention_ms: None, ..defaults }));
        let crossed = [("min.compaction.lag.ms", "6"), ("max.compaction.lag.ms", "5")];
        assert_eq!(of(&crossed), Some(CompactionSettings { lag_ms_min: 6, lag_ms_max: Some(6), ..defaults }));
        assert_eq!(of(&[("queue", "true")]), None);
    }

    #[test]
    fn the_dirty_share_must_exceed_the_ratio() {
        for (ratio, dirty, total, expected) in [
            ("0.5", 50, 100, false),
            ("0.5", 51, 100, true),
            ("0", 0, 0, false),
            ("0", 1, u64::MAX, true),
            ("4.0E-4", 5, 10_000, true),
            ("1", 99, 100, false),
            ("1", 100, 100, true),
        ] {
            let set = settings(&[COMPACT, ("min.cleanable.dirty.ratio", ratio)]).compaction().unwrap();
            assert_eq!(set.is_dirty_enough(dirty, total), expected, "{ratio} {dirty} {total}");
        }
    }
}
