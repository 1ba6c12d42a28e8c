//! A named subscription and its committed offsets, as plain values without limits or commands.

use super::generation::Generation;
use crate::metadata::flat::Reader;
use crate::shared_map::SharedMap;
use flumen_model::node::limits::NAME_BYTES_MAX;
use flumen_model::node::topic::check_name;
use flumen_model::{Code, Error, Offset, PartitionNumber, Result, TopicId, UnixMillis};
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

/// The size of a committed offset in a snapshot, excluding its metadata: the row and the metadata length.
pub(super) const OFFSET_BYTES: u64 = 44;
/// The size of a subscription in a snapshot, excluding its name: two lengths and a time.
pub(super) const SUBSCRIPTION_BYTES: u64 = 16;

/// The name of a subscription, which is Kafka's group id. A native name follows the rules for topic names; a
/// Kafka client may choose any short string.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubscriptionName(Box<str>);

impl SubscriptionName {
    /// Validates a native name. Fails with `InvalidName` and the rule that it breaks.
    pub fn new(name: &str) -> Result<SubscriptionName> {
        check_name("subscription", name)?;
        Ok(SubscriptionName(name.into()))
    }

    /// Validates a consumer group's id. It may be empty, for old clients that only store offsets.
    ///
    /// # Errors
    /// [`Code::InvalidGroup`] if it is too long.
    pub fn of_group(id: &str) -> Result<SubscriptionName> {
        if id.len() <= NAME_BYTES_MAX {
            return Ok(SubscriptionName(id.into()));
        }
        let message = format!("the group id has {} bytes, at most {NAME_BYTES_MAX} are allowed", id.len());
        Err(Error::new(Code::InvalidGroup, message))
    }

    /// Reads a stored group id.
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<SubscriptionName> {
        SubscriptionName::of_group(reader.string()?).map_err(|error| reader.malformed(&error.message))
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether it is also a valid native name.
    pub(super) fn is_plain(&self) -> bool {
        check_name("subscription", &self.0).is_ok()
    }
}

impl fmt::Display for SubscriptionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Borrow<str> for SubscriptionName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

/// The stored leader epoch of offset 0 that stands for the log start offset at the time of the next read.
/// Kafka clients commit it, and get it back, as the offset -2.
pub const EARLIEST_EPOCH: i32 = -3;

/// A subscription's committed offset in one partition.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct OffsetAndMetadata {
    /// The offset of the next record to read.
    pub offset: Offset,
    /// The leader epoch of the record before it, −1 when unknown (KIP-320).
    pub leader_epoch: i32,
    /// The consumer's metadata.
    pub metadata: Box<str>,
    /// When it was committed.
    pub time: UnixMillis,
}

impl OffsetAndMetadata {
    /// Its size in a snapshot.
    pub(super) fn bytes(&self) -> u64 {
        OFFSET_BYTES + self.metadata.len() as u64
    }
}

/// A topic id and partition. A recreated topic has a new id, and so no committed offsets.
pub(super) type Key = (TopicId, PartitionNumber);

/// A subscription's committed offsets and generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    last_commit_time: UnixMillis,
    generation: Option<Rc<Generation>>,
    offsets: SharedMap<Key, OffsetAndMetadata>,
}

impl Default for Subscription {
    fn default() -> Subscription {
        Subscription {
            last_commit_time: UnixMillis(i64::MIN),
            generation: None,
            offsets: SharedMap::default(),
        }
    }
}

impl Subscription {
    /// The time of the newest commit.
    pub fn last_commit_time(&self) -> UnixMillis {
        self.last_commit_time
    }

    /// The newest durable generation, if the consumer group has ever had one.
    pub fn generation(&self) -> Option<&Generation> {
        self.generation.as_deref()
    }

    /// Whether the newest durable generation has members.
    pub fn has_members(&self) -> bool {
        self.generation.as_ref().is_some_and(|generation| !generation.members.is_empty())
    }

    /// Whether this is a consumer group that may expire: it has no members, and either no offsets or no
    /// activity for `unused_ms`. Share groups never expire, nor do native subscriptions, which their owners
    /// delete. A subscription counts as native if it has no generation and its name is a valid native name.
    pub fn is_unused(&self, name: &SubscriptionName, now: UnixMillis, unused_ms: u64) -> bool {
        let is_shared = self.generation().is_some_and(Generation::is_share_group);
        if is_shared || self.has_members() || (self.generation.is_none() && name.is_plain()) {
            return false;
        }
        let emptied = self.generation().map_or(self.last_commit_time, |generation| generation.since);
        let is_old = self.last_commit_time.max(emptied).0 < now.0.saturating_sub_unsigned(unused_ms);
        is_old || self.offsets.is_empty()
    }

    /// The committed offset in one partition.
    pub fn committed_offset(&self, topic: TopicId, partition: PartitionNumber) -> Option<&OffsetAndMetadata> {
        self.offsets.get(&(topic, partition))
    }

    /// All committed offsets, sorted by topic id and partition.
    pub fn offsets(&self) -> impl Iterator<Item = (TopicId, PartitionNumber, &OffsetAndMetadata)> {
        self.offsets.iter().map(|(&(topic, partition), committed)| (topic, partition, committed))
    }

    /// The number of committed offsets.
    pub fn count(&self) -> usize {
        self.offsets.len()
    }

    /// The partitions, by topic, that have had no commit for `unused_ms`.
    pub fn older(&self, now: UnixMillis, unused_ms: u64) -> BTreeMap<TopicId, Vec<PartitionNumber>> {
        let since = now.0.saturating_sub_unsigned(unused_ms);
        let mut older: BTreeMap<TopicId, Vec<PartitionNumber>> = BTreeMap::new();
        for (topic, number, _) in self.offsets().filter(|(_, _, committed)| committed.time.0 < since) {
            older.entry(topic).or_default().push(number);
        }
        older
    }

    /// The underlying copy-on-write map.
    pub(super) fn shared(&self) -> &SharedMap<Key, OffsetAndMetadata> {
        &self.offsets
    }

    /// Whether any partition of the topic has a committed offset.
    pub(super) fn has_topic(&self, topic: TopicId) -> bool {
        self.offsets.first_from(&(topic, PartitionNumber(0))).is_some_and(|(of, _)| *of == topic)
    }

    /// Its size in a snapshot, including its name.
    pub(super) fn bytes(&self, name: &SubscriptionName) -> u64 {
        let generation = self.generation().map_or(0, |generation| bytes_of_generation(name, generation));
        let offsets = self.offsets.iter().map(|(_, committed)| committed.bytes()).sum::<u64>();
        Subscription::bytes_of_name(name) + generation + offsets
    }

    /// The size of an empty subscription with this name in a snapshot.
    pub(super) fn bytes_of_name(name: &SubscriptionName) -> u64 {
        SUBSCRIPTION_BYTES + name.as_str().len() as u64
    }

    /// Records a commit time. A clock that jumps backwards has no effect.
    pub(super) fn touch(&mut self, time: UnixMillis) {
        self.last_commit_time = self.last_commit_time.max(time);
    }

    /// Replaces the generation.
    pub(super) fn set_generation(&mut self, generation: Generation) {
        self.generation = Some(Rc::new(generation));
    }

    /// The generation as a shared pointer.
    pub(super) fn shared_generation(&self) -> Option<Rc<Generation>> {
        self.generation.clone()
    }

    /// Sets a committed offset and returns the previous one.
    pub(super) fn set(&mut self, key: Key, committed: OffsetAndMetadata) -> Option<OffsetAndMetadata> {
        self.offsets.insert(key, committed)
    }

    /// Whether all keys sort before this one, as they must while a snapshot is restored.
    pub(super) fn ends_before(&self, key: &Key) -> bool {
        self.offsets.last().is_none_or(|(last, _)| last < key)
    }

    /// Removes one committed offset.
    pub(super) fn take(&mut self, topic: TopicId, partition: PartitionNumber) -> Option<OffsetAndMetadata> {
        self.offsets.remove(&(topic, partition))
    }

    /// Removes all committed offsets of a topic.
    pub(super) fn take_topic(&mut self, topic: TopicId) -> Vec<OffsetAndMetadata> {
        let first = (topic, PartitionNumber(0));
        let mut taken = Vec::new();
        while let Some(key) = self.offsets.first_from(&first).copied().filter(|(of, _)| *of == topic) {
            taken.extend(self.offsets.remove(&key));
        }
        taken
    }
}

/// The size of a group's generation in a snapshot, including its name.
pub(super) fn bytes_of_generation(name: &SubscriptionName, generation: &Generation) -> u64 {
    4 + name.as_str().len() as u64 + generation.bytes()
}
