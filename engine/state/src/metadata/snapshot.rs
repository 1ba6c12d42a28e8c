//! The snapshot of the metadata state machine. The crate's `FORMAT.md` has the layout. Restoring treats
//! lengths as untrusted, and rejects any state that no sequence of commands can produce.

mod restore;
mod rows;

use super::drives::DriveState;
use super::flat::{ReadContext, Reader, put_count, put_fixed, put_list, put_option};
use super::node::{MEMBER_BYTES, Node};
use super::{Metadata, SettingOverrides};
use super::{Mirror, MirrorLink, Tiering};
use crate::security::SecurityTables;
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::node::features::Feature;
use flumen_model::{Code, Error, NodeId, Result, ShardId};
use restore::Restorer;
use rows::{TOMBSTONE_BYTES_MIN, TOPIC_BYTES_MIN, put_tombstone, put_topic, read_tombstone, read_topic};
use zerocopy::little_endian::{I64, U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The version that is written once the security tables are used: one of the earlier versions, which the
/// features select, followed by the security tables.
const WITH_SECURITY: u16 = 4;
/// The version that is written while a live setting is overridden, a shard is low on space, a drive has
/// failed or was replaced, or a mirror or an object store was used. These lists precede the optional security
/// tables.
const VERSION: u16 = 5;

const READING: ReadContext = ReadContext { what: "metadata snapshot", malformed: Code::Corrupt };

/// The header after the version.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Head {
    /// The shard count of a standalone node. 0 before initialization, and from version 2 on, where a node
    /// list follows.
    shards: U16,
    reserved: U32,
    applied: U64,
    version: U64,
    features: U64,
    next_raft_group: U64,
    next_producer: I64,
    next_replica: U64,
    cluster: [u8; 16],
    /// The data directory of a standalone node.
    directory: [u8; 16],
    created: I64,
}

/// The version whose layout everything but the settings and the security tables has: 1 on a standalone node,
/// 2 in a cluster, and 3 in a cluster with reassignments.
fn layout(features: u64) -> u16 {
    match (features & Feature::Cluster.bit(), features & Feature::Reassignments.bit()) {
        (0, _) => 1,
        (_, 0) => 2,
        _ => 3,
    }
}

impl Metadata {
    /// Encodes the whole state. The same commands give the same bytes on every replica.
    pub fn snapshot(&self) -> Bytes {
        let mut out = BytesMut::new();
        let tables = &self.tables;
        let version = layout(self.tables.features);
        out.put_u16_le(self.format());
        put_fixed(&mut out, &self.head());
        if version > 1 {
            put_count(&mut out, tables.nodes.len());
            tables.nodes.iter().for_each(|node| node.put(&mut out, version));
        }
        if version > 2 {
            put_list(&mut out, &tables.removed, |out, node| out.put_u32_le(node.0));
            out.put_u64_le(tables.voters_ticket);
            out.put_u64_le(tables.balance_ticket);
        }
        put_count(&mut out, tables.topics.len());
        tables.topics.iter().for_each(|(_, topic)| put_topic(&mut out, topic, version));
        put_count(&mut out, tables.tombstones.len());
        tables.tombstones.iter().for_each(|(_, tombstone)| put_tombstone(&mut out, tombstone, version));
        if self.format() == VERSION {
            tables.settings.put(&mut out);
            if Feature::ShardLayout.is_in(tables.features) {
                put_count(&mut out, tables.low_on_space.len());
                for (node, shard) in tables.low_on_space.iter() {
                    out.put_u32_le(node.0);
                    out.put_u16_le(shard.0);
                }
            }
            if Feature::DriveFailures.is_in(tables.features) {
                put_count(&mut out, tables.drives.len());
                for ((node, shard), drive) in tables.drives.iter() {
                    out.put_u32_le(node.0);
                    out.put_u16_le(shard.0);
                    drive.put(&mut out);
                }
            }
            if Feature::Mirroring.is_in(tables.features) {
                put_list(&mut out, &tables.mirrors, |out, mirror| mirror.put(out));
                if Feature::MirrorOptions.is_in(tables.features) {
                    tables.mirrors.iter().for_each(|mirror| mirror.put_options(&mut out));
                }
                put_list(&mut out, &Vec::from_iter(self.links()), |out, (topic, link)| {
                    out.put_slice(topic.0.as_bytes());
                    link.put(out);
                });
            }
            if Feature::Tiering.is_in(tables.features) {
                put_option(&mut out, tables.tiering.as_ref(), |out, tiering| {
                    tiering.put(out, tables.features)
                });
            }
            out.put_u8((tables.security.feature() != 0).into());
        }
        tables.security.put(&mut out);
        out.freeze()
    }

    /// Restores the state from a snapshot.
    ///
    /// # Errors
    /// [`Code::Unsupported`] for a version of another release, [`Code::Corrupt`] for invalid bytes.
    pub fn restore(bytes: &[u8]) -> Result<Metadata> {
        let mut reader = Reader::new(bytes, READING);
        let format = reader.u16()?;
        if !(1..=VERSION).contains(&format) {
            let message =
                format!("the metadata snapshot has version {format}, this release reads up to {VERSION}");
            return Err(Error::new(Code::Unsupported, message));
        }
        let head: &Head = reader.fixed()?;
        let version = if format >= WITH_SECURITY { layout(head.features.get()) } else { format };
        let nodes = match version {
            1 => restore::standalone_nodes(head),
            _ => {
                let count = reader.count(MEMBER_BYTES)?;
                (0..count).map(|_| Node::read(&mut reader, version)).collect::<Result<_>>()?
            }
        };
        let mut restoring = Restorer::new(head, nodes).map_err(|why| reader.malformed(why))?;
        if version > 2 {
            let removed = reader.list(|reader| reader.u32().map(NodeId))?;
            restoring.topology(removed, reader.u64()?, reader.u64()?).map_err(|why| reader.malformed(why))?;
        }
        for _ in 0..reader.count(TOPIC_BYTES_MIN)? {
            let topic = read_topic(&mut reader, version)?;
            restoring.topic(topic).map_err(|why| reader.malformed(why))?;
        }
        for _ in 0..reader.count(TOMBSTONE_BYTES_MIN)? {
            let tombstone = read_tombstone(&mut reader, version)?;
            restoring.tombstone(tombstone).map_err(|why| reader.malformed(why))?;
        }
        if format == VERSION {
            let settings = SettingOverrides::read(&mut reader)?;
            restoring.settings(settings).map_err(|why| reader.malformed(why))?;
            if Feature::ShardLayout.is_in(head.features.get()) {
                restoring.low_on_space(
                    reader.sorted(
                        |reader| Ok((NodeId(reader.u32()?), ShardId(reader.u16()?))),
                        |shard| shard,
                    )?,
                );
            }
            if Feature::DriveFailures.is_in(head.features.get()) {
                restoring.drives(reader.sorted(
                    |reader| Ok(((NodeId(reader.u32()?), ShardId(reader.u16()?)), DriveState::read(reader)?)),
                    |row| &row.0,
                )?);
            }
            if Feature::Mirroring.is_in(head.features.get()) {
                let mut mirrors = reader.sorted(Mirror::read, |mirror| &mirror.name)?;
                if Feature::MirrorOptions.is_in(head.features.get()) {
                    mirrors.iter_mut().try_for_each(|mirror| mirror.read_options(&mut reader))?;
                }
                let links = reader
                    .sorted(|reader| Ok((reader.topic_id()?, MirrorLink::read(reader)?)), |row| &row.0)?;
                restoring.mirrors(mirrors, links).map_err(|why| reader.malformed(why))?;
            }
            if Feature::Tiering.is_in(head.features.get()) {
                restoring.tiering(reader.option(|reader| Tiering::read(reader, head.features.get()))?);
            }
        }
        if format == WITH_SECURITY || (format == VERSION && reader.flag()?) {
            let security = SecurityTables::read(&mut reader)?;
            restoring.security(security).map_err(|why| reader.malformed(why))?;
        }
        let state = restoring.finish().map_err(|why| reader.malformed(why))?;
        if (state.format(), state.head().as_bytes()) != (format, head.as_bytes()) {
            return Err(reader.malformed("its header does not match its content"));
        }
        reader.end().map(|()| state)
    }

    fn links(&self) -> impl Iterator<Item = (flumen_model::TopicId, &MirrorLink)> {
        self.tables.topics.iter().filter_map(|(id, topic)| Some((*id, topic.link.as_deref()?)))
    }

    fn format(&self) -> u16 {
        match self.tables.security.feature() {
            _ if !self.tables.settings.is_empty() || !self.tables.low_on_space.is_empty() => VERSION,
            _ if !self.tables.drives.is_empty() || self.tables.tiering.is_some() => VERSION,
            _ if !self.tables.mirrors.is_empty() || self.links().next().is_some() => VERSION,
            1.. => WITH_SECURITY,
            0 => layout(self.tables.features),
        }
    }

    fn head(&self) -> Head {
        let tables = &self.tables;
        let standalone = tables.nodes.first().filter(|_| !tables.is_cluster());
        Head {
            shards: standalone.map_or(0, |node| node.shards).into(),
            reserved: 0.into(),
            applied: self.applied.into(),
            version: tables.version.into(),
            features: tables.features.into(),
            next_raft_group: self.next_raft_group.into(),
            next_producer: self.next_producer.into(),
            next_replica: self.next_replica.into(),
            cluster: tables.identity.map_or([0; 16], |identity| identity.cluster.into_bytes()),
            directory: standalone.map_or([0; 16], |node| node.directory.into_bytes()),
            created: tables.identity.map_or(0, |identity| identity.time.0).into(),
        }
    }
}
