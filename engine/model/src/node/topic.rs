//! A topic's name and settings, with Kafka's rules and key names. Only what was set is kept; a node's defaults stay
//! with the node. Never knows where a topic lies or who serves it.

mod change;
mod codec;
mod effective;
mod keys;
#[cfg(test)]
mod tests;

pub use change::Change;
pub use effective::{Effective, Source};
pub use keys::{SETTINGS, Setting, SettingType};

use crate::error::{Code, Error, Result};
use crate::node::limits::{Limits, NAME_BYTES_MAX, QUEUE_SEGMENT_BYTES};
use keys::{Key, SETTING_COUNT};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// Kafka's own topics. What lies in them there is kept beside the topics here, and whoever reads or writes them would
/// take an ordinary topic of that name for it.
const RESERVED: [&str; 2] = ["__consumer_offsets", "__transaction_state"];

/// A legal topic name: 1 to 249 of `a-z A-Z 0-9 . _ -`, and neither `.` nor `..`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicName(Box<str>);

impl TopicName {
    /// The name, or `InvalidName` with the rule that it breaks.
    pub fn new(name: &str) -> Result<TopicName> {
        check_name("topic", name)?;
        Ok(TopicName(name.into()))
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::borrow::Borrow<str> for TopicName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

/// With this before its name, a queue's dead letters have a topic of their own.
pub const DEAD_LETTERS_BEFORE: &str = "dlq.";

/// Refuses the name of a new topic that would be taken for one of Kafka's own.
pub fn check_not_reserved(name: &str) -> Result<()> {
    if !RESERVED.contains(&name) {
        return Ok(());
    }
    let message = format!(
        "the topic name {name} is reserved for Kafka's own state, which is kept beside the topics here: choose another"
    );
    Err(Error::new(Code::InvalidName, message))
}

/// Checks the name of a `noun` (topic, subscription) by Kafka's rule for topics; `InvalidName` says what is wrong.
pub fn check_name(noun: &str, name: &str) -> Result<()> {
    let wrong = if name.is_empty() {
        "is empty".to_string()
    } else if name.len() > NAME_BYTES_MAX {
        format!("has {} bytes", name.len())
    } else if name == "." || name == ".." {
        format!("is {name:?}")
    } else if let Some(bad) = name.chars().find(|&c| !(c.is_ascii_alphanumeric() || "._-".contains(c))) {
        format!("contains {bad:?}")
    } else {
        return Ok(());
    };
    Err(Error::new(
        Code::InvalidName,
        format!(
            "the {noun} name {wrong}; it must be 1 to {NAME_BYTES_MAX} of a-z A-Z 0-9 . _ - and not . or .."
        ),
    ))
}

/// When an append of a topic is acked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum Durability {
    /// When a majority of the replicas has it on stable storage.
    #[default]
    QuorumDurable,
    /// When a majority has it in memory; flushed within a bound.
    QuorumMemory,
}

/// Whose clock a topic's records carry; Kafka's `message.timestamp.type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum Timestamps {
    /// The producer's.
    #[default]
    CreateTime,
    /// The leader's, when it appends.
    AppendTime,
}

/// What was set for a topic, and what holds where nothing was.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicSettings {
    set: [Option<i64>; SETTING_COUNT],
    /// What is kept as text, by the setting's number.
    texts: BTreeMap<u8, Box<str>>,
}

impl Default for TopicSettings {
    fn default() -> TopicSettings {
        TopicSettings { set: [None; SETTING_COUNT], texts: BTreeMap::new() }
    }
}

impl TopicSettings {
    /// Records older than this may go; none keeps them for ever. `retention.ms`, 7 days unless set.
    pub fn retention_ms(&self) -> Option<u64> {
        u64::try_from(self.value(Key::RetentionMs, None)).ok()
    }

    /// The oldest records go while a partition has more bytes than this; none has no bound. `retention.bytes`.
    pub fn retention_bytes(&self) -> Option<u64> {
        u64::try_from(self.value(Key::RetentionBytes, None)).ok()
    }

    /// Whether `retention.ms` is set.
    pub fn names_retention_ms(&self) -> bool {
        self.set[Key::RetentionMs as usize].is_some()
    }

    /// Whether `retention.bytes` is set.
    pub fn names_retention_bytes(&self) -> bool {
        self.set[Key::RetentionBytes as usize].is_some()
    }

    /// A segment rolls at this size; `segment.bytes`.
    pub fn segment_bytes(&self, limits: &Limits) -> u64 {
        self.value(Key::SegmentBytes, Some(limits)) as u64
    }

    /// A segment rolls at this age; `segment.ms`, 7 days unless set.
    pub fn segment_ms(&self) -> u64 {
        self.value(Key::SegmentMs, None) as u64
    }

    /// The largest record batch; `max.message.bytes`.
    pub fn batch_bytes_max(&self, limits: &Limits) -> usize {
        self.value(Key::MaxMessageBytes, Some(limits)) as usize
    }

    /// When an append is acked; `durability`.
    pub fn durability(&self) -> Durability {
        match self.value(Key::Durability, None) {
            0 => Durability::QuorumDurable,
            _ => Durability::QuorumMemory,
        }
    }

    /// An append that wants all replicas needs so many; `min.insync.replicas`.
    pub fn replicas_min(&self) -> usize {
        self.value(Key::MinInsyncReplicas, None) as usize
    }

    /// Whose clock the records carry; `message.timestamp.type`.
    pub fn timestamps(&self) -> Timestamps {
        match self.value(Key::TimestampType, None) {
            0 => Timestamps::CreateTime,
            _ => Timestamps::AppendTime,
        }
    }

    /// How far ahead of the node's clock a producer's time may be; `message.timestamp.after.max.ms`, unlimited unless set.
    pub fn timestamp_after_ms_max(&self) -> u64 {
        u64::try_from(self.value(Key::TimestampAfterMaxMs, None)).unwrap_or(u64::MAX)
    }

    /// How far behind it may be; `message.timestamp.before.max.ms`, without a bound unless set.
    pub fn timestamp_before_ms_max(&self) -> u64 {
        u64::try_from(self.value(Key::TimestampBeforeMaxMs, None)).unwrap_or(u64::MAX)
    }

    /// What the group of the topic's name has committed is deleted; `queue`.
    pub fn is_queue(&self) -> bool {
        self.value(Key::Queue, None) == 1
    }

    /// Whether something is set that only releases with queues can read.
    pub fn is_of_queues(&self) -> bool {
        self.set[Key::Queue as usize..=Key::DelayMs as usize].iter().any(Option::is_some)
    }

    /// So often a queue's record is delivered before it is given up; `queue.deliveries.max`.
    pub fn deliveries_max(&self) -> u8 {
        u8::try_from(self.value(Key::DeliveriesMax, None)).unwrap_or(u8::MAX)
    }

    /// The wait before a queue's record comes for the second time; `queue.retry.ms`.
    pub fn retry_ms(&self) -> u64 {
        self.value(Key::RetryMs, None) as u64
    }

    /// So long a worker has a queue's record; `queue.lock.ms`.
    pub fn lock(&self) -> Duration {
        Duration::from_millis(self.value(Key::LockMs, None) as u64)
    }

    /// So long after their time a queue's records are first lent; `queue.delay.ms`.
    pub fn delay_ms(&self) -> u64 {
        self.value(Key::DelayMs, None) as u64
    }

    /// Whether a delay is set, which the first release with queues cannot read.
    pub fn names_delay(&self) -> bool {
        self.set[Key::DelayMs as usize].is_some()
    }

    /// Whether compressed batches are decompressed and checked before the append; `compression.validation.enable`.
    pub fn validates_compression(&self) -> bool {
        self.value(Key::CompressionValidation, None) == 1
    }

    /// Whether `compression.validation.enable` is set, which release 0.1.0 cannot read.
    pub fn names_compression_validation(&self) -> bool {
        self.set[Key::CompressionValidation as usize].is_some()
    }

    /// A queue keeps what nobody has taken: where it says nothing else, no age ends that. Its segments are small, since one is the
    /// least that it takes on disk.
    pub fn with_queue_presets(mut self) -> TopicSettings {
        if self.is_queue() {
            let presets = [(Key::RetentionMs, -1), (Key::SegmentBytes, QUEUE_SEGMENT_BYTES as i64)];
            for (key, value) in presets {
                self.set[key as usize].get_or_insert(value);
            }
        }
        self
    }

    /// Sets one value from text. `InvalidSetting` names the range, the nearest key that exists, or what there is
    /// instead of a value of Kafka's that this house does not have.
    pub fn set(&mut self, key: &str, value: &str) -> Result<()> {
        let (place, setting) = keys::find(key)?;
        if setting.is_text() {
            self.texts.insert(setting.number, setting.parse_list(value)?);
        } else {
            self.set[place] = Some(setting.parse(value)?);
        }
        Ok(())
    }

    /// Goes back to the default. `InvalidSetting` when there is no such key.
    pub fn unset(&mut self, key: &str) -> Result<()> {
        let (place, setting) = keys::find(key)?;
        self.set[place] = None;
        self.texts.remove(&setting.number);
        Ok(())
    }

    /// These settings with changes on top, all or none; an empty value goes back to the default.
    pub fn altered<'a>(
        &self,
        changes: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<TopicSettings> {
        let mut altered = self.clone();
        for (key, value) in changes {
            if value.is_empty() { altered.unset(key)? } else { altered.set(key, value)? }
        }
        Ok(altered)
    }

    /// These settings, and those of `defaults` where they say nothing.
    pub fn over(&self, defaults: &TopicSettings) -> TopicSettings {
        let mut all = defaults.clone();
        all.set.iter_mut().zip(self.set).for_each(|(value, own)| *value = own.or(*value));
        all.texts.extend(self.texts.iter().map(|(number, text)| (*number, text.clone())));
        all
    }

    /// Whether something is set that only the second version of the stored bytes can say.
    pub fn has_texts(&self) -> bool {
        !self.texts.is_empty()
    }

    /// What was set, as text, in the order of [`SETTINGS`].
    pub fn pairs(&self) -> impl Iterator<Item = (&'static str, String)> + '_ {
        SETTINGS.iter().enumerate().filter_map(|(place, setting)| Some((setting.key, self.text(place)?)))
    }

    /// What was set in a row, as text.
    fn text(&self, place: usize) -> Option<String> {
        let setting = &SETTINGS[place];
        let text = self.texts.get(&setting.number).map(|text| text.to_string());
        text.or_else(|| self.set[place].map(|value| setting.format(value)))
    }

    fn value(&self, key: Key, limits: Option<&Limits>) -> i64 {
        let index = key as usize;
        self.set[index].unwrap_or_else(|| SETTINGS[index].default(limits))
    }
}
