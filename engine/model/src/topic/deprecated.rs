//! The node's topic settings as release 0.1.0 exported them to clients. Frozen: new settings go into
//! `node::topic` only.
#![allow(deprecated)]

use super::{Change, Durability, Effective, SettingType, Timestamps};
use crate::error::Result;
use crate::limits::Limits;
use crate::node::topic as node;
use bytes::BytesMut;
use std::time::Duration;

/// Release 0.1.0 had this many rows, which are the first of the node's table.
const SETTING_COUNT: usize = 39;

/// One setting that a topic can have.
#[deprecated(
    since = "0.1.1",
    note = "internal to the node: `flumen topic describe` shows a topic's settings"
)]
#[derive(Debug)]
pub struct Setting {
    /// Its name in Kafka.
    pub key: &'static str,
    /// A description in one sentence.
    pub about: &'static str,
    /// False for a Kafka setting that is only stored and shown.
    pub has_effect: bool,
    row: usize,
}

impl Setting {
    const fn from_row(row: usize) -> Setting {
        let node::Setting { key, about, has_effect, .. } = node::SETTINGS[row];
        Setting { key, about, has_effect, row }
    }

    /// Its type in Kafka.
    pub fn setting_type(&self) -> SettingType {
        node::SETTINGS[self.row].setting_type()
    }
}

/// The topic settings of release 0.1.0.
#[deprecated(
    since = "0.1.1",
    note = "internal to the node: `flumen topic describe` shows a topic's settings"
)]
pub static SETTINGS: [Setting; SETTING_COUNT] = {
    let mut settings = [const { Setting::from_row(0) }; SETTING_COUNT];
    let mut row = 1;
    while row < SETTING_COUNT {
        settings[row] = Setting::from_row(row);
        row += 1;
    }
    settings
};

/// The settings of one topic. A getter returns the built-in default where nothing is set.
#[deprecated(since = "0.1.1", note = "internal to the node: clients send and receive settings as strings")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicSettings(node::TopicSettings);

macro_rules! getters {
    ($($name:ident -> $type:ty, $doc:literal;)*) => {$(
        #[doc = $doc]
        pub fn $name(&self) -> $type {
            self.0.$name()
        }
    )*};
}

impl TopicSettings {
    getters! {
        retention_ms -> Option<u64>, "`retention.ms`; `None` is unlimited.";
        retention_bytes -> Option<u64>, "`retention.bytes`; `None` is unlimited.";
        segment_ms -> u64, "`segment.ms`.";
        durability -> Durability, "`durability`.";
        replicas_min -> usize, "`min.insync.replicas`.";
        timestamps -> Timestamps, "`message.timestamp.type`.";
        timestamp_after_ms_max -> u64, "`message.timestamp.after.max.ms`.";
        timestamp_before_ms_max -> u64, "`message.timestamp.before.max.ms`.";
        is_queue -> bool, "`queue`.";
        is_of_queues -> bool, "Whether any queue setting is set.";
        deliveries_max -> u8, "`queue.deliveries.max`.";
        retry_ms -> u64, "`queue.retry.ms`.";
        lock -> Duration, "`queue.lock.ms`.";
        delay_ms -> u64, "`queue.delay.ms`.";
        names_delay -> bool, "Whether `queue.delay.ms` is set.";
        has_texts -> bool, "Whether a setting is set that is stored as text.";
    }

    /// `segment.bytes`.
    pub fn segment_bytes(&self, limits: &Limits) -> u64 {
        self.0.segment_bytes(&limits.to_node())
    }

    /// `max.message.bytes`.
    pub fn batch_bytes_max(&self, limits: &Limits) -> usize {
        self.0.batch_bytes_max(&limits.to_node())
    }

    /// Adds the defaults of a queue, if this is one.
    pub fn with_queue_presets(self) -> TopicSettings {
        TopicSettings(self.0.with_queue_presets())
    }

    /// Sets one value. Fails with `InvalidSetting` for an unknown key or a value out of range.
    pub fn set(&mut self, key: &str, value: &str) -> Result<()> {
        self.0.set(key, value)
    }

    /// Restores the default. Fails with `InvalidSetting` for an unknown key.
    pub fn unset(&mut self, key: &str) -> Result<()> {
        self.0.unset(key)
    }

    /// Applies all changes or none; an empty value restores the default.
    pub fn altered<'a>(
        &self,
        changes: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<TopicSettings> {
        self.0.altered(changes).map(TopicSettings)
    }

    /// Applies all incremental changes or none; a list that is not set starts from `defaults`.
    pub fn changed(&self, defaults: &TopicSettings, changes: &[(String, Change)]) -> Result<TopicSettings> {
        self.0.changed(&defaults.0, changes).map(TopicSettings)
    }

    /// The values to set and the keys to unset in order to get from `old` to these settings.
    pub fn since(&self, old: &TopicSettings) -> (TopicSettings, Vec<String>) {
        let (set, unset) = self.0.since(&old.0);
        (TopicSettings(set), unset)
    }

    /// These settings, with `defaults` where nothing is set.
    pub fn over(&self, defaults: &TopicSettings) -> TopicSettings {
        TopicSettings(self.0.over(&defaults.0))
    }

    /// The keys and values that are set.
    pub fn pairs(&self) -> impl Iterator<Item = (&'static str, String)> + '_ {
        self.0.pairs()
    }

    /// The effective value of each of [`SETTINGS`] on a node with these limits.
    pub fn effective(&self, limits: &Limits) -> Vec<Effective> {
        self.effective_over(&TopicSettings::default(), limits)
    }

    /// The effective value of each of [`SETTINGS`] on a node with these defaults and limits.
    pub fn effective_over(&self, defaults: &TopicSettings, limits: &Limits) -> Vec<Effective> {
        let mut effective = self.0.effective_over(&defaults.0, &limits.to_node());
        effective.truncate(SETTING_COUNT);
        effective
    }

    /// Appends the stored form to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        self.0.encode(out);
    }

    /// Reads the stored form at the start of `bytes`, and returns its length too.
    pub fn decode(bytes: &[u8]) -> Result<(TopicSettings, usize)> {
        node::TopicSettings::decode(bytes).map(|(settings, bytes)| (TopicSettings(settings), bytes))
    }
}
