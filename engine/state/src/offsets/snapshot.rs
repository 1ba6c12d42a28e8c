//! The snapshot of the offsets state machine. The crate's `FORMAT.md` has the layout. Restoring treats
//! lengths as untrusted, and rejects any state that no sequence of commands can produce.

use super::Offsets;
use super::command::OFFSET_METADATA_BYTES_MAX;
use super::generation::Generation;
use super::settings;
use super::staged::put_staged;
use super::subscription::{
    Key, OFFSET_BYTES, OffsetAndMetadata, SUBSCRIPTION_BYTES, Subscription, SubscriptionName,
    bytes_of_generation,
};
use crate::metadata::flat::{ReadContext, Reader, put_count, put_fixed, put_string};
use crate::shared_map::SharedMap;
use crate::transactions::Transactions;
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Code, Error, Offset, PartitionNumber, Pieces, Result, TopicId, UnixMillis};
use uuid::Uuid;
use zerocopy::little_endian::{I32, I64, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// Without consumer groups; every release can read it.
const PLAIN: u16 = 1;
/// Adds names that only consumer groups may have, and the generations after the subscriptions.
const WITH_GROUPS: u16 = 2;
/// Adds the group settings after the generations.
const WITH_SETTINGS: u16 = 3;
/// Adds the staged offsets and the transactional ids after the settings.
const WITH_TRANSACTIONS: u16 = 4;

const COUNT_BYTES: usize = 4;
/// Version, applied index, count.
const HEAD_BYTES: usize = 2 + 8 + COUNT_BYTES;

/// Encoding a snapshot of this size takes about 50 µs.
const AT_ONCE_BYTES_MAX: usize = 64 * 1024;

const READING: ReadContext = ReadContext { what: "offsets snapshot", malformed: Code::Corrupt };

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct OffsetRow {
    topic: [u8; 16],
    offset: U64,
    time: I64,
    partition: U32,
    leader_epoch: I32,
}

const _: () =
    assert!(size_of::<OffsetRow>() + 4 == OFFSET_BYTES as usize, "the size accounting matches the encoding");

impl Offsets {
    /// Encodes the whole state. The same commands give the same bytes on every replica.
    pub fn snapshot(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.snapshot_bytes());
        self.pieces().for_each(|piece| out.extend_from_slice(&piece));
        out.freeze()
    }

    /// The snapshot as a stream of pieces, if it is too large to encode at once.
    pub fn large(&self) -> Option<Pieces> {
        let bytes = self.snapshot_bytes();
        (bytes > AT_ONCE_BYTES_MAX).then(|| Pieces { bytes, pieces: Box::new(self.pieces()) })
    }

    fn snapshot_bytes(&self) -> usize {
        let transactions = if self.transactions.is_used() { self.transactions.snapshot_bytes() } else { 0 };
        // Each version adds one list.
        HEAD_BYTES + transactions + self.bytes as usize + usize::from(self.version() - PLAIN) * COUNT_BYTES
    }

    /// Encodes the current state lazily, piece by piece, unaffected by later changes.
    fn pieces(&self) -> impl Iterator<Item = Bytes> + use<> {
        let version = self.version();
        let head = piece(|out| {
            out.put_u16_le(version);
            out.put_u64_le(self.applied);
            put_count(out, self.subscriptions.len());
        });
        let groups = (version >= WITH_GROUPS).then(|| self.subscriptions.clone());
        let subscriptions = each(self.subscriptions.clone()).flat_map(pieces_of_subscription);
        let settings = (version >= WITH_SETTINGS).then(|| self.settings.clone());
        let transactions = (version >= WITH_TRANSACTIONS).then(|| {
            let count = piece(|out| put_count(out, self.staged.len()));
            let staged = each(self.staged.clone())
                .map(|(group, staged)| piece(|out| put_staged(out, &group, &staged)));
            std::iter::once(count).chain(staged).chain(self.transactions.pieces())
        });
        std::iter::once(head)
            .chain(subscriptions)
            .chain(groups.into_iter().flat_map(pieces_of_groups))
            .chain(settings.into_iter().map(|all| piece(|out| settings::put_all(out, &all))))
            .chain(transactions.into_iter().flatten())
    }

    /// Restores the state from a snapshot.
    ///
    /// # Errors
    /// [`Code::Unsupported`] for a version of another release, [`Code::Corrupt`] for invalid bytes.
    pub fn restore(bytes: &[u8]) -> Result<Offsets> {
        let mut reader = Reader::new(bytes, READING);
        let version = reader.u16()?;
        if !(PLAIN..=WITH_TRANSACTIONS).contains(&version) {
            let message = format!(
                "the offsets snapshot has version {version}, this release reads {PLAIN} to \
                 {WITH_TRANSACTIONS}"
            );
            return Err(Error::new(Code::Unsupported, message));
        }
        let mut state = Offsets { applied: reader.u64()?, ..Offsets::default() };
        for _ in 0..reader.count(SUBSCRIPTION_BYTES as usize)? {
            let (name, subscription) = read_subscription(&mut reader, version)?;
            if state.subscriptions.last().is_some_and(|(last, _)| *last >= name) {
                return Err(reader.malformed("its subscriptions are not sorted by name"));
            }
            state.bytes += subscription.bytes(&name);
            state.subscriptions.insert(name, subscription);
        }
        if version >= WITH_GROUPS {
            state.read_generations(&mut reader)?;
        }
        if version >= WITH_SETTINGS {
            state.set_all_settings(settings::read_all(&mut reader)?);
        }
        if version >= WITH_TRANSACTIONS {
            state.read_staged(&mut reader)?;
            state.transactions = Transactions::read(&mut reader)?;
        }
        if state.version() != version {
            return Err(reader.malformed("its version is higher than its content needs"));
        }
        reader.end()?;
        Ok(state)
    }

    /// The lowest version that can encode the state.
    fn version(&self) -> u16 {
        if self.transactions.is_used() {
            return WITH_TRANSACTIONS;
        }
        if self.has_group_settings() {
            return WITH_SETTINGS;
        }
        let is_plain = |(name, subscription): (&SubscriptionName, &Subscription)| {
            name.is_plain() && subscription.generation().is_none()
        };
        if self.subscriptions.iter().all(is_plain) { PLAIN } else { WITH_GROUPS }
    }

    fn read_generations(&mut self, reader: &mut Reader<'_>) -> Result<()> {
        let mut last: Option<SubscriptionName> = None;
        for _ in 0..reader.count(size_of::<u32>())? {
            let name = read_name(reader, WITH_GROUPS)?;
            let generation = Generation::read(reader)?;
            let group = self.subscriptions.get_mut(&name).filter(|_| last.as_ref() < Some(&name));
            let group = group.ok_or_else(|| {
                reader.malformed("a generation is out of order, or belongs to no subscription")
            })?;
            self.bytes += bytes_of_generation(&name, &generation);
            group.set_generation(generation);
            last = Some(name);
        }
        Ok(())
    }
}

fn piece(put: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut out = BytesMut::new();
    put(&mut out);
    out.freeze()
}

/// All entries of a clone of a map whose original may keep changing.
fn each<K: Clone, V: Clone>(map: SharedMap<K, V>) -> impl Iterator<Item = (K, V)> {
    map.into_blocks().flat_map(|block| (0..block.len()).map(move |at| block[at].clone()))
}

fn pieces_of_subscription(
    (name, subscription): (SubscriptionName, Subscription),
) -> impl Iterator<Item = Bytes> {
    let offsets = subscription.shared().clone();
    let head = piece(|out| {
        put_string(out, name.as_str());
        out.put_i64_le(subscription.last_commit_time().0);
        put_count(out, offsets.len());
    });
    let offsets = offsets.into_blocks().map(|block| {
        piece(|out| block.iter().for_each(|((topic, number), at)| put_offset(out, (*topic, *number, at))))
    });
    std::iter::once(head).chain(offsets)
}

/// The list of generations, with one piece per member.
fn pieces_of_groups(groups: SharedMap<SubscriptionName, Subscription>) -> impl Iterator<Item = Bytes> {
    let count = groups.iter().filter(|(_, of)| of.generation().is_some()).count();
    let generations = each(groups).filter_map(|(name, of)| Some((name, of.shared_generation()?)));
    let pieces = generations.flat_map(|(name, generation)| {
        let head = piece(|out| {
            put_string(out, name.as_str());
            generation.put_head(out);
        });
        let members = 0..generation.members.len();
        std::iter::once(head).chain(members.map(move |at| piece(|out| generation.members[at].put(out))))
    });
    std::iter::once(piece(|out| put_count(out, count))).chain(pieces)
}

fn read_name(reader: &mut Reader<'_>, version: u16) -> Result<SubscriptionName> {
    let name = reader.string()?;
    let name = if version == PLAIN { SubscriptionName::new(name) } else { SubscriptionName::of_group(name) };
    name.map_err(|error| reader.malformed(&error.message))
}

fn read_subscription(reader: &mut Reader<'_>, version: u16) -> Result<(SubscriptionName, Subscription)> {
    let name = read_name(reader, version)?;
    let mut subscription = Subscription::default();
    subscription.touch(UnixMillis(reader.i64()?));
    for _ in 0..reader.count(OFFSET_BYTES as usize)? {
        let (key, committed) = read_offset(reader)?;
        if !subscription.ends_before(&key) {
            return Err(reader.malformed("a subscription's offsets are not sorted"));
        }
        subscription.set(key, committed);
    }
    Ok((name, subscription))
}

pub(super) fn put_offset(
    out: &mut BytesMut,
    (topic, partition, committed): (TopicId, PartitionNumber, &OffsetAndMetadata),
) {
    let row = OffsetRow {
        topic: topic.0.into_bytes(),
        offset: committed.offset.0.into(),
        time: committed.time.0.into(),
        partition: partition.0.into(),
        leader_epoch: committed.leader_epoch.into(),
    };
    put_fixed(out, &row);
    put_string(out, &committed.metadata);
}

pub(super) fn read_offset(reader: &mut Reader<'_>) -> Result<(Key, OffsetAndMetadata)> {
    let row: &OffsetRow = reader.fixed()?;
    let metadata = reader.string()?;
    if metadata.len() > OFFSET_METADATA_BYTES_MAX {
        return Err(reader.malformed("the metadata of an offset is too long"));
    }
    let key = (TopicId(Uuid::from_bytes(row.topic)), PartitionNumber(row.partition.get()));
    let committed = OffsetAndMetadata {
        offset: Offset(row.offset.get()),
        leader_epoch: row.leader_epoch.get(),
        metadata: metadata.into(),
        time: UnixMillis(row.time.get()),
    };
    Ok((key, committed))
}
