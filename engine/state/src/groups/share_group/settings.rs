//! The settings of a share group, by Kafka's names: what each may be, and what they say.

use super::ShareGroup;
use crate::shares::{Rules, Start, Terms};
use flumen_model::node::limits::{CONSUMER_HEARTBEAT_MS, CONSUMER_SESSION_MS, SHARE_GROUP_WINDOW_RECORDS};
use flumen_model::node::topic::{Change, SettingType};
use flumen_model::{Code, Error, Result};
use std::str::FromStr;

const START: &str = "share.auto.offset.reset";
const DELIVERIES: &str = "share.delivery.count.limit";
const HEARTBEAT: &str = "share.heartbeat.interval.ms";
const WINDOW: &str = "share.partition.max.record.locks";
const LOCK: &str = "share.record.lock.duration.ms";
const RENEW: &str = "share.renew.acknowledge.enable";
const SESSION: &str = "share.session.timeout.ms";
const HOUR_MS: u64 = 3_600_000;
/// No value that means something is longer.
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

/// All of them.
pub static SHARE_SETTINGS: [ShareSetting; 9] = [
    ShareSetting {
        key: "share.assignment.interval.ms",
        about: "Changes nothing: members get their partitions at once.",
        values: Values::Number { min: 0, max: HOUR_MS, default_value: 0 },
    },
    ShareSetting {
        key: START,
        about: "Where the group begins in a partition that is new to it. A queue's own group begins with all that is there.",
        values: Values::Start,
    },
    ShareSetting {
        key: DELIVERIES,
        about: "So often a record is delivered before it is given up. Without it a queue's own group follows queue.deliveries.max.",
        values: Values::Number {
            min: 1,
            max: u8::MAX as u64,
            default_value: Rules::KAFKA.deliveries_max as u64,
        },
    },
    ShareSetting {
        key: HEARTBEAT,
        about: "Members are to be heard of at least once in this many milliseconds.",
        values: Values::Number { min: 100, max: HOUR_MS, default_value: CONSUMER_HEARTBEAT_MS.1 as u64 },
    },
    ShareSetting {
        key: "share.isolation.level",
        about: "Changes nothing: there are no transactions.",
        values: Values::Words(&["read_uncommitted", "read_committed"]),
    },
    ShareSetting {
        key: WINDOW,
        about: "Offsets from the first record of a partition that is not settled to the last that is lent.",
        values: Values::Number {
            min: 1,
            max: SHARE_GROUP_WINDOW_RECORDS.1,
            default_value: Rules::KAFKA.window,
        },
    },
    ShareSetting {
        key: LOCK,
        about: "A member has a record for this many milliseconds. Without it a queue's own group follows queue.lock.ms.",
        values: Values::Number {
            min: 100,
            max: 12 * HOUR_MS,
            default_value: Rules::KAFKA.lock.as_millis() as u64,
        },
    },
    ShareSetting {
        key: RENEW,
        about: "Whether members may ask for more time.",
        values: Values::Words(&["true", "false"]),
    },
    ShareSetting {
        key: SESSION,
        about: "A member is gone when it was not heard of for this many milliseconds.",
        values: Values::Number { min: 1_000, max: HOUR_MS, default_value: CONSUMER_SESSION_MS as u64 },
    },
];

impl ShareSetting {
    /// What holds when nothing is set, and its type.
    pub fn default_value(&self) -> (String, SettingType) {
        match self.values {
            Values::Number { default_value, .. } => (default_value.to_string(), SettingType::Int),
            Values::Words(["true", ..]) => (true.to_string(), SettingType::Boolean),
            Values::Words(words) => (words[0].to_owned(), SettingType::String),
            Values::Start => ("latest".to_owned(), SettingType::String),
        }
    }

    fn check(&self, value: &str) -> Result<()> {
        let (fits, wanted) = match self.values {
            Values::Number { min, max, .. } => {
                (value.parse().is_ok_and(|number| (min..=max).contains(&number)), format!("{min} to {max}"))
            }
            Values::Words(words) => {
                (words.iter().any(|word| word.eq_ignore_ascii_case(value)), words.join(" or "))
            }
            Values::Start => {
                (start_of(value).is_some(), "latest, earliest, or like by_duration:P1DT2H30M".to_owned())
            }
        };
        match fits && value.len() <= VALUE_BYTES_MAX {
            true => Ok(()),
            false => Err(invalid(format!("{} must be {wanted}", self.key))),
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
                return Err(invalid("no setting of a group is a list: set it".to_owned()));
            }
        };
        let setting = SHARE_SETTINGS.iter().find(|setting| setting.key == key).ok_or_else(|| {
            let keys: Vec<_> = SHARE_SETTINGS.iter().map(|setting| setting.key).collect();
            invalid(format!("a group has no setting {key:.VALUE_BYTES_MAX$}; there are {}", keys.join(", ")))
        })?;
        setting.check(value)?;
        self.settings.push((key.to_owned(), value.to_owned()));
        Ok(())
    }

    /// What was set under a key.
    pub fn setting(&self, key: &str) -> Option<&str> {
        self.settings.iter().find(|(known, _)| known == key).map(|(_, value)| value.as_str())
    }

    fn number<T: FromStr>(&self, key: &str) -> Option<T> {
        self.setting(key)?.parse().ok()
    }

    /// What partitions must know.
    pub fn terms(&self) -> Terms {
        Terms {
            start: self.setting(START).and_then(start_of).unwrap_or_default(),
            lock_ms: self.number(LOCK),
            deliveries_max: self.number(DELIVERIES),
            window: self.number(WINDOW),
        }
    }

    /// Whether members may ask for more time.
    pub fn may_renew(&self) -> bool {
        self.setting(RENEW).is_none_or(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(super) fn session_ms(&self) -> i32 {
        self.number(SESSION).unwrap_or(CONSUMER_SESSION_MS)
    }

    /// One heartbeat that is lost ends no session.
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

/// What follows the P of a duration by ISO 8601, from days down.
fn duration_ms(text: &str) -> Option<u64> {
    let (days, time) = text.split_once('t').unwrap_or((text, ""));
    let mut sum = None;
    for (mut rest, units) in
        [(days, &[('d', 24 * HOUR_MS)][..]), (time, &[('h', HOUR_MS), ('m', 60_000), ('s', 1_000)])]
    {
        for (unit, ms) in units {
            let Some((number, behind)) = rest.split_once(*unit) else { continue };
            let number = number.parse::<f64>().ok().filter(|number| number.is_finite() && *number >= 0.0)?;
            (sum, rest) = (Some(sum.unwrap_or(0.0) + number * *ms as f64), behind);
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
