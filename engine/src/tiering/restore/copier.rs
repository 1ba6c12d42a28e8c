//! The copying of a restored topic's data objects, several at a time. The copies lose their writer's tag,
//! which this cluster could take for that of a rival.

use super::{Restore, refusal};
use crate::tiered::{Document, Extent, ObjectIndex, ObjectName, RESTORED_TAG};
use crate::tiering::archive::ArchivedPartition;
use crate::tiering::keys::PartitionKeys;
use crate::tiering::object_builder::ObjectBuilder;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::{Error, Offset, Result};
use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

/// The node's memory for uploads limits large objects further.
const PARALLEL_OBJECTS: usize = 8;
const PARALLEL_DOWNLOADS: usize = 16;

fn copy_of(object: &Extent) -> Extent {
    Extent { name: object.name.with_tag(RESTORED_TAG), ..*object }
}

pub(super) struct Copier<B: IoBackend> {
    restore: Rc<Restore<B>>,
    source: String,
    target: String,
    /// The objects that are left, with their partitions.
    queue: RefCell<VecDeque<(u32, Extent)>>,
    skipped: RefCell<BTreeSet<(u32, Offset)>>,
    error: OnceCell<Error>,
}

impl<B: IoBackend> Copier<B> {
    /// A copier between the folders of two topics.
    pub(super) fn new(restore: &Rc<Restore<B>>, source: &str, target: &str) -> Rc<Self> {
        let (queue, skipped, error) = Default::default();
        Rc::new(Copier {
            restore: restore.clone(),
            source: source.to_owned(),
            target: target.to_owned(),
            queue,
            skipped,
            error,
        })
    }

    /// Copies the objects, and makes the manifests list the copies.
    pub(super) async fn copy(self: Rc<Self>, partitions: &mut [ArchivedPartition]) -> Result<()> {
        for (number, partition) in (0..).zip(&*partitions) {
            self.queue.borrow_mut().extend(partition.manifest.extents.iter().map(|object| (number, *object)));
        }
        let backend = &self.restore.context.shard.backend;
        for worker in Vec::from_iter((0..PARALLEL_OBJECTS).map(|_| backend.spawn(self.clone().work()))) {
            worker.await;
        }
        self.error.get().cloned().map_or(Ok(()), Err)?;
        let skipped = self.skipped.take();
        for (number, ArchivedPartition { manifest, .. }) in (0..).zip(partitions) {
            let is_skipped = |object: &Extent| skipped.contains(&(number, object.base));
            let mut copies = Vec::new();
            for run in manifest.extents.chunk_by(|one, next| is_skipped(one) == is_skipped(next)) {
                let end = run[run.len() - 1].end;
                if !is_skipped(&run[0]) {
                    copies.extend(run.iter().map(copy_of));
                    continue;
                }
                let lost = (run[0].base.max(manifest.log_start).0, end.0);
                match copies.last() {
                    Some(before) => copies.push(self.bridge(number, before, end).await?),
                    None => manifest.log_start = end,
                }
                let shown = &mut self.restore.progress.borrow_mut().partitions[number as usize];
                shown.lost.push(lost);
                shown.log_start = manifest.log_start.0;
            }
            *manifest = manifest.with_extents(copies);
        }
        Ok(())
    }

    async fn work(self: Rc<Self>) {
        let next = || self.queue.borrow_mut().pop_front().filter(|_| self.error.get().is_none());
        while let Some((partition, object)) = next() {
            if let Err(error) = self.copy_object(partition, object).await {
                self.error.get_or_init(|| error);
            }
            let mut progress = self.restore.progress.borrow_mut();
            progress.bytes_copied = progress.bytes_copied.saturating_add(object.bytes());
        }
    }

    async fn copy_object(&self, partition: u32, object: Extent) -> Result<()> {
        let restore = &self.restore;
        let keys = PartitionKeys::new(&self.source, partition);
        let copy = copy_of(&object);
        let (from, to) = (keys.extent(&object), PartitionKeys::new(&self.target, partition).extent(&copy));
        if restore.target.document::<ObjectIndex>(&to, copy.name, Some(copy.index_range())).await.is_ok() {
            return Ok(());
        }
        let _memory = restore.context.upload_memory(object.bytes() as usize).await;
        let download = async || self.download(&from, &object).await;
        let cause = match object.is_hole() {
            true => format!("{} has no object for them", keys.data),
            false => match restore.retry(download).await {
                Ok(parts) => return restore.put(&to, parts).await,
                Err(error) => error.message,
            },
        };
        if !restore.request.accept_loss {
            return Err(refusal(format!(
                "failed to restore offsets {} to {} of partition {partition}: {cause}; repair the store and \
                 run the command again, or pass --accept-loss to skip them",
                object.base,
                object.end.0 - 1
            )));
        }
        // An outage is no reason to skip an object: it must fail between two requests that succeed.
        self.check_source().await?;
        if let Ok(parts) = download().await {
            return restore.put(&to, parts).await;
        }
        self.skipped.borrow_mut().insert((partition, object.base));
        self.check_source().await
    }

    async fn check_source(&self) -> Result<()> {
        match self.restore.source.folders(&self.source).await?.is_empty() {
            true => Err(self.restore.source.error(
                "list",
                &self.source,
                "the folder is gone; check that the store is mounted",
            )),
            false => Ok(()),
        }
    }

    /// The verified parts of an object's copy.
    async fn download(&self, key: &str, object: &Extent) -> Result<Vec<Bytes>> {
        let (index, _) =
            self.restore.source.document::<ObjectIndex>(key, object.name, Some(object.index_range())).await?;
        let mut parts = Vec::new();
        for blocks in index.blocks.chunks(PARALLEL_DOWNLOADS) {
            let downloads = Vec::from_iter(blocks.iter().map(|&block| {
                let restore = self.restore.clone();
                let key = key.to_owned();
                self.restore
                    .context
                    .shard
                    .backend
                    .spawn(async move { restore.source.blocks(&key, &[block]).await })
            }));
            for download in downloads {
                parts.push(download.await?);
            }
        }
        parts.push(index.encode(copy_of(object).name));
        Ok(parts)
    }

    /// Writes an object that takes readers from the end of a copy over skipped offsets.
    async fn bridge(&self, partition: u32, before: &Extent, end: Offset) -> Result<Extent> {
        let restore = &self.restore;
        let keys = PartitionKeys::new(&self.target, partition);
        let read = async || {
            restore
                .target
                .document::<ObjectIndex>(&keys.extent(before), before.name, Some(before.index_range()))
                .await
        };
        let stamp = before.name.stamp;
        let (index, _) = restore.retry(read).await?;
        let name =
            ObjectName { stamp, random: restore.context.shard.backend.entropy() }.with_tag(RESTORED_TAG);
        let builder =
            ObjectBuilder::for_lost(before.end..end, &index.aborted, stamp.term, before.max_timestamp);
        let (object, parts) = builder.finish(name).expect("it has a batch at its last offset");
        restore.put(&keys.extent(&object), parts).await.map(|()| object)
    }
}
