//! Reads of records that are only in the store. A result is within one block, so it never spans a restore's
//! gap, after which producer ids can repeat.

use super::Context;
use super::cache::{Key, Lookup, Miss, place_of};
use super::catalog::Catalog;
use crate::Partition;
use crate::tiered::{Block, Extent};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::batch::Batches;
use flumen_model::node::transactions::AbortedTransaction;
use flumen_model::{Code, Offset, Result, UnixMillis};
use std::ops::Range;
use std::rc::Rc;

const READ_AHEAD_BYTES: usize = 40 << 20;
/// Downloads take CPU time and network bandwidth, which producers need more.
const READ_AHEAD_BYTES_BESIDE_ACKS: usize = 6 << 20;
/// Each request costs the store CPU time, and the user a fee.
const SPAN_BYTES_MAX: usize = 4 << 20;
/// What a request for a small object counts for.
const REQUEST_BYTES_MIN: usize = 1 << 20;
/// Smaller reads are lookups, and start no read-ahead.
const SEQUENTIAL_BYTES_MIN: usize = 16 << 10;

/// Reads from the store. Its methods fail with [`Code::ReadFailed`].
pub struct RemoteReader<B: IoBackend>(pub(super) Rc<Context<B>>);

impl<B: IoBackend> RemoteReader<B> {
    /// Whether a read at this offset would not wait. Otherwise the partition's watchers are woken when it is
    /// worth retrying.
    pub fn is_ready(&self, partition: &Rc<Partition<B>>, from: Offset) -> Result<bool> {
        match self.block_at(partition, partition.effective_start(from)) {
            Ok(_) => Ok(true),
            Err(Miss::Loading) => Ok(false),
            Err(Miss::Failed(error)) => Err(error),
        }
    }

    fn object_at(&self, partition: &Rc<Partition<B>>, from: Offset) -> Lookup<Extent> {
        let found = Catalog::of(&self.0, partition).find(from, |_| true)?;
        found.filter(|object| object.base <= from).ok_or_else(|| unlisted(partition, from))
    }

    /// The groups of blocks that the read-ahead downloads with one request each.
    fn spans<'a>(&self, blocks: &'a [Block]) -> impl Iterator<Item = &'a [Block]> {
        let bytes = (self.0.shard.limits.tiering_cache_bytes / 16).clamp(1, SPAN_BYTES_MAX) as u32;
        blocks.chunk_by(move |one, next| one.position / bytes == next.position / bytes)
    }

    /// The offsets of the block with an offset, its bytes, and the cache entry that ends with it, if one
    /// does.
    fn block_at(
        &self,
        partition: &Rc<Partition<B>>,
        from: Offset,
    ) -> Lookup<(Range<Offset>, Bytes, Option<Key>)> {
        let catalog = Catalog::of(&self.0, partition);
        let object = self.object_at(partition, from)?;
        let index = catalog.index(object)?;
        let key = |blocks| (partition.raft_group(), object.name, Some(place_of(blocks)));
        let found = self
            .spans(&index.blocks)
            .find_map(|span| Some((span, span.iter().position(|block| block.end > from)?)));
        let (span, at) = found.ok_or_else(|| unlisted(partition, from))?;
        let (blocks, at) = if self.0.cache.has(key(span)) { (span, at) } else { (&span[at..=at], 0) };
        let block = blocks[at];
        let end = place_of(&blocks[..=at]).1;
        let bytes = catalog.blocks(object, blocks, false)?.slice(end - block.bytes as usize..end);
        let base = index.blocks.iter().map(|block| block.end).take_while(|end| *end <= from).last();
        Ok((base.unwrap_or(object.base)..block.end, bytes, (at + 1 == blocks.len()).then(|| key(blocks))))
    }

    /// Whole batches from the one that contains `from`: at most `bytes_max`, but at least one.
    pub(crate) async fn read(
        &self,
        partition: &Rc<Partition<B>>,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Bytes> {
        let from = partition.effective_start(from);
        let (block, bytes, entry) = self.0.wait(|| self.block_at(partition, from)).await?;
        let mut taken = 0..0;
        for batch in Batches::new(&bytes) {
            if !taken.is_empty() && taken.len() + batch.total_bytes() > bytes_max {
                break;
            }
            taken.end += batch.total_bytes();
            if batch.next_offset() <= from {
                taken.start = taken.end;
            }
        }
        if bytes_max >= SEQUENTIAL_BYTES_MIN {
            let cost = bytes.len().max(REQUEST_BYTES_MIN);
            let now = self.0.shard.backend.now();
            let window = self.0.paces.window(partition.raft_group(), block.clone(), cost, now);
            let _ = self.read_ahead(partition, block.end, window);
            if let Some(entry) = entry
                && taken.end == bytes.len()
            {
                self.0.cache.release(entry);
            }
        }
        Ok(bytes.slice(taken))
    }

    fn read_ahead(&self, partition: &Rc<Partition<B>>, mut from: Offset, window: usize) -> Lookup<()> {
        let catalog = Catalog::of(&self.0, partition);
        let limit =
            if self.0.shard.log.has_producers() { READ_AHEAD_BYTES_BESIDE_ACKS } else { READ_AHEAD_BYTES };
        let mut left = window.min(limit);
        while from < partition.remote().local_start() {
            let object = self.object_at(partition, from)?;
            let index = catalog.index(object);
            if left == 0 {
                break;
            }
            for span in index.iter().flat_map(|index| self.spans(&index.blocks)) {
                let unread = &span[span.partition_point(|block| block.end <= from)..];
                if left == 0 || unread.is_empty() {
                    continue;
                }
                if unread.len() == span.len() {
                    let _ = catalog.blocks(object, span, true);
                } else if !self.0.cache.has((partition.raft_group(), object.name, Some(place_of(span)))) {
                    unread.chunks(1).for_each(|block| _ = catalog.blocks(object, block, true));
                }
                left = left.saturating_sub(place_of(unread).1.max(REQUEST_BYTES_MIN));
            }
            // The indexes of small objects are downloaded in parallel.
            if index.is_err() {
                left = left.saturating_sub(REQUEST_BYTES_MIN.max(object.bytes() as usize));
            }
            from = object.end;
        }
        Ok(())
    }

    /// The aborted transactions that overlap some offsets, and the offset up to which that list is complete.
    pub(crate) async fn aborted_in(
        &self,
        partition: &Rc<Partition<B>>,
        offsets: Range<Offset>,
    ) -> Result<(Vec<AbortedTransaction>, Offset)> {
        self.0
            .wait(|| {
                let object = self.object_at(partition, offsets.start)?;
                let index = Catalog::of(&self.0, partition).index(object)?;
                let begun = index.aborted.iter().take_while(|one| one.first_offset < offsets.end);
                Ok((begun.filter(|one| one.marker_offset >= offsets.start).copied().collect(), object.end))
            })
            .await
    }

    /// The first offset from `from` on, and below the local start offset, whose batch has at least this
    /// timestamp.
    pub(crate) async fn find_time(
        &self,
        partition: &Rc<Partition<B>>,
        from: Offset,
        time: UnixMillis,
    ) -> Result<Option<Offset>> {
        self.0
            .wait(|| {
                let catalog = Catalog::of(&self.0, partition);
                let mut from = from.max(partition.log_start());
                let end = partition.remote().local_start();
                while from < end
                    && catalog.summary.is_some_and(|all| all.max_timestamp >= time)
                    && let Some(object) =
                        catalog.find(from, |one| one.max_timestamp >= time && one.base < end)?
                {
                    for block in catalog
                        .index(object)?
                        .blocks
                        .iter()
                        .filter(|block| block.end > from && block.max_timestamp >= time)
                    {
                        let bytes = catalog.blocks(object, &[*block], false)?;
                        if let Some(batch) = Batches::new(&bytes)
                            .find(|batch| batch.next_offset() > from && batch.max_timestamp() >= time)
                        {
                            return Ok(Some(batch.base_offset().max(from)));
                        }
                    }
                    from = object.end;
                }
                Ok(None)
            })
            .await
    }
}

fn unlisted<B: IoBackend>(partition: &Partition<B>, offset: Offset) -> Miss {
    Miss::Failed(partition.error(Code::ReadFailed, &format!("no object has offset {offset}; retry")))
}
