//! The assignment of a node's shards to its data directories.

use super::{Feature, Superblock};
use flumen_io::IoBackend;
use flumen_model::node::limits::BLOCK_BYTES;
use flumen_model::{Result, ShardId};
use std::path::Path;

/// The position of the table in the superblock, which has one byte per shard.
const TABLE_START: usize = BLOCK_BYTES - ShardLayout::SHARDS_MAX as usize;

/// The index of each shard's data directory. Trailing zeros are left out, so that the layout of one directory
/// is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardLayout(Vec<u8>);

impl ShardLayout {
    /// The most shards that a node with [`Feature::ShardLayout`] can have.
    pub const SHARDS_MAX: u16 = 2048;

    fn of(table: &[u8]) -> ShardLayout {
        ShardLayout(table[..table.iter().rposition(|index| *index > 0).map_or(0, |last| last + 1)].to_vec())
    }

    /// The index of a shard's directory.
    pub fn directory_of(&self, shard: ShardId) -> usize {
        self.0.get(usize::from(shard.0)).map_or(0, |index| usize::from(*index))
    }

    /// The number of directories.
    pub fn directories(&self) -> usize {
        self.0.iter().max().map_or(1, |last| usize::from(*last) + 1)
    }

    /// This layout with the `added` shards. Each directory gets one, and the rest go by free space: partitions
    /// are spread evenly over shards, so the drives then fill at about the same time.
    pub fn extended(&self, added: std::ops::Range<u16>, free_bytes: &[u64]) -> ShardLayout {
        let mut table = self.0.clone();
        table.resize(added.start.into(), 0);
        let count = |index| table.iter().filter(|directory| usize::from(**directory) == index).count() as u64;
        let mut counts = Vec::from_iter((0..free_bytes.len()).map(count));
        table.resize_with(added.end.into(), || {
            let claim = |index: &usize| {
                if counts[*index] == 0 { u64::MAX } else { free_bytes[*index] / (counts[*index] + 1) }
            };
            let index = (0..counts.len()).rev().max_by_key(claim).unwrap_or(0);
            counts[index] += 1;
            index as u8
        });
        ShardLayout::of(&table)
    }

    pub(super) fn encode(&self, block: &mut [u8]) {
        block[TABLE_START..][..self.0.len()].copy_from_slice(&self.0);
    }

    pub(super) fn decode(block: &[u8]) -> ShardLayout {
        ShardLayout::of(&block[TABLE_START..])
    }
}

impl Superblock {
    /// The shards in one data directory.
    pub fn shards_in(&self, directory: usize) -> impl Iterator<Item = ShardId> {
        (0..self.shards).map(ShardId).filter(move |shard| self.layout.directory_of(*shard) == directory)
    }

    /// This superblock with more shards, which [`ShardLayout::extended`] assigns to directories.
    pub fn with_shards(&self, shards: u16, free_bytes: &[u64]) -> Superblock {
        Superblock {
            shards,
            layout: self.layout.extended(self.shards..shards, free_bytes),
            features: self.features | Feature::ShardLayout.bit(),
            ..self.clone()
        }
    }

    /// Makes sure that both copies durably have this superblock's shards. A copy with fewer would hide the
    /// added ones if the other became corrupt.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn store_shards<B: IoBackend>(&self, backend: &B, dir: &Path) -> Result<()> {
        let stored = Superblock::update(backend, dir, |block| {
            block.shards = self.shards;
            block.layout = self.layout.clone();
            block.features |= self.features;
            Ok(())
        });
        stored.await.map(drop)
    }
}
