//! The settings of a share group, under Kafka's names: validation and interpretation.

use super::ShareGroup;
use crate::shares::{Rules, Start, Terms};
use flumen_model::node::limits::{CONSUMER_HEARTBEAT_MS, CONSUMER_SESSION_MS, SHARE_GROUP_WINDOW_RECORDS};
use flumen_model::node::topic::{Change, SettingType};
use flumen_model::{Code, Error, Result};
use std::str::FromStr;

const START: &str = "share.auto.offset.reset";
const DELIVERIES: &str = "share.delivery.count.limit";
const HEARTBEAT: &str = "share.heartbeat.interval.ms";
const ISOLATION: &str = "share.isolation.level";
const WINDOW: &str = "share.partition.max.record.locks";
const LOCK: &str = "share.record.lock.duration.ms";
const RENEW: &str = "share.renew.acknowledge.enable";
const SESSION: &str = "share.session.timeout.ms";
const HOUR_MS: u64 = 3_600_000;
/// No valid value is longer.
const VALUE_BYTES_MAX: usize = 64;

/// A setting of share groups.
#[derive(Debug)]
pub struct ShareSetting {
    /// Its name.
    pub key: &'static str,
    /// What it does.
    pub about: &'static str,
    values: Values,
}

#[derive(Debug)]
enum Values {
    Number {
        min: u64,
        max: u64,
        default_value: u64,
    },
    /// The first is the default.
    Words(&'static [&'static str]),
    Start,
}

/// All settings.
pub static SHARE_SETTINGS: [ShareSetting; 9] = [
    ShareSetting {
        key: "share.assignment.interval.ms",
        about: "Has no effect: members receive their assignment immediately.",
        values: Values::Number { min: 0, max: HOUR_MS, default_value: 0 },
    },
    ShareSetting {
        key: START,
        about: "Where the group starts in a partition that it has not consumed before. A queue's own \
             group always starts at the earliest record.",
        values: Values::Start,
    },
    ShareSetting {
        key: DELIVERIES,
        about: "The maximum number of delivery attempts for a record. If it is not set, a queue's own \
             group uses queue.deliveries.max.",
        values: Values::Number {
            min: 1,
            max: u8::MAX as u64,
            default_value: Rules::KAFKA.deliveries_max as u64,
        },
    },
    ShareSetting {
        key: HEARTBEAT,
        about: "The maximum time between heartbeats of a member, in milliseconds.",
        values: Values::Number { min: 100, max: HOUR_MS, default_value: CONSUMER_HEARTBEAT_MS.1 as u64 },
    },
    ShareSetting {
        key: ISOLATION,
        about: "Whether members get the records of open and aborted transactions. In a queue they never do.",
        values: Values::Words(&["read_uncommitted", "read_committed"]),
    },
    ShareSetting {
        key: WINDOW,
        about: "The maximum distance, in offsets, from a partition's first unacknowledged record to its \
             last acquired one.",
        values: Values::Number {
            min: 1,
            max: SHARE_GROUP_WINDOW_RECORDS.1,
            default_value: Rules::KAFKA.window,
        },
    },
    ShareSetting {
        key: LOCK,
        about: "How long a member holds an acquired record, in milliseconds. If it is not set, a queue's \
             own group uses queue.lock.ms.",
        values: Values::Number {
            min: 100,
            max: 12 * HOUR_MS,
            default_value: Rules::KAFKA.lock.as_millis() as u64,
        },
    },
    ShareSetting {
        key: RENEW,
        about: "Whether members may renew the lock on acquired records.",
        values: Values::Words(&["true", "false"]),
    },
    ShareSetting {
        key: SESSION,
        about: "The coordinator removes a member that sends no heartbeat for this many milliseconds.",
        values: Values::Number { min: 1_000, max: HOUR_MS, default_value: CONSUMER_SESSION_MS as u64 },
    },
];

impl ShareSetting {
    /// The default value and its type.
    pub fn default_value(&self) -> (String, SettingType) {
        match self.values {
            Values::Number { default_value, .. } => (default_value.to_string(), SettingType::Int),
            Values::Words(["true", ..]) => (true.to_string(), SettingType::Boolean),
            Values::Words(words) => (words[0].to_owned(), SettingType::String),
            Values::Start => ("latest".to_owned(), SettingType::String),
        }
    }

    fn check(&self, value: &str) -> Result<()> {
        let (fits, expected) = match self.values {
            Values::Number { min, max, .. } => {
                (value.parse().is_ok_and(|number| (min..=max).contains(&number)), format!("{min} to {max}"))
            }
            Values::Words(words) => {
                (words.iter().any(|word| word.eq_ignore_ascii_case(value)), words.join(" or "))
            }
            Values::Start => (
                start_of(value).is_some(),
                "latest, earliest, or a duration such as by_duration:P1DT2H30M".to_owned(),
            ),
        };
        match fits && value.len() <= VALUE_BYTES_MAX {
            true => Ok(()),
            false => Err(invalid(format!("{} must be {expected}", self.key))),
        }
    }
}

impl ShareGroup {
    pub(super) fn set(&mut self, key: &str, change: &Change) -> Result<()> {
        self.settings.retain(|(known, _)| known != key);
        let value = match change {
            Change::Set(value) => value.trim(),
            Change::Unset => return Ok(()),
            Change::Append(_) | Change::Subtract(_) => {
                return Err(invalid("share group settings are not lists; use the set operation".to_owned()));
            }
        };
        let setting = SHARE_SETTINGS.iter().find(|setting| setting.key == key).ok_or_else(|| {
            let keys: Vec<_> = SHARE_SETTINGS.iter().map(|setting| setting.key).collect();
            invalid(format!(
                "unknown group setting {key:.VALUE_BYTES_MAX$}; valid settings are {}",
                keys.join(", ")
            ))
        })?;
        setting.check(value)?;
        self.settings.push((key.to_owned(), value.to_owned()));
        Ok(())
    }

    /// The explicit value of a setting.
    pub fn setting(&self, key: &str) -> Option<&str> {
        self.settings.iter().find(|(known, _)| known == key).map(|(_, value)| value.as_str())
    }

    fn number<T: FromStr>(&self, key: &str) -> Option<T> {
        self.setting(key)?.parse().ok()
    }

    /// The settings that partition leaders need.
    pub fn terms(&self) -> Terms {
        Terms {
            start: self.setting(START).and_then(start_of).unwrap_or_default(),
            lock_ms: self.number(LOCK),
            deliveries_max: self.number(DELIVERIES),
            window: self.number(WINDOW),
            reads_committed: self
                .setting(ISOLATION)
                .is_some_and(|level| level.eq_ignore_ascii_case("read_committed")),
        }
    }

    /// Whether members may renew their locks.
    pub fn may_renew(&self) -> bool {
        self.setting(RENEW).is_none_or(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(super) fn session_ms(&self) -> i32 {
        self.number(SESSION).unwrap_or(CONSUMER_SESSION_MS)
    }

    /// At most a third of the session timeout, so that one lost heartbeat does not end a session.
    pub(super) fn heartbeat_ms_max(&self) -> i32 {
        self.number(HEARTBEAT).unwrap_or(CONSUMER_HEARTBEAT_MS.1).min(self.session_ms() / 3)
    }
}

fn start_of(value: &str) -> Option<Start> {
    match value.to_ascii_lowercase().as_str() {
        "latest" => Some(Start::Latest),
        "earliest" => Some(Start::Earliest),
        other => duration_ms(other.strip_prefix("by_duration:p")?).map(Start::Ago),
    }
}

/// Parses an ISO 8601 duration after its `P`, with days as the largest unit.
fn duration_ms(text: &str) -> Option<u64> {
    let (days, time) = text.split_once('t').unwrap_or((text, ""));
    let mut sum = None;
    for (mut rest, units) in
        [(days, &[('d', 24 * HOUR_MS)][..]), (time, &[('h', HOUR_MS), ('m', 60_000), ('s', 1_000)])]
    {
        for (unit, ms) in units {
            let Some((number, behind)) = rest.split_once(*unit) else { continue };
            let number = number.parse::<f64>().ok().filter(|number| number.is_finite() && *number >= 0.0)?;
            sum = Some(sum.unwrap_or(0.0) + number * *ms as f64);
            rest = behind;
        }
        if !rest.is_empty() {
            return None;
        }
    }
    sum.map(|ms| ms as u64)
}

fn invalid(message: String) -> Error {
    Error::new(Code::InvalidSetting, message)
}
