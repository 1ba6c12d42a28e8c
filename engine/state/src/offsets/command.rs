//! The commands of the offsets Raft group and their encoding. A command carries its own time and the
//! proposing leader's limits, so that all replicas apply it identically. The crate's `FORMAT.md` has the
//! layouts.

use super::generation::Generation;
use super::settings::{UpdateSettings, put_updates, read_updates};
use super::subscription::{Key, OFFSET_BYTES, OffsetAndMetadata, SubscriptionName};
use crate::metadata::flat::{ReadContext, Reader, put_count, put_fixed, put_head, put_string};
use crate::transactions::TransactionChange;
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Code, Error, Offset, PartitionNumber, Result, TopicId, UnixMillis};
use uuid::Uuid;
use zerocopy::little_endian::{I32, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The maximum metadata size of one committed offset, Kafka's `offset.metadata.max.bytes`. This is a format
/// limit: a command that exceeds it is never applied.
pub const OFFSET_METADATA_BYTES_MAX: usize = 4096;

const READING: ReadContext = ReadContext { what: "offsets command", malformed: Code::InvalidRequest };

/// A command of the offsets Raft group. Kinds 1 to 31 are for offsets, 32 to 63 for consumer groups, 64 to 95
/// are reserved for share groups, and 96 is for transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Commits offsets atomically. The first commit creates the subscription.
    Commit(Commit),
    /// Deletes a subscription.
    DeleteSubscription {
        /// The subscription.
        subscription: SubscriptionName,
    },
    /// Deletes all committed offsets of a deleted topic.
    DeleteTopic {
        /// The topic.
        topic: TopicId,
    },
    /// Deletes committed offsets of one subscription (Kafka's OffsetDelete).
    Reset {
        /// The subscription.
        subscription: SubscriptionName,
        /// The topic.
        topic: TopicId,
        /// The partitions; empty for the whole topic.
        partitions: Vec<PartitionNumber>,
    },
    /// Deletes the subscriptions that have had no commit for some time.
    Expire {
        /// When it is proposed.
        now: UnixMillis,
        /// How long a subscription may stay unused.
        unused_ms: u64,
    },
    /// Replaces a consumer group's generation, and creates the group if needed.
    SetGeneration(SetGeneration),
    /// Updates the settings of a consumer group. Needs the feature *group settings*.
    UpdateSettings(UpdateSettings),
    /// Changes a transactional id. Needs the feature *transactions*.
    Transaction(Box<TransactionChange>),
}

/// A consumer group's new generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetGeneration {
    /// The group.
    pub group: SubscriptionName,
    /// The leader's limits.
    pub bounds: Bounds,
    /// The generation.
    pub generation: Generation,
}

/// Offsets to commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// The subscription.
    pub subscription: SubscriptionName,
    /// When it is proposed.
    pub time: UnixMillis,
    /// The leader's limits.
    pub bounds: Bounds,
    /// The offsets. If a partition appears twice, the later entry wins.
    pub entries: Vec<Entry>,
}

/// The leader's limits on the size of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// `Limits::subscriptions_max`.
    pub subscriptions_max: u32,
    /// The maximum size of a snapshot of all subscriptions.
    pub state_bytes_max: u64,
}

/// One offset to commit.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionNumber,
    /// The offset of the next record to read.
    pub offset: Offset,
    /// The leader epoch of the record before it, −1 when unknown.
    pub leader_epoch: i32,
    /// The consumer's metadata; at most [`OFFSET_METADATA_BYTES_MAX`] bytes.
    pub metadata: Box<str>,
}

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct EntryRow {
    topic: [u8; 16],
    offset: U64,
    partition: U32,
    leader_epoch: I32,
}

impl Entry {
    /// The size of the committed offset in a snapshot.
    pub(super) fn bytes(&self) -> u64 {
        OFFSET_BYTES + self.metadata.len() as u64
    }

    /// Converts the entry to a committed offset with this commit time.
    pub(super) fn at(self, time: UnixMillis) -> (Key, OffsetAndMetadata) {
        let Entry { topic, partition, offset, leader_epoch, metadata } = self;
        ((topic, partition), OffsetAndMetadata { offset, leader_epoch, metadata, time })
    }
}

/// Rejects metadata that is too long. Leaders check each partition before they propose.
///
/// # Errors
/// [`Code::MetadataTooLarge`] with the length and the limit.
pub fn check_metadata(metadata: &str) -> Result<()> {
    let len = metadata.len();
    if len <= OFFSET_METADATA_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "the offset metadata has {len} bytes, which exceeds the limit of {OFFSET_METADATA_BYTES_MAX}"
    );
    Err(Error::new(Code::MetadataTooLarge, message))
}

impl Command {
    /// Encodes the command.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(64);
        put_head(&mut out, self.kind(), self.version());
        match self {
            Command::Commit(commit) => commit.put(&mut out),
            Command::Transaction(change) => change.put(&mut out),
            Command::DeleteSubscription { subscription } => put_string(&mut out, subscription.as_str()),
            Command::DeleteTopic { topic } => out.put_slice(topic.0.as_bytes()),
            Command::Reset { subscription, topic, partitions } => {
                put_string(&mut out, subscription.as_str());
                out.put_slice(topic.0.as_bytes());
                put_count(&mut out, partitions.len());
                partitions.iter().for_each(|number| out.put_u32_le(number.0));
            }
            Command::Expire { now, unused_ms } => {
                out.put_i64_le(now.0);
                out.put_u64_le(*unused_ms);
            }
            Command::SetGeneration(set) => {
                put_string(&mut out, set.group.as_str());
                put_bounds(&mut out, set.bounds);
                set.generation.put(&mut out);
            }
            Command::UpdateSettings(update) => {
                put_string(&mut out, update.group.as_str());
                put_bounds(&mut out, update.bounds);
                put_updates(&mut out, &update.updates);
            }
        }
        out.freeze()
    }

    /// Decodes a command.
    ///
    /// # Errors
    /// [`Code::Unsupported`] for a kind or version of another release, [`Code::InvalidRequest`] for malformed
    /// bytes or metadata that is too long, [`Code::InvalidName`] for an invalid name.
    pub fn decode(bytes: &[u8]) -> Result<Command> {
        let mut reader = Reader::new(bytes, READING);
        let command = match reader.head()? {
            (1, version @ 1..=2) => {
                Command::Commit(Commit::read_for(read_name(&mut reader, version)?, &mut reader)?)
            }
            (2, version @ 1..=2) => {
                Command::DeleteSubscription { subscription: read_name(&mut reader, version)? }
            }
            (3, 1) => Command::DeleteTopic { topic: reader.topic_id()? },
            (4, version @ 1..=2) => Command::Reset {
                subscription: read_name(&mut reader, version)?,
                topic: reader.topic_id()?,
                partitions: read_partitions(&mut reader)?,
            },
            (5, 1) => Command::Expire { now: UnixMillis(reader.i64()?), unused_ms: reader.u64()? },
            (32, 1) => Command::SetGeneration(SetGeneration {
                group: SubscriptionName::of_group(reader.string()?)?,
                bounds: read_bounds(&mut reader)?,
                generation: Generation::read(&mut reader)?,
            }),
            (33, 1) => Command::UpdateSettings(UpdateSettings {
                group: SubscriptionName::of_group(reader.string()?)?,
                bounds: read_bounds(&mut reader)?,
                updates: read_updates(&mut reader)?,
            }),
            (96, 1) => Command::Transaction(Box::new(TransactionChange::read(&mut reader)?)),
            (kind, version) => return Err(reader.unsupported(kind, version)),
        };
        reader.end()?;
        Ok(command)
    }

    fn kind(&self) -> u16 {
        match self {
            Command::Commit(_) => 1,
            Command::DeleteSubscription { .. } => 2,
            Command::DeleteTopic { .. } => 3,
            Command::Reset { .. } => 4,
            Command::Expire { .. } => 5,
            Command::SetGeneration(_) => 32,
            Command::UpdateSettings(_) => 33,
            Command::Transaction(_) => 96,
        }
    }

    /// Version 2 has the layout of version 1, and allows names that only a consumer group may have.
    fn version(&self) -> u16 {
        match self {
            Command::Commit(Commit { subscription, .. })
            | Command::DeleteSubscription { subscription }
            | Command::Reset { subscription, .. }
                if !subscription.is_plain() =>
            {
                2
            }
            _ => 1,
        }
    }
}

impl Commit {
    /// Reads a commit for a group of any name.
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Commit> {
        Commit::read_for(SubscriptionName::read(reader)?, reader)
    }

    fn read_for(subscription: SubscriptionName, reader: &mut Reader<'_>) -> Result<Commit> {
        let time = UnixMillis(reader.i64()?);
        let bounds = read_bounds(reader)?;
        let count = reader.count(size_of::<EntryRow>() + size_of::<u32>())?;
        let entries = (0..count).map(|_| read_entry(reader)).collect::<Result<_>>()?;
        Ok(Commit { subscription, time, bounds, entries })
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        put_string(out, self.subscription.as_str());
        out.put_i64_le(self.time.0);
        put_bounds(out, self.bounds);
        put_count(out, self.entries.len());
        for entry in &self.entries {
            let row = EntryRow {
                topic: entry.topic.0.into_bytes(),
                offset: entry.offset.0.into(),
                partition: entry.partition.0.into(),
                leader_epoch: entry.leader_epoch.into(),
            };
            put_fixed(out, &row);
            put_string(out, &entry.metadata);
        }
    }
}

fn put_bounds(out: &mut BytesMut, bounds: Bounds) {
    out.put_u32_le(bounds.subscriptions_max);
    out.put_u64_le(bounds.state_bytes_max);
}

fn read_bounds(reader: &mut Reader<'_>) -> Result<Bounds> {
    Ok(Bounds { subscriptions_max: reader.u32()?, state_bytes_max: reader.u64()? })
}

fn read_entry(reader: &mut Reader<'_>) -> Result<Entry> {
    let row: &EntryRow = reader.fixed()?;
    let metadata = reader.string()?;
    check_metadata(metadata)?;
    Ok(Entry {
        topic: TopicId(Uuid::from_bytes(row.topic)),
        partition: PartitionNumber(row.partition.get()),
        offset: Offset(row.offset.get()),
        leader_epoch: row.leader_epoch.get(),
        metadata: metadata.into(),
    })
}

fn read_name(reader: &mut Reader<'_>, version: u16) -> Result<SubscriptionName> {
    if version == 1 {
        return SubscriptionName::new(reader.string()?);
    }
    let name = SubscriptionName::of_group(reader.string()?)?;
    // Each command has exactly one encoding.
    if name.is_plain() { Err(reader.malformed("its name must be encoded as version 1")) } else { Ok(name) }
}

fn read_partitions(reader: &mut Reader<'_>) -> Result<Vec<PartitionNumber>> {
    let count = reader.count(size_of::<u32>())?;
    (0..count).map(|_| reader.u32().map(PartitionNumber)).collect()
}
