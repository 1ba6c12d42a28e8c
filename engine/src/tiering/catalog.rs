//! Lookups in a partition's manifest, pages and objects, through the cache.

use super::Context;
use super::cache::{Lookup, Part, place_of};
use crate::Partition;
use crate::tiered::{Block, Extent, Manifest, ManifestSummary, ObjectIndex, Page};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::Offset;
use std::rc::Rc;

/// The objects of one committed manifest.
pub(super) struct Catalog<'a, B: IoBackend> {
    context: &'a Rc<Context<B>>,
    partition: &'a Rc<Partition<B>>,
    pub(super) summary: Option<ManifestSummary>,
}

impl<'a, B: IoBackend> Catalog<'a, B> {
    pub(super) fn of(context: &'a Rc<Context<B>>, partition: &'a Rc<Partition<B>>) -> Self {
        Catalog { context, partition, summary: partition.remote().manifest() }
    }

    pub(super) fn manifest(&self) -> Lookup<Rc<Manifest>> {
        let Some(ManifestSummary { name, .. }) = self.summary else { return Ok(Rc::default()) };
        self.context.look_up(self.partition, name, Part::Document, async move |client, keys| {
            client.document(&keys.manifest(name), name, None).await.map(sized)
        })
    }

    pub(super) fn cached_manifest(&self) -> Option<Rc<Manifest>> {
        self.context.cache.get((self.partition.raft_group(), self.summary?.name, None))
    }

    fn page(&self, page: Extent) -> Lookup<Rc<Page>> {
        self.context.look_up(self.partition, page.name, Part::Document, async move |client, keys| {
            client.document(&keys.extent(&page), page.name, None).await.map(sized)
        })
    }

    pub(super) fn index(&self, object: Extent) -> Lookup<Rc<ObjectIndex>> {
        self.context.look_up(self.partition, object.name, Part::Document, async move |client, keys| {
            client.document(&keys.extent(&object), object.name, Some(object.index_range())).await.map(sized)
        })
    }

    pub(super) fn blocks(&self, object: Extent, blocks: &[Block], is_read_ahead: bool) -> Lookup<Rc<Bytes>> {
        let part = Part::Blocks { place: place_of(blocks), is_read_ahead };
        let blocks = blocks.to_vec();
        self.context.look_up(self.partition, object.name, part, async move |client, keys| {
            Ok((client.blocks(&keys.extent(&object), &blocks).await?, 0))
        })
    }

    /// The first data object that ends after `from` and matches. A page must match if one of its objects
    /// does.
    pub(super) fn find(&self, from: Offset, matches: impl Fn(&Extent) -> bool) -> Lookup<Option<Extent>> {
        match self.summary.filter(|summary| from < summary.end).and_then(|summary| summary.oldest) {
            None => Ok(None),
            Some(oldest) if from < oldest.end && matches(&oldest) => Ok(Some(oldest)),
            Some(_) => self.find_in(&*self.manifest()?, from, matches),
        }
    }

    /// The first data object of a given manifest that ends after `from` and matches. A page must match if one
    /// of its objects does.
    pub(super) fn find_in(
        &self,
        manifest: &Manifest,
        from: Offset,
        matches: impl Fn(&Extent) -> bool,
    ) -> Lookup<Option<Extent>> {
        for extent in after(&manifest.extents, from).filter(&matches) {
            let found = if extent.is_page() {
                after(&self.page(extent)?.0, from).find(&matches)
            } else {
                Some(extent)
            };
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }
}

/// The extents that end after an offset.
pub(super) fn after(extents: &[Extent], from: Offset) -> impl Iterator<Item = Extent> {
    extents[extents.partition_point(|one| one.end <= from)..].iter().copied()
}

fn sized<T>((document, bytes): (T, Bytes)) -> (T, usize) {
    (document, size_of::<T>() + bytes.len())
}
