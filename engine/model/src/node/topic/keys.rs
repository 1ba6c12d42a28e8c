//! The table of topic settings: key, number in stored bytes, values, default. One row is all that a new setting
//! needs. Numbers are never used again.

use crate::error::{Code, Error, Result};
use crate::node::limits::{
    BATCH_BYTES_HARD_MAX, BATCH_BYTES_MAX_MIN, Limits, SEGMENT_BYTES_MIN, TOPIC_SETTINGS_BYTES_MAX,
};

const DAY_MS: i64 = 24 * 3600 * 1000;
const WEEK_MS: i64 = 7 * DAY_MS;
/// The text of one list: few topics have more than one, and all that is set for a topic has its limit.
const LIST_BYTES_MAX: usize = TOPIC_SETTINGS_BYTES_MAX / 4;
/// No release took a lower number where numbers have a lower end.
const NUMBER_MIN: i64 = -2;

/// A setting's row in [`SETTINGS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Key {
    RetentionMs,
    RetentionBytes,
    SegmentBytes,
    SegmentMs,
    MaxMessageBytes,
    TimestampType,
    // Behind `cleanup.policy`, which has one value: nobody asks for it.
    Durability = 7,
    MinInsyncReplicas,
    // Among the rows that are kept for Kafka's clients, since stored numbers rise with the rows.
    TimestampAfterMaxMs = 21,
    TimestampBeforeMaxMs = 22,
    Queue = 34,
    DeliveriesMax,
    RetryMs,
    LockMs,
    DelayMs,
    CompressionValidation,
}

/// The newest row is the last.
pub(super) const SETTING_COUNT: usize = Key::CompressionValidation as usize + 1;

/// Kafka's type of a setting (`ConfigDef.Type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SettingType {
    /// `true` or `false`.
    Boolean,
    /// A number of 32 bits.
    Int,
    /// A number of 64 bits.
    Long,
    /// A fraction.
    Double,
    /// One word.
    String,
    /// Words with commas between; Kafka's clients may append to it and subtract from it.
    List,
}

/// One setting that a topic can have.
#[derive(Debug)]
pub struct Setting {
    /// Kafka's name of it.
    pub key: &'static str,
    /// One sentence on what it does.
    pub about: &'static str,
    /// Whether it changes anything here. Others are settings of Kafka whose job is done otherwise or not at all: they
    /// are taken, kept and shown, so that its clients need not care.
    pub has_effect: bool,
    /// Its number in stored bytes.
    pub(super) number: u8,
    values: Values,
    default_value: DefaultValue,
}

#[derive(Debug)]
enum Values {
    Number {
        min: i64,
        max: i64,
    },
    /// Kept as the place in the list.
    OneOf(&'static [&'static str]),
    /// A share of 1, kept in millionths.
    Ratio,
    /// Kafka's ways of cleaning up, of which there is one here.
    Policies,
    /// Replicas of partitions, or all of them. The only values that are kept as text.
    Replicas,
}

const RATIO_SCALE: f64 = 1e6;
const SWITCH: Values = Values::OneOf(&["false", "true"]);
const ANY: Values = Values::Number { min: NUMBER_MIN, max: i64::MAX };
const LEVEL: Values = Values::Number { min: i32::MIN as i64, max: i32::MAX as i64 };

/// Kafka types these as `INT`. They take larger values here, because the first release did.
const WIDE_INTS: [&str; 2] = ["index.interval.bytes", "segment.index.bytes"];

/// A row of Kafka's that changes nothing here.
const fn ignored(number: u8, key: &'static str, values: Values, default_value: i64) -> Setting {
    let about = "Kept and shown for Kafka's clients; it changes nothing here.";
    Setting {
        key,
        about,
        has_effect: false,
        number,
        values,
        default_value: DefaultValue::Fixed(default_value),
    }
}

#[derive(Debug)]
enum DefaultValue {
    Fixed(i64),
    Node(fn(&Limits) -> i64),
}

/// All settings of a topic.
pub static SETTINGS: [Setting; SETTING_COUNT] = [
    Setting {
        key: "retention.ms",
        about: "Records older than this many milliseconds may be deleted; -1 keeps them for ever.",
        has_effect: true,
        number: 1,
        values: Values::Number { min: -1, max: i64::MAX },
        default_value: DefaultValue::Fixed(WEEK_MS),
    },
    Setting {
        key: "retention.bytes",
        about: "The oldest records are deleted while a partition holds more bytes than this; -1 has no bound.",
        has_effect: true,
        number: 2,
        values: Values::Number { min: -1, max: i64::MAX },
        default_value: DefaultValue::Fixed(-1),
    },
    Setting {
        key: "segment.bytes",
        about: "A segment is closed at this many bytes; whole segments are what retention deletes.",
        has_effect: true,
        number: 3,
        values: Values::Number { min: SEGMENT_BYTES_MIN as i64, max: i32::MAX as i64 },
        default_value: DefaultValue::Node(|limits| limits.segment_bytes as i64),
    },
    Setting {
        key: "segment.ms",
        about: "A segment is closed at this age in milliseconds, even when it is not full.",
        has_effect: true,
        number: 4,
        values: Values::Number { min: 1, max: i64::MAX },
        default_value: DefaultValue::Fixed(WEEK_MS),
    },
    Setting {
        key: "max.message.bytes",
        about: "The largest record batch in bytes, as it comes, compressed or not.",
        has_effect: true,
        number: 5,
        values: Values::Number { min: BATCH_BYTES_MAX_MIN as i64, max: BATCH_BYTES_HARD_MAX as i64 },
        default_value: DefaultValue::Node(|limits| limits.batch_bytes_max as i64),
    },
    Setting {
        key: "message.timestamp.type",
        about: "Whose clock the records carry: the producer's or the leader's at the append.",
        has_effect: true,
        number: 6,
        values: Values::OneOf(&["CreateTime", "LogAppendTime"]),
        default_value: DefaultValue::Fixed(0),
    },
    Setting {
        key: "cleanup.policy",
        about: "How old records go: only by age and size.",
        has_effect: true,
        number: 7,
        values: Values::Policies,
        default_value: DefaultValue::Fixed(0),
    },
    Setting {
        key: "durability",
        about: "When an append is acked: on a majority's stable storage, or in memory. Only a partition with one replica acks from memory.",
        has_effect: true,
        number: 8,
        values: Values::OneOf(&["quorum-durable", "quorum-memory"]),
        default_value: DefaultValue::Fixed(0),
    },
    Setting {
        key: "min.insync.replicas",
        about: "An append that wants all replicas is refused while there are fewer than this.",
        has_effect: true,
        number: 9,
        values: Values::Number { min: 1, max: i32::MAX as i64 },
        default_value: DefaultValue::Fixed(1),
    },
    ignored(
        20,
        "compression.type",
        Values::OneOf(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]),
        0,
    ),
    ignored(21, "compression.gzip.level", LEVEL, -1),
    ignored(22, "compression.lz4.level", LEVEL, 9),
    ignored(23, "compression.zstd.level", LEVEL, 3),
    ignored(24, "delete.retention.ms", ANY, 24 * 3600 * 1000),
    ignored(25, "file.delete.delay.ms", ANY, 60_000),
    ignored(26, "flush.messages", ANY, i64::MAX),
    ignored(27, "flush.ms", ANY, i64::MAX),
    ignored(28, "index.interval.bytes", ANY, 4096),
    ignored(29, "local.retention.bytes", ANY, -2),
    ignored(30, "local.retention.ms", ANY, -2),
    ignored(31, "max.compaction.lag.ms", ANY, i64::MAX),
    Setting {
        key: "message.timestamp.after.max.ms",
        about: "A record whose producer's time is further than this ahead of the node's clock is refused; -1 has no bound.",
        has_effect: true,
        number: 32,
        values: ANY,
        default_value: DefaultValue::Fixed(i64::MAX),
    },
    Setting {
        key: "message.timestamp.before.max.ms",
        about: "A record whose producer's time is further than this behind the node's clock is refused; -1 has no bound.",
        has_effect: true,
        number: 33,
        values: ANY,
        default_value: DefaultValue::Fixed(i64::MAX),
    },
    ignored(34, "min.cleanable.dirty.ratio", Values::Ratio, 500_000),
    ignored(35, "min.compaction.lag.ms", ANY, 0),
    ignored(36, "preallocate", SWITCH, 0),
    ignored(37, "remote.log.copy.disable", SWITCH, 0),
    ignored(38, "remote.log.delete.on.disable", SWITCH, 0),
    ignored(39, "remote.storage.enable", Values::OneOf(&["false"]), 0),
    ignored(40, "segment.index.bytes", ANY, 10 << 20),
    ignored(41, "segment.jitter.ms", ANY, 0),
    ignored(42, "unclean.leader.election.enable", SWITCH, 0),
    ignored(43, "leader.replication.throttled.replicas", Values::Replicas, 0),
    ignored(44, "follower.replication.throttled.replicas", Values::Replicas, 0),
    Setting {
        key: "queue",
        about: "Records are deleted once they are taken: by workers, or by the consumer group with the topic's name.",
        has_effect: true,
        number: 45,
        values: SWITCH,
        default_value: DefaultValue::Fixed(0),
    },
    Setting {
        key: "queue.deliveries.max",
        about: "A queue's record that was delivered so often and not accepted goes to the topic dlq.NAME.",
        has_effect: true,
        number: 46,
        values: Values::Number { min: 1, max: 255 },
        default_value: DefaultValue::Fixed(5),
    },
    Setting {
        key: "queue.retry.ms",
        about: "A queue's record that was given back comes again after this many milliseconds, doubled each time up to a minute.",
        has_effect: true,
        number: 47,
        values: Values::Number { min: 0, max: DAY_MS },
        default_value: DefaultValue::Fixed(1000),
    },
    Setting {
        key: "queue.lock.ms",
        about: "A worker has a queue's record for this many milliseconds, unless it asks for more time.",
        has_effect: true,
        number: 48,
        values: Values::Number { min: 100, max: DAY_MS / 2 },
        default_value: DefaultValue::Fixed(30_000),
    },
    Setting {
        key: "queue.delay.ms",
        about: "No worker gets a queue's record until this many milliseconds after the time of its batch.",
        has_effect: true,
        number: 49,
        values: Values::Number { min: 0, max: 366 * DAY_MS },
        default_value: DefaultValue::Fixed(0),
    },
    Setting {
        key: "compression.validation.enable",
        about: "The leader decompresses each compressed batch and refuses it if it is corrupt or its record count is wrong. \
                Turn this off only for trusted producers.",
        has_effect: true,
        number: 50,
        values: SWITCH,
        default_value: DefaultValue::Fixed(1),
    },
];

impl Setting {
    /// The value of a text, in range.
    pub(super) fn parse(&self, text: &str) -> Result<i64> {
        match self.values {
            Values::Number { min, max } => {
                let number = text.trim().parse().ok().filter(|number| (min..=max).contains(number));
                number.ok_or_else(|| self.invalid_value(text, format!("a whole number from {min} to {max}")))
            }
            Values::Policies if items(text).any(|policy| policy == "compact") => {
                Err(advice("compaction is not available; use cleanup.policy=delete"))
            }
            Values::Policies if items(text).next().is_none() => {
                Err(advice("cleanup.policy cannot be empty: retention.ms=-1 keeps records for ever"))
            }
            Values::Policies if items(text).all(|policy| policy == "delete") => Ok(0),
            Values::Policies => Err(self.invalid_value(text, "delete".to_string())),
            Values::Replicas => self.parse_list(text).map(|_| 0),
            Values::Ratio => {
                let ratio = text.trim().parse::<f64>().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
                let ratio = ratio.map(|ratio| (ratio * RATIO_SCALE).round() as i64);
                ratio.ok_or_else(|| self.invalid_value(text, "a share from 0 to 1".to_string()))
            }
            Values::OneOf(names) => {
                let index = names.iter().position(|&name| name == text.trim());
                index.map(|index| index as i64).ok_or_else(|| self.invalid_value(text, names.join(" or ")))
            }
        }
    }

    /// The text to keep, of a setting that is kept as text.
    pub(super) fn parse_list(&self, text: &str) -> Result<Box<str>> {
        let is_replica = |item: &str| {
            let number = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
            item.split_once(':').is_some_and(|(partition, broker)| number(partition) && number(broker))
        };
        self.check_list_bytes(text)?;
        match text.trim() == "*" || items(text).all(is_replica) {
            true => Ok(items(text).collect::<Vec<_>>().join(",").into()),
            false => {
                Err(self.invalid_value(text, "* or a list of partition:broker, such as 0:1,1:1".to_string()))
            }
        }
    }

    /// Refuses a list that is too long, before anybody goes through it.
    pub(super) fn check_list_bytes(&self, text: &str) -> Result<()> {
        if text.len() <= LIST_BYTES_MAX {
            return Ok(());
        }
        let message = format!("{} takes at most {LIST_BYTES_MAX} bytes: name fewer, or all with *", self.key);
        Err(Error::new(Code::InvalidSetting, message))
    }

    /// Whether its values are kept as text.
    pub(super) fn is_text(&self) -> bool {
        matches!(self.values, Values::Replicas)
    }

    /// Kafka's type of it.
    pub fn setting_type(&self) -> SettingType {
        match self.values {
            Values::Number { max, .. } if max <= i64::from(i32::MAX) || WIDE_INTS.contains(&self.key) => {
                SettingType::Int
            }
            Values::Number { .. } => SettingType::Long,
            Values::OneOf(["false", ..]) => SettingType::Boolean,
            Values::OneOf(_) => SettingType::String,
            Values::Ratio => SettingType::Double,
            Values::Policies | Values::Replicas => SettingType::List,
        }
    }

    /// The text of a value.
    pub(super) fn format(&self, value: i64) -> String {
        match self.values {
            Values::Policies => "delete".to_string(),
            Values::Replicas => String::new(),
            Values::Number { .. } => value.to_string(),
            Values::OneOf(names) => names[value as usize].to_string(),
            Values::Ratio => (value as f64 / RATIO_SCALE).to_string(),
        }
    }

    /// Whether a stored value has a meaning here. Ranges are not asked: what was accepted once stays.
    pub(super) fn is_known_value(&self, value: i64) -> bool {
        match self.values {
            Values::Number { min, .. } => value >= min.min(NUMBER_MIN),
            Values::Policies => value == 0,
            Values::Replicas => false,
            Values::Ratio => (0..=RATIO_SCALE as i64).contains(&value),
            Values::OneOf(names) => usize::try_from(value).is_ok_and(|index| index < names.len()),
        }
    }

    /// The value where nothing was set.
    pub(super) fn default(&self, limits: Option<&Limits>) -> i64 {
        match self.default_value {
            DefaultValue::Fixed(value) => value,
            DefaultValue::Node(of) => {
                of(limits.expect("a setting with a node's default is asked with its limits"))
            }
        }
    }

    fn invalid_value(&self, text: &str, expected: String) -> Error {
        let text: String = text.chars().take(64).collect();
        Error::new(Code::InvalidSetting, format!("{} cannot be {text:?}; it must be {expected}", self.key))
    }
}

fn advice(sentence: &str) -> Error {
    Error::new(Code::InvalidSetting, sentence)
}

/// What stands in a list.
pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// The place and row of a key, or an error that names the nearest one.
pub(super) fn find(key: &str) -> Result<(usize, &'static Setting)> {
    SETTINGS.iter().enumerate().find(|(_, setting)| setting.key == key).ok_or_else(|| unknown(key))
}

fn unknown(key: &str) -> Error {
    // Bounded before it is compared or shown: it may be a stranger's.
    let key: String = key.chars().take(64).collect();
    let similarity = |setting: &&Setting| strsim::jaro_winkler(setting.key, &key);
    let nearest =
        SETTINGS.iter().max_by(|a, b| similarity(a).total_cmp(&similarity(b))).expect("there are settings");
    Error::new(
        Code::InvalidSetting,
        format!("there is no topic setting {key:?}; did you mean {}?", nearest.key),
    )
}
