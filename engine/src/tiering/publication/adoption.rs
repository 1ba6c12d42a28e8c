//! A new leader's search for uploads that its state does not know: those of an earlier leader, of the time
//! before a data loss, or of a restore. On an old snapshot of a node they can also be other records at the
//! same offsets. `docs/development/safety.md` has the argument.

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

/// The fingerprints of the batches in `run` that overlap some offsets.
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

        // The offsets of a mirror are its source's, so it has no records of its own to compare.
        let compared_to = partition.high_watermark().max(remote.own_start());
        let is_mirrored = partition.is_mirrored();
        let store_has_more = !is_mirrored && Box::pin(self.compare(&manifest)).await?;

        // If the local log may lack some of the manifest's records, reads must go to the store instead. The
        // replicas then drop their local records up to the manifest's end.
        let log_may_lack_records =
            remote.awaits_adoption() || store_has_more || manifest.end() > partition.log_end();
        let replaces_local_log = manifest.end() > remote.local_start() && log_may_lack_records;
        if replaces_local_log {
            manifest = Box::pin(self.with_local_records(&manifest)).await?;
            if !is_mirrored {
                self.add_lost_markers(&mut manifest).await?;
            }
        }

        // Producers continue during the awaits above. A record that has got one of the manifest's offsets
        // since was not compared, and the adoption would replace it with the store's.
        if !is_mirrored && compared_to < manifest.end().min(partition.log_end()) {
            return Err(partition
                .error(Code::Busy, "records have arrived during the comparison with the object store"));
        }

        if replaces_local_log {
            self.replace_local_log(manifest).await
        } else {
            self.publish(manifest, Offset(0)).await
        }
    }

    /// Extends the log to a manifest's end, and publishes the manifest in place of the local records before
    /// that.
    async fn replace_local_log(&self, manifest: Manifest) -> Result<()> {
        let partition = self.partition;
        let end = manifest.end();

        // No await may separate this from the check for new records, or one could still get an adopted
        // offset.
        self.context.shard.mark_dirty(&**partition);
        partition.remote().extend_to(self.term, end, self.time_of(&manifest))?;

        // This creates the state, which tracks the log start offset from then on.
        self.commit(TierCommand::MoveLocalStart { log_start: Offset(0), local_start: Offset(0) }).await?;
        self.publish(manifest, end).await
    }

    /// The timestamp for the batches that an adoption adds: the manifest's latest, or else the current time.
    fn time_of(&self, manifest: &Manifest) -> UnixMillis {
        let latest = manifest.max_timestamp();
        if latest.0 >= 0 { latest } else { self.context.shard.time.timestamp() }
    }

    /// The error for `evidence` that the store has another history than the log.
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
        let is_after_loss = partition.remote().awaits_adoption();

        // The candidates are the manifests that are newer than the committed one. After a data loss or a
        // restore, the local log may also lack records of the committed manifest.
        let mut names = client.list_all(&keys.manifests, ObjectName::parse).await?;
        names.retain(|name| {
            let is_committed = state.manifest.is_some_and(|committed| committed.name == *name);
            name.stamp > state.stamp || (is_after_loss && is_committed)
        });
        if names.is_empty() && !is_after_loss {
            return Ok(None);
        }

        // The objects are listed before the claims, so the claim of each object's writer is in the listing.
        let inventory = Inventory::list(client, keys).await?;
        let history = History::confirm(context, client).await?;

        // A manifest from before a takeover may be of the discarded history, so only a loss justifies it.
        let newest =
            history.newest(names).filter(|name| is_after_loss || history.origin(*name) == Origin::Own);
        let known;
        let known_stamp;
        if let Some(name) = newest {
            if name.stamp.term > stamp.term {
                return Err(self.conflict("a manifest of a later leader"));
            }

            // The manifest that this leader publishes must be newer than the adopted one.
            context.sequence.update(|sequence| sequence.max(name.stamp.sequence).saturating_add(1));
            stamp.sequence = context.sequence.get();

            known = client.document(&keys.manifest(name), name, None).await?.0;
            known_stamp = name.stamp;
        } else if is_after_loss {
            // The store has no manifest of this history, but it may still have data objects.
            known = state.manifest.map(|committed| committed.outline()).unwrap_or_default();
            known_stamp = state.stamp;
        } else {
            return Ok(None);
        }

        // After a loss, objects that no manifest names yet may have the only copy of their records. Without a
        // loss, the log has those records, and the objects' writer may still delete them.
        let last_stamp = if is_after_loss { *stamp } else { known_stamp };
        let manifest = inventory.recover(&history, &known, known_stamp..=last_stamp).await?;
        Ok(Some(manifest))
    }

    /// The index of a data object; `None` if the object is missing or its index is corrupt.
    async fn index_of(&self, object: &Extent) -> Result<Option<ObjectIndex>> {
        self.client.intact(&self.keys.extent(object), object.name, Some(object.index_range())).await
    }

    /// Checks that a manifest has the log's batches at the offsets that it adds. Returns whether it also has
    /// batches there that the log lacks.
    async fn compare(&self, manifest: &Manifest) -> Result<bool> {
        let remote = self.partition.remote();
        let high_watermark = self.partition.high_watermark();

        // The adoption would delete acknowledged records that are not uploaded.
        if self.first_local(remote.own_start()..manifest.log_start).await?.is_some() {
            return Err(self.conflict("a later log start offset"));
        }

        let start = remote.own_start().max(manifest.log_start);
        let mut store_has_more = false;
        for object in after(&manifest.extents, start) {
            let mut from = object.base.max(start);
            if self.first_local(from..object.end).await?.is_none() {
                store_has_more = true;
                continue;
            }

            // An object without an index has no blocks to compare. If the log is replaced, its local
            // records are uploaded again.
            let key = self.keys.extent(&object);
            let index = self.index_of(&object).await?.unwrap_or_default();
            for block in index.blocks {
                let offsets = from..block.end.min(object.end).min(high_watermark);
                if offsets.is_empty() {
                    continue;
                }

                let stored = Fingerprints::from_iter(fingerprints(
                    &self.client.blocks(&key, &[block]).await?,
                    offsets.clone(),
                ));
                let local = self.local_batches(offsets.clone(), stored.len()).await?;

                // A local batch that the store lacks proves two histories. The reverse only shows a loss.
                if let Some((offset, _)) = local.difference(&stored).next() {
                    return Err(self.conflict(&format!("other records at offset {offset}")));
                }
                if stored.len() > local.len() {
                    store_has_more = true;
                }
                from = offsets.end;
            }
        }
        Ok(store_has_more)
    }

    /// The manifest with a complete copy of all local records within it, because the log is about to drop
    /// them.
    async fn with_local_records(&self, manifest: &Manifest) -> Result<Manifest> {
        let mut objects = Vec::new();
        for object in &manifest.extents {
            if let Some(first) = self.first_local(object.base..object.end).await?
                && self.index_of(object).await?.is_none()
            {
                // The object is missing or corrupt, so the log has the only readable copy.
                objects.extend(self.upload_again(object, first).await?);
            } else {
                objects.push(*object);
            }
        }
        Ok(manifest.with_extents(objects))
    }

    /// The first of some offsets that is in a local batch.
    async fn first_local(&self, offsets: Range<Offset>) -> Result<Option<Offset>> {
        let start = offsets.start.max(self.partition.remote().local_start());
        let batches = self.local_batches(start..offsets.end, 0).await?;
        Ok(batches.first().map(|(base, _)| start.max(*base)))
    }

    /// The committed batches within some offsets. It stops once it has more than `expected`.
    async fn local_batches(&self, offsets: Range<Offset>, expected: usize) -> Result<Fingerprints> {
        let partition = self.partition;
        let shard = &self.context.shard;
        let segments = partition.log.segments().expect("a partition has segments");
        let mut from = offsets.start.max(segments.start_offset());
        let end = partition.high_watermark();
        let mut found = Fingerprints::new();

        // A search for the first batch needs only the smallest read.
        let bytes_max = if expected == 0 { 1 } else { BACKFILL_CHUNK_BYTES };
        while from < offsets.end.min(end) && found.len() <= expected {
            let read =
                segments.reader().read(&shard.backend, &self.context.disk_budget, from, end, bytes_max).await;
            let runs = shard.check_read(partition, read).await?;

            found.extend(runs.iter().flat_map(|run| fingerprints(run, offsets.clone())));
            let last_batch = runs.last().and_then(|run| Batches::new(run).last());
            from = last_batch.map_or(end, |last| last.next_offset());
            shard.backend.yield_now().await;
        }
        Ok(found)
    }

    /// Uploads the abort markers that followed the last object, unless the log still has those offsets.
    async fn add_lost_markers(&self, manifest: &mut Manifest) -> Result<()> {
        let Some(last) = manifest.extents.last() else { return Ok(()) };
        let aborted = self.index_of(last).await?.unwrap_or_default().aborted;

        // An object's index lists its aborted transactions, whose markers can come after its end.
        let mut lost = last.end..last.end;
        for transaction in &aborted {
            lost.end = lost.end.max(transaction.marker_offset.plus(1));
        }
        if self.first_local(lost.clone()).await?.is_some() {
            return Ok(());
        }

        let builder = ObjectBuilder::for_lost(lost, &aborted, self.term.0, self.time_of(manifest));
        if let Some((object, parts)) = builder.finish(self.new_name()) {
            self.client.put(&self.keys.extent(&object), parts).await?;
            manifest.push(object);
        }
        Ok(())
    }
}
