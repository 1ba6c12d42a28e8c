//! Settings of a consumer group, under Kafka's names. They apply to members with `group.protocol=consumer`;
//! members of the classic protocol bring their own timeouts.

use flumen_model::node::limits::{CONSUMER_HEARTBEAT_MS, CONSUMER_SESSION_MS};
use flumen_model::node::topic::Change;
use flumen_model::{Code, Error, Result};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The prefix of the keys of all consumer group settings.
pub const CONSUMER_SETTINGS_PREFIX: &str = "consumer.";
const HEARTBEAT: &str = "consumer.heartbeat.interval.ms";
const SESSION: &str = "consumer.session.timeout.ms";
/// Native members rely on the default session timeout, and on several heartbeats within it. Kafka has the
/// same minimum session timeout and maximum heartbeat interval.
const SESSION_MS: RangeInclusive<i32> = CONSUMER_SESSION_MS..=3_600_000;
const HEARTBEAT_MS: RangeInclusive<i32> = 100..=15_000;

/// One setting. All are milliseconds.
#[derive(Debug)]
pub struct ConsumerSetting {
    /// Its name.
    pub key: &'static str,
    /// What it does.
    pub about: &'static str,
    /// Its default.
    pub default: i32,
    range: RangeInclusive<i32>,
}

/// All settings.
pub static CONSUMER_SETTINGS: [ConsumerSetting; 3] = [
    ConsumerSetting {
        key: "consumer.assignment.interval.ms",
        about: "Has no effect: a new assignment is computed as soon as it is needed.",
        default: 0,
        range: 0..=i32::MAX,
    },
    ConsumerSetting {
        key: HEARTBEAT,
        about: "The time between heartbeats of a member. If it is not set, the coordinator chooses up to the \
            default.",
        default: CONSUMER_HEARTBEAT_MS.1,
        range: HEARTBEAT_MS,
    },
    ConsumerSetting {
        key: SESSION,
        about: "The coordinator removes a member that sends no heartbeat for this long.",
        default: CONSUMER_SESSION_MS,
        range: SESSION_MS,
    },
];

/// The values that are set for one group, by key.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerSettings(pub Vec<(String, i32)>);

impl ConsumerSettings {
    /// The value that is set for a key.
    pub fn get(&self, key: &str) -> Option<i32> {
        self.0.iter().find(|(known, _)| known == key).map(|(_, value)| *value)
    }

    /// These settings after some updates; `None` restores the default.
    pub fn updated(&self, updates: &[(String, Option<i32>)]) -> ConsumerSettings {
        let old = self.0.iter().map(|(key, value)| (key, Some(*value)));
        let all: BTreeMap<_, _> = old.chain(updates.iter().map(|(key, value)| (key, *value))).collect();
        ConsumerSettings(all.into_iter().filter_map(|(key, value)| Some((key.clone(), value?))).collect())
    }

    /// Validates a client's changes, and returns the updates that differ from these settings.
    ///
    /// # Errors
    /// [`Code::InvalidSetting`] for an unknown key or a value out of range.
    pub fn updates_for(&self, changes: &[(String, Change)]) -> Result<Vec<(String, Option<i32>)>> {
        let mut updates = BTreeMap::new();
        for (key, change) in changes {
            let value = match change {
                Change::Unset => None,
                Change::Set(value) => Some(parse(key, value)?),
                Change::Append(_) | Change::Subtract(_) => {
                    return Err(invalid(format!("{key:.64} is not a list; use the set operation")));
                }
            };
            updates.insert(key, value);
        }
        let changed = updates.into_iter().filter(|(key, value)| self.get(key) != *value);
        Ok(changed.map(|(key, value)| (key.clone(), value)).collect())
    }

    pub(super) fn session_ms(&self) -> i32 {
        self.get(SESSION).unwrap_or(CONSUMER_SESSION_MS)
    }

    pub(super) fn heartbeat_ms(&self) -> Option<i32> {
        self.get(HEARTBEAT)
    }
}

fn parse(key: &str, value: &str) -> Result<i32> {
    let Some(ConsumerSetting { range, .. }) = CONSUMER_SETTINGS.iter().find(|setting| setting.key == key)
    else {
        let keys = CONSUMER_SETTINGS.each_ref().map(|setting| setting.key).join(", ");
        return Err(invalid(format!("unknown consumer group setting {key:.64}; valid settings are {keys}")));
    };
    let value = value.trim().parse().ok().filter(|value| range.contains(value));
    value.ok_or_else(|| invalid(format!("{key} must be {} to {}", range.start(), range.end())))
}

fn invalid(message: String) -> Error {
    Error::new(Code::InvalidSetting, message)
}
