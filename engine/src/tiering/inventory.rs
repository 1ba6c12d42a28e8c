//! The data objects of a partition, as the store has them now. Where a manifest or a page is lost, their
//! names and indexes say the same. A leader uploads only committed records, so any object of its history is
//! as good as another.

use super::StoreClient;
use super::catalog::after;
use super::history::{History, Origin};
use super::keys::{self, PartitionKeys};
use crate::tiered::{DOCUMENT_BYTES_MAX, Document, Extent, Manifest, ObjectIndex, ObjectName, Page, Stamp};
use flumen_io::IoBackend;
use flumen_model::{Offset, Result, UnixMillis};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

/// The size and the checksum at the end of a document.
const TRAILER_BYTES: u64 = 8;

/// A listing of a partition's data folder.
pub(super) struct Inventory<'a, B: IoBackend> {
    client: &'a StoreClient<B>,
    keys: &'a PartitionKeys,
    sizes: BTreeMap<(Offset, ObjectName), u64>,
    noted: Vec<(Offset, ObjectName)>,
}

impl<'a, B: IoBackend> Inventory<'a, B> {
    pub(super) async fn list(client: &'a StoreClient<B>, keys: &'a PartitionKeys) -> Result<Self> {
        let parse = |name: &str| {
            Some((keys::parse_extent(name).filter(|_| !name.contains('#'))?, name.ends_with(keys::CORRUPT)))
        };
        let mut sizes = BTreeMap::new();
        let mut noted = Vec::new();
        for ((name, is_note), bytes) in client.list_all_sized(&keys.data, parse).await? {
            if is_note { noted.push(name) } else { _ = sizes.insert(name, bytes) }
        }
        noted.sort_unstable();
        Ok(Inventory { client, keys, sizes, noted })
    }

    /// Whether an audit, possibly of an earlier leader, has found an object corrupt.
    pub(super) fn has_note(&self, object: &Extent) -> bool {
        self.noted.binary_search(&(object.base, object.name)).is_ok()
    }

    /// Whether an object is listed, and not truncated.
    pub(super) fn has(&self, object: &Extent) -> bool {
        self.sizes.get(&(object.base, object.name)).is_some_and(|bytes| *bytes >= object.index_range().end)
    }

    /// The unexpired data objects of a manifest, with a hole for each lost page, and whether there is such a
    /// page.
    pub(super) async fn flatten(&self, manifest: &Manifest) -> Result<(Vec<Extent>, bool)> {
        let mut objects = Vec::new();
        let mut lacks_page = false;
        for extent in after(&manifest.extents, manifest.log_start) {
            if !extent.is_page() {
                objects.push(extent);
                continue;
            }
            let spans = |Page(all): &Page| {
                all.first()
                    .zip(all.last())
                    .is_some_and(|(first, last)| (first.base, last.end) == (extent.base, extent.end))
            };
            match self.client.intact(&self.keys.extent(&extent), extent.name, None).await?.filter(spans) {
                Some(Page(all)) => objects.extend(after(&all, manifest.log_start)),
                None => {
                    objects.push(Extent::hole(extent.base..extent.end, extent.max_timestamp));
                    lacks_page = true;
                }
            }
        }
        Ok((objects, lacks_page))
    }

    /// Replaces holes by the objects that the store has of them, up to a stamp. What is still missing remains
    /// a hole.
    pub(super) async fn fill(
        &self,
        history: &History,
        objects: &[Extent],
        stamp: Stamp,
    ) -> Result<Vec<Extent>> {
        let mut filled = Vec::new();
        for object in objects {
            if !object.is_hole() {
                filled.push(*object);
                continue;
            }
            let mut at = object.base;
            for found in self
                .scan(history, object.base..object.end, Origin::Superseded, Stamp::default()..=stamp)
                .await?
            {
                if at < found.base {
                    filled.push(Extent::hole(at..found.base, object.max_timestamp));
                }
                filled.push(found);
                at = found.end;
            }
            if at < object.end {
                filled.push(Extent::hole(at..object.end, object.max_timestamp));
            }
        }
        Ok(filled)
    }

    /// All that the store has of a history, without pages: the objects of its last known manifest, and the
    /// later ones with these stamps. Without a manifest, the stamps start at the default.
    pub(super) async fn recover(
        &self,
        history: &History,
        known: &Manifest,
        stamps: RangeInclusive<Stamp>,
    ) -> Result<Manifest> {
        let objects = self.fill(history, &self.flatten(known).await?.0, *stamps.end()).await?;
        let mut manifest = known.with_extents(after(&objects, known.log_start));
        let origin = if *stamps.start() == Stamp::default() { Origin::Superseded } else { Origin::Own };
        for found in self.scan(history, manifest.end()..Offset(i64::MAX as u64), origin, stamps).await? {
            // Only the lost manifest knew whether these records had expired.
            if manifest.end() < found.base {
                manifest.push(Extent::hole(manifest.end()..found.base, found.max_timestamp));
            }
            manifest.push(found);
        }
        Ok(manifest)
    }

    /// Objects within some offsets that do not overlap, in order.
    async fn scan(
        &self,
        history: &History,
        offsets: Range<Offset>,
        origin_min: Origin,
        stamps: RangeInclusive<Stamp>,
    ) -> Result<Vec<Extent>> {
        let mut by_base = BTreeMap::<Offset, Vec<ObjectName>>::new();
        for (base, name) in
            self.sizes.keys().filter(|(base, name)| offsets.contains(base) && stamps.contains(&name.stamp))
        {
            if history.origin(*name) >= origin_min {
                by_base.entry(*base).or_default().push(*name);
            }
        }
        let mut found = Vec::new();
        let mut paged = BTreeMap::new();
        while let Some((base, mut names)) = by_base.pop_first() {
            names.sort_by_key(|name| Reverse((history.origin(*name), *name)));
            let origin = history.origin(names[0]);
            let mut candidates = Vec::new();
            for name in names {
                // An object from before a takeover may have other records than a later one.
                if candidates.is_empty() || history.origin(name) == origin {
                    candidates.extend(self.describe(base, name, &mut paged).await?);
                }
            }
            // A failed upload can have the same base and another end. It must not hide the next object.
            let next = by_base.keys().next().copied().unwrap_or(offsets.end);
            let joins =
                candidates.iter().find(|one| one.end == offsets.end || by_base.contains_key(&one.end));
            if let Some(object) = joins.or(candidates.iter().find(|one| one.end < next)) {
                by_base = by_base.split_off(&object.end);
                found.push(*object);
            }
        }
        Ok(found)
    }

    /// The extent of a data object with an intact index. A page's extents go to `paged`, which saves their
    /// requests.
    async fn describe(
        &self,
        base: Offset,
        name: ObjectName,
        paged: &mut BTreeMap<(Offset, ObjectName), Extent>,
    ) -> Result<Option<Extent>> {
        if let Some(known) = paged.remove(&(base, name)) {
            return Ok(Some(known));
        }
        let key = self.keys.extent(&Extent { base, name, ..Extent::default() });
        let Some(size) = self.client.size(&key).await?.filter(|size| *size > TRAILER_BYTES) else {
            return Ok(None);
        };
        let trailer = self.client.get(&key, Some(size - TRAILER_BYTES..size)).await?;
        let index_bytes = trailer.first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes));
        let Some(bytes) =
            size.checked_sub(index_bytes.into()).filter(|_| (1..=DOCUMENT_BYTES_MAX).contains(&index_bytes))
        else {
            return Ok(None);
        };
        if bytes == 0 {
            let page = Page::decode(&self.client.get(&key, None).await?, name).unwrap_or_default();
            paged.extend(page.0.into_iter().map(|object| ((object.base, object.name), object)));
            return Ok(None);
        }
        let index: ObjectIndex = self.client.intact(&key, name, Some(bytes..size)).await?.unwrap_or_default();
        let max_timestamp =
            index.blocks.iter().map(|block| block.max_timestamp).max().unwrap_or(UnixMillis(-1));
        let last = index.blocks.last().filter(|last| last.end > base && last.range().end == bytes);
        Ok(last.map(|last| Extent {
            name,
            base,
            end: last.end,
            position: 0,
            end_position: bytes,
            max_timestamp,
            index_bytes,
        }))
    }
}
