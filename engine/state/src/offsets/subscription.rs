//! A named subscription and its positions, as values. Nothing here knows limits or commands.

use super::generation::Generation;
use super::shared_map::SharedMap;
use flumen_model::node::limits::NAME_BYTES_MAX;
use flumen_model::node::topic::check_name;
use flumen_model::{Code, Error, Offset, PartitionNumber, Result, TopicId, UnixMillis};
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

/// What a position takes in a snapshot beside its metadata: the row and the length of the metadata.
pub(super) const OFFSET_BYTES: u64 = 44;
/// What a subscription takes in a snapshot beside its name: two lengths and a time.
pub(super) const SUBSCRIPTION_BYTES: u64 = 16;

/// The name of a subscription, which is Kafka's group id: by the rule for topic names when it is native, any short
/// text when a Kafka client chose it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubscriptionName(Box<str>);

impl SubscriptionName {
    /// The name, or `InvalidName` with the rule that it breaks.
    pub fn new(name: &str) -> Result<SubscriptionName> {
        check_name("subscription", name)?;
        Ok(SubscriptionName(name.into()))
    }

    /// The name of a consumer group; the empty one is for old clients that only keep offsets.
    ///
    /// # Errors
    /// [`Code::InvalidGroup`] when it is too long.
    pub fn of_group(id: &str) -> Result<SubscriptionName> {
        if id.len() <= NAME_BYTES_MAX {
            return Ok(SubscriptionName(id.into()));
        }
        let message = format!("the group id has {} bytes, at most {NAME_BYTES_MAX} are allowed", id.len());
        Err(Error::new(Code::InvalidGroup, message))
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether a native subscription may have it too.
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

/// How far a subscription has come in one partition.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct OffsetAndMetadata {
    /// The offset of the next record to read.
    pub offset: Offset,
    /// The leader epoch of the record before it, −1 when unknown (KIP-320).
    pub leader_epoch: i32,
    /// What the consumer wanted to remember with it.
    pub metadata: Box<str>,
    /// When it was committed.
    pub time: UnixMillis,
}

impl OffsetAndMetadata {
    /// What it takes in a snapshot.
    pub(super) fn bytes(&self) -> u64 {
        OFFSET_BYTES + self.metadata.len() as u64
    }
}

/// A partition of a topic's id: a new topic of an old name has no positions.
pub(super) type Key = (TopicId, PartitionNumber);

/// A subscription's positions.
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
    /// The newest time of a commit.
    pub fn last_commit_time(&self) -> UnixMillis {
        self.last_commit_time
    }

    /// The newest durable generation of the consumer group, when it had members since it began.
    pub fn generation(&self) -> Option<&Generation> {
        self.generation.as_deref()
    }

    /// Whether members were assigned partitions and the group was not empty since.
    pub fn has_members(&self) -> bool {
        self.generation.as_ref().is_some_and(|generation| !generation.members.is_empty())
    }

    /// Whether it is a consumer group that nobody uses any more: without members and commits for so long, or without
    /// members and positions. A native subscription, which never had a generation, is its owner's to delete; where only the
    /// name can tell, one that no native subscription may have does. A share group stays, too.
    pub fn is_unused(&self, name: &SubscriptionName, now: UnixMillis, unused_ms: u64) -> bool {
        let is_shared = self.generation().is_some_and(Generation::is_share_group);
        if is_shared || self.has_members() || (self.generation.is_none() && name.is_plain()) {
            return false;
        }
        let emptied = self.generation().map_or(self.last_commit_time, |generation| generation.since);
        let is_old = self.last_commit_time.max(emptied).0 < now.0.saturating_sub_unsigned(unused_ms);
        is_old || self.offsets.is_empty()
    }

    /// The position in one partition.
    pub fn committed_offset(&self, topic: TopicId, partition: PartitionNumber) -> Option<&OffsetAndMetadata> {
        self.offsets.get(&(topic, partition))
    }

    /// All positions in the order of topic ids and partition numbers.
    pub fn offsets(&self) -> impl Iterator<Item = (TopicId, PartitionNumber, &OffsetAndMetadata)> {
        self.offsets.iter().map(|(&(topic, partition), committed)| (topic, partition, committed))
    }

    /// How many positions there are.
    pub fn count(&self) -> usize {
        self.offsets.len()
    }

    /// The partitions, by topic, in which nothing was committed for so long.
    pub fn older(&self, now: UnixMillis, unused_ms: u64) -> BTreeMap<TopicId, Vec<PartitionNumber>> {
        let since = now.0.saturating_sub_unsigned(unused_ms);
        let mut older: BTreeMap<TopicId, Vec<PartitionNumber>> = BTreeMap::new();
        for (topic, number, _) in self.offsets().filter(|(_, _, committed)| committed.time.0 < since) {
            older.entry(topic).or_default().push(number);
        }
        older
    }

    /// The same as they are kept: shared with whoever changes them meanwhile.
    pub(super) fn shared(&self) -> &SharedMap<Key, OffsetAndMetadata> {
        &self.offsets
    }

    /// Whether there is a position in any partition of the topic.
    pub(super) fn has_topic(&self, topic: TopicId) -> bool {
        self.offsets.first_from(&(topic, PartitionNumber(0))).is_some_and(|(of, _)| *of == topic)
    }

    /// What it takes in a snapshot, with its name.
    pub(super) fn bytes(&self, name: &SubscriptionName) -> u64 {
        let generation = self.generation().map_or(0, |generation| bytes_of_generation(name, generation));
        let offsets = self.offsets.iter().map(|(_, committed)| committed.bytes()).sum::<u64>();
        Subscription::bytes_of_name(name) + generation + offsets
    }

    /// What an empty subscription of this name takes in a snapshot.
    pub(super) fn bytes_of_name(name: &SubscriptionName) -> u64 {
        SUBSCRIPTION_BYTES + name.as_str().len() as u64
    }

    /// It was used; a clock that jumped back changes nothing.
    pub(super) fn touch(&mut self, time: UnixMillis) {
        self.last_commit_time = self.last_commit_time.max(time);
    }

    /// Takes the place of the generation before it.
    pub(super) fn set_generation(&mut self, generation: Generation) {
        self.generation = Some(Rc::new(generation));
    }

    /// The generation as it is kept.
    pub(super) fn shared_generation(&self) -> Option<Rc<Generation>> {
        self.generation.clone()
    }

    /// Sets a position and returns the one before it.
    pub(super) fn set(&mut self, key: Key, committed: OffsetAndMetadata) -> Option<OffsetAndMetadata> {
        self.offsets.insert(key, committed)
    }

    /// Whether all keys lie before this one: snapshots come in order.
    pub(super) fn ends_before(&self, key: &Key) -> bool {
        self.offsets.last().is_none_or(|(last, _)| last < key)
    }

    /// Takes one position out.
    pub(super) fn take(&mut self, topic: TopicId, partition: PartitionNumber) -> Option<OffsetAndMetadata> {
        self.offsets.remove(&(topic, partition))
    }

    /// Takes all positions of a topic out.
    pub(super) fn take_topic(&mut self, topic: TopicId) -> Vec<OffsetAndMetadata> {
        let (first, mut taken) = ((topic, PartitionNumber(0)), Vec::new());
        while let Some(key) = self.offsets.first_from(&first).copied().filter(|(of, _)| *of == topic) {
            taken.extend(self.offsets.remove(&key));
        }
        taken
    }
}

/// What a group's generation takes in a snapshot, with its name.
pub(super) fn bytes_of_generation(name: &SubscriptionName, generation: &Generation) -> u64 {
    4 + name.as_str().len() as u64 + generation.bytes()
}
