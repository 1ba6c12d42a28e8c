//! A node's report of its shards: how many it has, and which of them are short of disk space.

use super::flat::{Reader, put_list};
use bytes::{BufMut, BytesMut};
use flumen_model::{NodeId, Result, ShardId};
use uuid::Uuid;

/// The current shards of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardsChange {
    /// The node.
    pub node: NodeId,
    /// Its directory id, so that a late report of a replaced disk is rejected.
    pub directory: Uuid,
    /// The number of its shards.
    pub shards: u16,
    /// The shards that get new replicas only if no other shard of the node can.
    pub low_on_space: Vec<ShardId>,
    /// Added shards start a rebalance.
    pub rebalances: bool,
}

impl ShardsChange {
    pub(super) fn put(&self, out: &mut BytesMut) {
        out.put_u32_le(self.node.0);
        out.put_slice(self.directory.as_bytes());
        out.put_u16_le(self.shards);
        put_list(out, &self.low_on_space, |out, shard| out.put_u16_le(shard.0));
        out.put_u8(self.rebalances.into());
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<ShardsChange> {
        Ok(ShardsChange {
            node: NodeId(reader.u32()?),
            directory: reader.uuid()?,
            shards: reader.u16()?,
            low_on_space: reader.list(|reader| reader.u16().map(ShardId))?,
            rebalances: reader.flag()?,
        })
    }
}
