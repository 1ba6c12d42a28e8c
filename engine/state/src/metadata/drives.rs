//! Failed and replaced drives, as their nodes report them.

use super::flat::{Reader, put_list};
use super::topic::{Partition, ShardAddress};
use super::view::MetadataView;
use bytes::{BufMut, BytesMut};
use flumen_model::{Code, Error, NodeId, Result, ShardId};
use uuid::Uuid;

/// An error names at most this many partitions.
const PARTITIONS_NAMED_MAX: usize = 5;

/// The state of the drive under a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DriveState {
    /// How often it was replaced by an empty one.
    pub generation: u32,
    /// Its node runs without it.
    pub has_failed: bool,
}

/// A node's report of one drive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DriveChange {
    /// The node.
    pub node: NodeId,
    /// Its directory id, so that a late report of a replaced node is rejected.
    pub directory: Uuid,
    /// The drive's shards.
    pub shards: Vec<ShardId>,
    /// With a higher generation, the replicas there get new ids.
    pub state: DriveState,
    /// Partitions without another replica may be recreated empty.
    pub accepts_loss: bool,
}

impl DriveState {
    pub(super) fn put(self, out: &mut BytesMut) {
        out.put_u32_le(self.generation);
        out.put_u8(self.has_failed.into());
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<DriveState> {
        Ok(DriveState { generation: reader.u32()?, has_failed: reader.flag()? })
    }
}

impl DriveChange {
    pub(super) fn put(&self, out: &mut BytesMut) {
        out.put_u32_le(self.node.0);
        out.put_slice(self.directory.as_bytes());
        put_list(out, &self.shards, |out, shard| out.put_u16_le(shard.0));
        self.state.put(out);
        out.put_u8(self.accepts_loss.into());
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<DriveChange> {
        Ok(DriveChange {
            node: NodeId(reader.u32()?),
            directory: reader.uuid()?,
            shards: reader.list(|reader| reader.u16().map(ShardId))?,
            state: DriveState::read(reader)?,
            accepts_loss: reader.flag()?,
        })
    }
}

impl MetadataView {
    /// The last report on a shard's drive.
    pub fn drive(&self, shard: ShardAddress) -> DriveState {
        self.tables.drives.get(&shard).copied().unwrap_or_default()
    }

    /// The shards whose drive has failed.
    pub fn failed_shards(&self) -> impl Iterator<Item = ShardAddress> {
        self.tables.drives.iter().filter(|(_, drive)| drive.has_failed).map(|(shard, _)| *shard)
    }

    /// Checks that every partition on the lost shards has a majority of its voters on other drives that work.
    /// The controller also checks that those are complete.
    ///
    /// # Errors
    /// [`Code::InvalidRequest`], with the partitions.
    pub fn check_no_loss(&self, is_lost: impl Fn(ShardAddress) -> bool) -> Result<()> {
        let is_at_risk = |partition: &&Partition| {
            let voters = partition.current_voters();
            let left =
                voters.iter().filter(|place| !is_lost(**place) && !self.drive(**place).has_failed).count();
            let is_only_target = matches!(partition.voters(), [only] if is_lost(only.place()));
            is_only_target || (voters.iter().any(|place| is_lost(*place)) && 2 * left <= voters.len())
        };
        let names = Vec::from_iter(self.topics().flat_map(|topic| {
            topic.partitions.iter().filter(is_at_risk).map(|one| format!("{}/{}", topic.name, one.number))
        }));
        if names.is_empty() {
            return Ok(());
        }
        let message = format!(
            "the old drive may have the only copy of acknowledged records in these partitions ({} in all): \
             {}; to discard those records, run `flumen drive replace` with --accept-loss. That also skips \
             the check of all other partitions, so first start the other nodes, and let them catch up",
            names.len(),
            names[..names.len().min(PARTITIONS_NAMED_MAX)].join(", ")
        );
        Err(Error::new(Code::InvalidRequest, message))
    }
}
