//! A new leader's search for uploads that its state does not know: those of an earlier leader, of the time
//! before a data loss, or of a restore. On an old snapshot of a node they can also be other records at the
//! same offsets.

use super::Publication;
use crate::tiered::{Extent, Manifest, ObjectIndex, ObjectName, TierCommand};
use crate::tiering::catalog::after;
use crate::tiering::history::{CONFLICT_REMEDY, History, Origin};
use crate::tiering::inventory::Inventory;
use crate::tiering::object_builder::ObjectBuilder;
use flumen_io::IoBackend;
use flumen_model::batch::Batches;
use flumen_model::node::limits::BACKFILL_CHUNK_BYTES;
use flumen_model::{Code, Error, Offset, Result, UnixMillis};
use std::collections::BTreeSet;
use std::ops::Range;

/// The base offset and the checksum of each batch.
type Fingerprints = BTreeSet<(Offset, u32)>;

fn fingerprints(run: &[u8], offsets: Range<Offset>) -> impl Iterator<Item = (Offset, u32)> {
    let within = Batches::new(run)
        .filter(move |batch| batch.next_offset() > offsets.start && batch.base_offset() < offsets.end);
    within.map(|batch| (batch.base_offset(), batch.crc()))
}

impl<B: IoBackend> Publication<'_, B> {
    /// Adopts newer uploads of this history than the committed ones. It fails if they have other records than
    /// the log.
    pub(in crate::tiering) async fn adopt(mut self) -> Result<()> {
        let partition = self.partition;
        let remote = self.partition.remote();
        // An unmounted directory lists nothing, so the search counts only if the store is there before and
        // after it.
        self.client.check_marker().await?;
        let found = Box::pin(self.find_uploads()).await?;
        self.client.check_marker().await?;
        let Some(mut manifest) = found else { return Ok(()) };
        // The offsets of a mirror are its source's, so it has no records of its own.
        let compared = partition.high_watermark().max(remote.own_start());
        let is_mirrored = partition.is_mirrored();
        let lacks_records = !is_mirrored && Box::pin(self.compare(&manifest)).await?;
        let has_loss = manifest.end() > remote.local_start()
            && (remote.awaits_adoption() || lacks_records || manifest.end() > partition.log_end());
        if has_loss {
            manifest = Box::pin(self.with_local_records(&manifest)).await?;
        }
        if has_loss && !is_mirrored {
            self.add_lost_markers(&mut manifest).await?;
        }
        let end = manifest.end();
        if !is_mirrored && compared < end.min(partition.log_end()) {
            return Err(partition
                .error(Code::Busy, "records have arrived during the comparison with the object store"));
        }
        if !has_loss {
            return self.publish(manifest, Offset(0)).await;
        }
        self.context.shard.mark_dirty(&**partition);
        remote.extend_to(self.term, end, self.time_of(&manifest))?;
        // This creates the state, which tracks the log start offset from then on.
        self.commit(TierCommand::MoveLocalStart { log_start: Offset(0), local_start: Offset(0) }).await?;
        self.publish(manifest, end).await
    }

    fn time_of(&self, manifest: &Manifest) -> UnixMillis {
        Some(manifest.max_timestamp())
            .filter(|time| time.0 >= 0)
            .unwrap_or_else(|| self.context.shard.time.timestamp())
    }

    fn conflict(&self, evidence: &str) -> Error {
        let message = format!(
            "the object store has {evidence}, so this node may run on an old copy of its data. It keeps its \
             records, and neither uploads nor deletes; {CONFLICT_REMEDY}"
        );
        self.partition.error(Code::ReadFailed, &message)
    }

    /// The manifest to adopt, if any. It has no pages.
    async fn find_uploads(&mut self) -> Result<Option<Manifest>> {
        let Publication { context, partition, client, keys, stamp, .. } = self;
        let state = partition.remote().state();
        let has_loss = partition.remote().awaits_adoption();
        let mut names = client.list_all(&keys.manifests, ObjectName::parse).await?;
        // After a loss, the local log may also lack records of the committed manifest.
        names.retain(|name| {
            name.stamp > state.stamp || (has_loss && state.manifest.is_some_and(|old| old.name == *name))
        });
        if names.is_empty() && !has_loss {
            return Ok(None);
        }
        let inventory = Inventory::list(client, keys).await?;
        let history = History::confirm(context, client).await?;
        let (known, written) =
            match history.newest(names).filter(|name| has_loss || history.origin(*name) == Origin::Own) {
                None if !has_loss => return Ok(None),
                None => (state.manifest.map(|old| old.outline()).unwrap_or_default(), state.stamp),
                Some(name) if name.stamp.term > stamp.term => {
                    return Err(self.conflict("a manifest of a later leader"));
                }
                Some(name) => {
                    context.sequence.update(|sequence| sequence.max(name.stamp.sequence).saturating_add(1));
                    stamp.sequence = context.sequence.get();
                    (client.document(&keys.manifest(name), name, None).await?.0, name.stamp)
                }
            };
        // Without a loss, the log has the records of later objects, and their writer may still delete them.
        inventory.recover(&history, &known, written..=if has_loss { *stamp } else { written }).await.map(Some)
    }

    async fn index_of(&self, object: &Extent) -> Result<Option<ObjectIndex>> {
        self.client.intact(&self.keys.extent(object), object.name, Some(object.index_range())).await
    }

    /// Checks that a manifest has the log's batches at the offsets that it adds. Returns whether it has more
    /// there.
    async fn compare(&self, manifest: &Manifest) -> Result<bool> {
        let remote = self.partition.remote();
        let end = self.partition.high_watermark();
        if self.first_local(remote.own_start()..manifest.log_start).await?.is_some() {
            return Err(self.conflict("a later log start offset"));
        }
        let start = remote.own_start().max(manifest.log_start);
        let mut has_more = false;
        for object in after(&manifest.extents, start) {
            let mut from = object.base.max(start);
            let key = self.keys.extent(&object);
            if self.first_local(from..object.end).await?.is_none() {
                has_more = true;
                continue;
            }
            // The local records of an object without an index are uploaded again.
            for block in self.index_of(&object).await?.unwrap_or_default().blocks {
                let offsets = from..block.end.min(object.end).min(end);
                if offsets.is_empty() {
                    continue;
                }
                let stored = Fingerprints::from_iter(fingerprints(
                    &self.client.blocks(&key, &[block]).await?,
                    offsets.clone(),
                ));
                let local = self.local_batches(offsets.clone(), stored.len()).await?;
                if let Some((offset, _)) = local.difference(&stored).next() {
                    return Err(self.conflict(&format!("other records at offset {offset}")));
                }
                has_more = has_more || stored.len() > local.len();
                from = offsets.end;
            }
        }
        Ok(has_more)
    }

    /// The manifest with a complete copy of all local records within it, because the log is about to drop
    /// them.
    async fn with_local_records(&self, manifest: &Manifest) -> Result<Manifest> {
        let mut objects = Vec::new();
        for object in &manifest.extents {
            match self.first_local(object.base..object.end).await? {
                Some(first) if self.index_of(object).await?.is_none() => {
                    objects.extend(self.upload_again(object, first).await?)
                }
                _ => objects.push(*object),
            }
        }
        Ok(manifest.with_extents(objects))
    }

    /// The first of some offsets that is in a local batch.
    async fn first_local(&self, offsets: Range<Offset>) -> Result<Option<Offset>> {
        let start = offsets.start.max(self.partition.remote().local_start());
        Ok(self.local_batches(start..offsets.end, 0).await?.first().map(|(base, _)| start.max(*base)))
    }

    /// The committed batches within some offsets. It stops once it has more than `expected`.
    async fn local_batches(&self, offsets: Range<Offset>, expected: usize) -> Result<Fingerprints> {
        let partition = self.partition;
        let shard = &self.context.shard;
        let segments = partition.log.segments().expect("a partition has segments");
        let mut from = offsets.start.max(segments.start_offset());
        let end = partition.high_watermark();
        let mut found = Fingerprints::new();
        let bytes_max = if expected == 0 { 1 } else { BACKFILL_CHUNK_BYTES };
        while from < offsets.end.min(end) && found.len() <= expected {
            let read =
                segments.reader().read(&shard.backend, &self.context.disk_budget, from, end, bytes_max).await;
            let runs = shard.check_read(partition, read).await?;
            found.extend(runs.iter().flat_map(|run| fingerprints(run, offsets.clone())));
            from =
                runs.last().and_then(|run| Batches::new(run).last()).map_or(end, |last| last.next_offset());
            shard.backend.yield_now().await;
        }
        Ok(found)
    }

    /// Uploads the abort markers that followed the last object, unless the log still has those offsets.
    async fn add_lost_markers(&self, manifest: &mut Manifest) -> Result<()> {
        let Some(last) = manifest.extents.last() else { return Ok(()) };
        let aborted = self.index_of(last).await?.unwrap_or_default().aborted;
        let lost = last.end..aborted.iter().map(|one| one.marker_offset.plus(1)).fold(last.end, Offset::max);
        if self.first_local(lost.clone()).await?.is_none()
            && let Some((object, parts)) =
                ObjectBuilder::for_lost(lost, &aborted, self.term.0, self.time_of(manifest))
                    .finish(self.new_name())
        {
            self.client.put(&self.keys.extent(&object), parts).await?;
            manifest.push(object);
        }
        Ok(())
    }
}
