//! The comparison of a store with a partition's committed manifest. It changes nothing.

use super::catalog::{Catalog, after};
use super::history::History;
use super::inventory::Inventory;
use super::keys::PartitionKeys;
use super::{Context, StoreClient};
use crate::Partition;
use crate::tiered::{Extent, Manifest, ManifestSummary, ObjectIndex, ObjectName};
use flumen_io::IoBackend;
use flumen_model::{Offset, Result};
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

const BLOCKS_PER_REQUEST: usize = 4;
const OBJECTS_PER_YIELD: usize = 256;

/// How much of each object an audit reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Depth {
    /// Only its name and its size, which a listing has.
    Name,
    Index,
    /// An object's index, and its blocks with the records from one offset up to another.
    Records(Offset, Offset),
}

impl Depth {
    pub(super) const ALL_RECORDS: Depth = Depth::Records(Offset(0), Offset(u64::MAX));
}

/// Whether the store has a complete copy of an object's records: its index is intact, and at its end.
pub(super) async fn is_complete<B: IoBackend>(
    client: &StoreClient<B>,
    keys: &PartitionKeys,
    object: &Extent,
    depth: Depth,
) -> Result<bool> {
    let key = keys.extent(object);
    let Some(index) = client.intact::<ObjectIndex>(&key, object.name, Some(object.index_range())).await?
    else {
        return Ok(false);
    };
    let Depth::Records(from, to) = depth else { return Ok(true) };
    let rest = &index.blocks[index.blocks.partition_point(|block| block.end <= from)..];
    let count = rest.len().min(rest.partition_point(|block| block.end < to) + 1);
    for blocks in rest[..count].chunks(BLOCKS_PER_REQUEST) {
        if client.intact_blocks(&key, blocks).await?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The result of an audit.
#[derive(Default)]
pub(super) struct Findings {
    /// The committed manifest at that time.
    pub(super) audited: ObjectName,
    /// The objects that were in order, with the manifest.
    pub(super) intact: u64,
    /// The manifest or a page is lost, or a hole can be filled.
    pub(super) needs_manifest: bool,
    /// The objects that are missing or corrupt.
    pub(super) bad: Vec<Extent>,
    /// The corrupt ones without a note in the store.
    pub(super) newly_corrupt: Vec<Extent>,
    /// The intact objects with such a note.
    pub(super) recovered: Vec<Extent>,
    /// All data objects without pages, unless all is in order.
    pub(super) manifest: Rc<Manifest>,
}

impl Findings {
    /// The bad objects within some offsets.
    pub(super) fn bad_in(&self, offsets: Range<Offset>) -> impl Iterator<Item = Extent> {
        after(&self.bad, offsets.start).take_while(move |object| object.base.max(offsets.start) < offsets.end)
    }

    /// The unexpired offsets that are in neither tier.
    pub(super) fn lost<B: IoBackend>(&self, partition: &Partition<B>) -> Vec<Range<Offset>> {
        let start = partition.log_start();
        let mut lost = Vec::<Range<Offset>>::new();
        for object in self.bad_in(start..partition.remote().end()) {
            let range = object.base.max(start)..partition.remote().local_part(&object).start;
            match lost.last_mut() {
                Some(last) if last.end == range.start => last.end = range.end,
                _ if range.is_empty() => {}
                _ => lost.push(range),
            }
        }
        lost
    }
}

/// One audit.
pub(super) struct Audit<'a, B: IoBackend> {
    pub(super) context: &'a Rc<Context<B>>,
    pub(super) partition: &'a Rc<Partition<B>>,
    pub(super) client: StoreClient<B>,
    pub(super) keys: PartitionKeys,
    pub(super) depth: Depth,
    /// The objects whose records are read at any depth.
    pub(super) suspects: BTreeSet<ObjectName>,
}

impl<B: IoBackend> Audit<'_, B> {
    pub(super) async fn run(&self) -> Result<Findings> {
        loop {
            let Some(summary) = self.partition.remote().manifest() else { return Ok(Findings::default()) };
            if let Some(findings) = Box::pin(self.attempt(summary)).await? {
                return Ok(findings);
            }
        }
    }

    /// `None` if something is missing that a newer manifest may have replaced.
    async fn attempt(&self, summary: ManifestSummary) -> Result<Option<Findings>> {
        let Audit { context, partition, client, keys, .. } = self;
        let is_replaced = || partition.remote().manifest() != Some(summary);
        let cached = Catalog::of(context, partition).cached_manifest();
        let stored =
            client.intact::<Manifest>(&keys.manifest(summary.name), summary.name, None).await?.map(Rc::new);
        let mut findings =
            Findings { audited: summary.name, intact: stored.is_some().into(), ..Findings::default() };
        let lacks_manifest = stored.is_none();
        if lacks_manifest && is_replaced() {
            return Ok(None);
        }
        let manifest = stored.or(cached).unwrap_or_else(|| Rc::new(summary.outline()));
        let inventory = Inventory::list(client, keys).await?;
        let (mut objects, lacks_page) = inventory.flatten(&manifest).await?;
        if lacks_page && partition.log_start() > summary.log_start && is_replaced() {
            return Ok(None);
        }
        findings.needs_manifest = lacks_manifest || lacks_page;
        if objects.iter().any(Extent::is_hole) {
            let filled =
                inventory.fill(&History::read(context, client).await?, &objects, summary.name.stamp).await?;
            findings.needs_manifest |=
                !filled.iter().map(|one| one.name).eq(objects.iter().map(|one| one.name));
            objects = after(&filled, manifest.log_start).collect();
        }
        for some in objects.chunks(OBJECTS_PER_YIELD) {
            for object in some {
                let has_note = inventory.has_note(object);
                let depth = if has_note || self.suspects.contains(&object.name) {
                    Depth::ALL_RECORDS
                } else {
                    self.depth
                };
                if inventory.has(object)
                    && (depth == Depth::Name || is_complete(client, keys, object, depth).await?)
                {
                    findings.intact += 1;
                    if has_note {
                        findings.recovered.push(*object);
                    }
                } else if object.end > partition.log_start() {
                    findings.bad.push(*object);
                    if inventory.has(object) && !has_note {
                        findings.newly_corrupt.push(*object);
                    }
                }
            }
            context.shard.backend.yield_now().await;
        }
        if findings.needs_manifest || !findings.bad.is_empty() {
            findings.manifest = Rc::new(manifest.with_extents(objects));
        }
        Ok(Some(findings))
    }
}
