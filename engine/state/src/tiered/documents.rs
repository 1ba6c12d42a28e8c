//! Manifests, their pages, and the index at the end of a data object. Each has a version, its own name and a
//! checksum.

use super::{Lineage, ObjectName, Stamp};
use crate::metadata::flat::{ReadContext, Reader, put_head, put_list};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::node::topic::TopicSettings;
use flumen_model::node::transactions::AbortedTransaction;
use flumen_model::{Code, Offset, ProducerId, Result, UnixMillis};
use std::ops::Range;

/// The largest document or block.
pub const DOCUMENT_BYTES_MAX: u32 = 32 << 20;
const OBJECT_BYTES_MAX: u64 = 512 << 20;
const MAGIC: [u8; 4] = *b"FLMO";
const VERSION: u16 = 1;
/// The code is not `Corrupt`, which would start a check of the local segments.
const READING: ReadContext = ReadContext { what: "object", malformed: Code::ReadFailed };

/// A checksummed value in the store.
pub trait Document: Sized + 'static {
    /// Its kind in the header.
    const KIND: u16;

    /// Appends the body.
    fn put_body(&self, out: &mut BytesMut);

    /// Decodes a body. Fails with [`Code::ReadFailed`] if it is malformed.
    fn from_body(body: &[u8]) -> Result<Self>;

    /// Encodes it for an object.
    fn encode(&self, name: ObjectName) -> Bytes {
        let mut out = BytesMut::from(&MAGIC[..]);
        put_head(&mut out, Self::KIND, VERSION);
        name.put(&mut out);
        self.put_body(&mut out);
        out.put_u32_le(out.len() as u32 + 8);
        out.put_u32_le(crc32c::crc32c(&out));
        out.freeze()
    }

    /// Decodes it. Fails with [`Code::ReadFailed`] for wrong bytes, and with [`Code::Unsupported`] for a
    /// later version.
    fn decode(bytes: &[u8], name: ObjectName) -> Result<Self> {
        let mut reader = Reader::new(bytes, READING);
        if bytes.split_last_chunk().is_none_or(|(rest, crc)| crc32c::crc32c(rest).to_le_bytes() != *crc)
            || reader.bytes(4)? != MAGIC
        {
            return Err(reader.malformed("its checksum is wrong"));
        }
        let (kind, version) = reader.head()?;
        if version != VERSION {
            return Err(reader.unsupported(kind, version));
        }
        if kind != Self::KIND || ObjectName::read(&mut reader)? != name {
            return Err(reader.malformed("it has the contents of another object"));
        }
        Self::from_body(reader.part(|rest| Ok((&rest[..rest.len().saturating_sub(8)], 0)))?)
    }
}

/// A range of offsets in one data object, or in the objects of one page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    /// The name of the object or the page.
    pub name: ObjectName,
    /// The first offset. Offsets without records belong to the next extent.
    pub base: Offset,
    /// The offset after the last record.
    pub end: Offset,
    /// The bytes of batches that the partition has uploaded before.
    pub position: u64,
    /// The bytes of batches that the partition has uploaded up to the end of this extent.
    pub end_position: u64,
    /// The highest timestamp.
    pub max_timestamp: UnixMillis,
    /// The size of the index that follows the batches; 0 for a page.
    pub index_bytes: u32,
}

impl Extent {
    /// The stand-in for lost objects whose names are unknown. No object has its name, so readers wait instead
    /// of skipping it.
    pub fn hole(offsets: Range<Offset>, max_timestamp: UnixMillis) -> Extent {
        let name = ObjectName { stamp: Stamp::default(), random: offsets.start.0 };
        Extent {
            name,
            base: offsets.start,
            end: offsets.end,
            position: 0,
            end_position: 1,
            max_timestamp,
            index_bytes: 1,
        }
    }

    /// Whether it is an [`Extent::hole`].
    pub fn is_hole(&self) -> bool {
        self.name.stamp == Stamp::default()
    }

    /// Whether it refers to a page.
    pub fn is_page(&self) -> bool {
        self.index_bytes == 0
    }

    /// The bytes of its batches.
    pub fn bytes(&self) -> u64 {
        self.end_position - self.position
    }

    /// Where a data object has its index.
    pub fn index_range(&self) -> Range<u64> {
        self.bytes()..self.bytes() + u64::from(self.index_bytes)
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        self.name.put(out);
        [self.base.0, self.end.0, self.position, self.end_position]
            .into_iter()
            .for_each(|value| out.put_u64_le(value));
        out.put_i64_le(self.max_timestamp.0);
        out.put_u32_le(self.index_bytes);
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Extent> {
        let one = Extent {
            name: ObjectName::read(reader)?,
            base: Offset(reader.u64()?),
            end: Offset(reader.u64()?),
            position: reader.u64()?,
            end_position: reader.u64()?,
            max_timestamp: UnixMillis(reader.i64()?),
            index_bytes: reader.u32()?,
        };
        let is_valid = one.base < one.end
            && one.position < one.end_position
            && one.end.0.max(one.end_position) <= i64::MAX as u64
            && one.index_bytes <= DOCUMENT_BYTES_MAX;
        if is_valid { Ok(one) } else { Err(reader.malformed("a range is invalid")) }
    }
}

fn read_extents(mut reader: Reader<'_>) -> Result<Vec<Extent>> {
    let extents: Vec<Extent> = reader.list(Extent::read)?;
    if !extents.is_sorted_by(|one, next| (one.end, one.end_position) == (next.base, next.position)) {
        return Err(reader.malformed("its ranges are not consecutive"));
    }
    reader.end().map(|()| extents)
}

/// All that a restore needs of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// The topic's partition count.
    pub partitions: u32,
    /// The topic's settings, with the retention in effect.
    pub settings: TopicSettings,
    /// The log start offset. The first page may list deleted objects, which end at or below it.
    pub log_start: Offset,
    /// Pages, and then the newer data objects.
    pub extents: Vec<Extent>,
}

impl Manifest {
    /// Appends the extent that follows the last one, and sets its position.
    pub fn push(&mut self, extent: Extent) {
        let (base, position) =
            self.extents.last().map_or((extent.base, 0), |last| (last.end, last.end_position));
        assert_eq!(base, extent.base, "the extents of a manifest are consecutive");
        self.extents.push(Extent {
            position,
            end_position: position.saturating_add(extent.bytes()),
            ..extent
        });
    }

    /// A copy of this manifest with other extents.
    pub fn with_extents(&self, extents: impl IntoIterator<Item = Extent>) -> Manifest {
        let mut manifest = Manifest { settings: self.settings.clone(), extents: Vec::new(), ..*self };
        extents.into_iter().for_each(|extent| manifest.push(extent));
        manifest
    }

    /// The offset after its last record.
    pub fn end(&self) -> Offset {
        self.extents.last().map_or(self.log_start, |last| last.end)
    }

    /// Its highest timestamp, or −1.
    pub fn max_timestamp(&self) -> UnixMillis {
        self.extents.iter().map(|one| one.max_timestamp).max().unwrap_or(UnixMillis(-1))
    }

    /// A checksum of the partition count and the settings.
    pub fn topic_digest(&self) -> u32 {
        let mut settings = BytesMut::new();
        self.settings.encode(&mut settings);
        crc32c::crc32c_append(self.partitions, &settings)
    }

    /// Moves its first `objects` data objects to a new page, if it has as many.
    pub fn take_page(&mut self, objects: usize, name: ObjectName) -> Option<(Extent, Page)> {
        let pages = self.extents.partition_point(Extent::is_page);
        if self.extents.len() - pages < objects {
            return None;
        }
        let page = Page(self.extents.drain(pages..pages + objects).collect());
        let join = |all: Extent, next: Extent| Extent {
            base: all.base,
            position: all.position,
            max_timestamp: all.max_timestamp.max(next.max_timestamp),
            ..next
        };
        let extent = Extent { name, index_bytes: 0, ..page.0.iter().copied().reduce(join)? };
        self.extents.insert(pages, extent);
        Some((extent, page))
    }
}

impl Document for Manifest {
    const KIND: u16 = 1;

    fn put_body(&self, out: &mut BytesMut) {
        out.put_u32_le(self.partitions);
        self.settings.encode(out);
        out.put_u64_le(self.log_start.0);
        put_list(out, &self.extents, |out, extent| extent.put(out));
    }

    fn from_body(body: &[u8]) -> Result<Manifest> {
        let mut reader = Reader::new(body, READING);
        Ok(Manifest {
            partitions: reader.u32()?,
            settings: reader.part(TopicSettings::decode)?,
            log_start: Offset(reader.u64()?),
            extents: read_extents(reader)?,
        })
    }
}

/// Consecutive data objects. A page is never rewritten.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page(pub Vec<Extent>);

impl Document for Page {
    const KIND: u16 = 2;

    fn put_body(&self, out: &mut BytesMut) {
        put_list(out, &self.0, |out, extent| extent.put(out));
    }

    fn from_body(body: &[u8]) -> Result<Page> {
        read_extents(Reader::new(body, READING)).map(Page)
    }
}

impl Document for Lineage {
    const KIND: u16 = 4;

    fn put_body(&self, out: &mut BytesMut) {
        self.put(out);
    }

    fn from_body(body: &[u8]) -> Result<Lineage> {
        let mut reader = Reader::new(body, READING);
        let lineage = Lineage::read(&mut reader)?;
        reader.end().map(|()| lineage)
    }
}

/// Whole batches that are downloaded and verified together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Block {
    /// The offset after its last record.
    pub end: Offset,
    /// The highest timestamp.
    pub max_timestamp: UnixMillis,
    /// Its place in the object.
    pub position: u32,
    /// Its size.
    pub bytes: u32,
    /// Its CRC32C. Those of its batches do not cover their offsets.
    pub crc: u32,
}

impl Block {
    /// Its bytes in the object.
    pub fn range(&self) -> Range<u64> {
        u64::from(self.position)..u64::from(self.position) + u64::from(self.bytes)
    }
}

/// The index of a data object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectIndex {
    /// The blocks, in order.
    pub blocks: Vec<Block>,
    /// The aborted transactions that overlap the object, by first offset. Their markers may be in later
    /// objects.
    pub aborted: Vec<AbortedTransaction>,
}

impl Document for ObjectIndex {
    const KIND: u16 = 3;

    fn put_body(&self, out: &mut BytesMut) {
        put_list(out, &self.blocks, |out, block| {
            out.put_u64_le(block.end.0);
            out.put_i64_le(block.max_timestamp.0);
            [block.position, block.bytes, block.crc].into_iter().for_each(|value| out.put_u32_le(value));
        });
        put_list(out, &self.aborted, |out, one| {
            out.put_i64_le(one.producer.0);
            out.put_u64_le(one.first_offset.0);
            out.put_u64_le(one.marker_offset.0);
        });
    }

    fn from_body(body: &[u8]) -> Result<ObjectIndex> {
        let mut reader = Reader::new(body, READING);
        let block = |reader: &mut Reader<'_>| {
            Ok(Block {
                end: Offset(reader.u64()?),
                max_timestamp: UnixMillis(reader.i64()?),
                position: reader.u32()?,
                bytes: reader.u32()?,
                crc: reader.u32()?,
            })
        };
        let aborted = |reader: &mut Reader<'_>| {
            Ok(AbortedTransaction {
                producer: ProducerId(reader.i64()?),
                first_offset: Offset(reader.u64()?),
                marker_offset: Offset(reader.u64()?),
            })
        };
        let index =
            ObjectIndex { blocks: reader.sorted(block, |block| &block.end)?, aborted: reader.list(aborted)? };
        let follows = |end, block: &Block| {
            (block.range().start == end && (1..=DOCUMENT_BYTES_MAX).contains(&block.bytes))
                .then(|| block.range().end)
        };
        if index.blocks.iter().try_fold(0, follows).is_none_or(|end| end > OBJECT_BYTES_MAX) {
            return Err(reader.malformed("its blocks are not consecutive, or too large"));
        }
        reader.end().map(|()| index)
    }
}
