//! Topic settings as the command line shows them.

use crate::args::values::KeyValue;
use crate::print::units;
use flumen_admin::tiering;
use flumen_model::node::limits::Limits;
use flumen_model::node::topic::{
    CLEANUP_POLICY, COMPACTION_KEYS, Effective, SETTINGS, TIERING_KEYS, TopicSettings, includes_compact,
};
use flumen_model::{Code, Error};
use serde::Serialize;
use std::time::Duration;

#[derive(Serialize)]
pub(super) struct Setting {
    pub(super) key: &'static str,
    /// `None` if the node's limits determine the value.
    pub(super) value: Option<String>,
    /// What the node's limits give, where the node reports it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) node_value: Option<String>,
    pub(super) source: &'static str,
    pub(super) about: &'static str,
}

/// The built-in default of every setting, and whether it is independent of the node's limits.
fn built_in() -> impl Iterator<Item = (Effective, bool)> {
    let none = TopicSettings::default();
    let other_limits = Limits { segment_bytes: 1, batch_bytes_max: 1, ..Limits::small() };
    let defaults = none.effective(&Limits::production()).into_iter().zip(none.effective(&other_limits));
    defaults.map(|(one, other)| {
        let is_known = one.value == other.value;
        (one, is_known)
    })
}

/// A setting's built-in default, unless the node's limits determine it.
pub(super) fn default_of(key: &str) -> Option<String> {
    built_in().find(|(one, is_known)| one.key == key && *is_known).map(|(one, _)| one.value)
}

/// Every setting with its effective value. Values that depend on the node's limits are not known here.
pub(super) fn effective(set: &[(String, String)]) -> Vec<Setting> {
    let is_compacted = set.iter().any(|(key, value)| key == CLEANUP_POLICY && includes_compact(value));
    let is_tiered = tiering::is_tiered(set);
    let setting = |(one, is_known): (Effective, bool)| {
        // Shown as the node reports it: the node may hold values that this version does not accept.
        let set = set.iter().find(|(key, _)| key == one.key).map(|(_, value)| value.clone());
        let source = match set {
            Some(_) => "topic",
            None if is_known => "default",
            None => "node",
        };
        let applies = one.has_effect
            && (is_compacted || !COMPACTION_KEYS.contains(&one.key))
            && (is_tiered || !TIERING_KEYS.contains(&one.key));
        (applies || set.is_some()).then(|| Setting {
            key: one.key,
            value: set.or_else(|| is_known.then_some(one.value)),
            node_value: None,
            source,
            about: one.about,
        })
    };
    built_in().filter_map(setting).collect()
}

/// A value, followed by its meaning if that is hard to see: `1073741824 (1.0 GiB)`.
pub(super) fn readable(key: &str, value: &str) -> String {
    let meaning = match value.parse::<i64>() {
        Ok(-1) if key == "retention.ms" => "forever".to_owned(),
        Ok(-1) if key == "retention.bytes" => "unlimited".to_owned(),
        Ok(i64::MAX) => "unlimited".to_owned(),
        Ok(ms @ 60_000..) if key.ends_with(".ms") => units::duration(Duration::from_millis(ms as u64)),
        Ok(bytes @ 1024..) if key.ends_with(".bytes") => units::bytes(bytes as u64),
        _ if value.is_empty() => return "none".to_owned(),
        _ => return value.to_owned(),
    };
    format!("{value} ({meaning})")
}

/// Replaces the refusal of a duration or size. The node asks for a plain number, because only the command
/// line knows units.
pub(super) fn with_unit_hint(error: Error, set: &[KeyValue]) -> Error {
    match set.iter().find_map(unit_hint) {
        Some(hint) if error.code == Code::InvalidSetting => Error::new(error.code, hint),
        _ => error,
    }
}

fn unit_hint(KeyValue { key, value }: &KeyValue) -> Option<String> {
    let is_plain = value.is_empty() || value.parse::<i128>().is_ok();
    if is_plain || SETTINGS.iter().all(|setting| setting.key != key) {
        return None;
    }
    let expected = match key.rsplit('.').next()? {
        "ms" => "milliseconds, or a duration in ms, s, m, h, d or w, such as 7d or 365d",
        "bytes" => "bytes, or a size such as 500MB or 1GiB",
        _ => return None,
    };
    let unlimited = if key.starts_with("retention.") { "; -1 is unlimited" } else { "" };
    Some(format!("{key} cannot be \"{value:.64}\"; it must be {expected}{unlimited}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_is_no_longer_accepted_is_shown_as_the_node_reports_it() {
        let key = "message.timestamp.before.max.ms";
        let shown = effective(&[(key.to_owned(), "-2".to_owned())]);
        let setting = shown.iter().find(|setting| setting.key == key).unwrap();
        assert_eq!((setting.value.as_deref(), setting.source), (Some("-2"), "topic"));
    }
}
