//! The state machine of the metadata Raft group (number 0): nodes, topics with their settings and replica
//! placement, the id counters, and the security tables. It is pure: the same commands in the same order give
//! the same state, outcomes and bytes on every node. It never reads a clock, uses an RNG or does I/O; each
//! command carries its own time and random bits.
//!
//! Other cores follow it through a [`MetadataView`], which costs one pointer to share and tells them which
//! replicas to create and delete.

mod apply;
mod availability;
mod command;
mod drives;
mod factor;
pub(crate) mod flat;
mod leader_policy;
mod mirrors;
mod node;
pub(crate) mod paged;
mod placement;
mod settings;
mod shards;
mod snapshot;
mod standalone;
mod state_replica;
#[cfg(test)]
mod tests;
mod tiering;
mod topic;
mod topology;
mod view;

pub use apply::topic_exists;
pub use availability::{Availability, RackLoss};
pub use command::{AlterTopic, Command, CreateTopic, FIRST_DATA_REPLICA, Init};
pub use drives::{DriveChange, DriveState};
pub use factor::ReplicationFactor;
pub use leader_policy::LeaderPolicy;
pub use mirrors::{
    LinkPhase, MIRRORS_MAX, Mirror, MirrorChange, MirrorId, MirrorLink, MirrorOptions, MirrorPhase,
    MirrorSource,
};
pub use node::{Address, Addresses, Announcement, Member, Node, NodeState, ThrottleSide};
pub use settings::{SettingOverrides, SettingsChange};
pub use shards::ShardsChange;
pub use state_replica::{node_of_state_replica, state_replica};
pub use tiering::{Tiering, TieringChange};
pub use topic::{
    InitialReplicas, Partition, PartitionReassignment, PartitionRef, Places, Replica, Replicas, ShardAddress,
    Tombstone, Topic, Unpurged,
};
pub use topology::{Assignment, JoinNode, TopologyChange};
pub use view::{ClusterIdentity, MetadataView};

use flumen_model::security::Acl;
use flumen_model::{NodeId, ProducerId, RaftGroupId, Result, ShardId};
use placement::Loads;
use std::sync::Arc;
use view::Tables;

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The metadata is initialized.
    Initialized,
    /// The new state of a topic that was created, altered or given more partitions.
    Topic(Arc<Topic>),
    /// The topic is deleted.
    Deleted,
    /// A block of producer ids is allocated to the proposer.
    Producers {
        /// The first id.
        first: ProducerId,
        /// The number of ids.
        count: u32,
    },
    /// A shard's replicas are removed from a tombstone.
    Purged,
    /// The features that are now finalized.
    Features(u64),
    /// A node's addresses or state changed.
    Node,
    /// The cluster's membership or replica placement changed.
    TopologyChanged,
    /// The security tables changed.
    SecurityChanged {
        /// The ACLs that the change deleted.
        deleted_acls: Vec<Acl>,
    },
    /// The live settings or the object store changed.
    SettingsChanged,
    /// The list of mirrors changed.
    MirrorsChanged,
    /// The command was a duplicate and changed nothing.
    Unchanged,
}

/// The state machine of the metadata Raft group.
#[derive(Clone, Debug, Default)]
pub struct Metadata {
    /// The index of the last command that was applied.
    applied: u64,
    next_raft_group: u64,
    next_producer: i64,
    next_replica: u64,
    loads: Loads,
    tables: Arc<Tables>,
}

impl Metadata {
    /// Creates empty metadata. The first command must be [`Command::Init`].
    pub fn new() -> Metadata {
        Metadata::default()
    }

    /// Applies a committed command. A rejected command changes only the applied index.
    ///
    /// # Errors
    /// Those of [`Command::decode`] and [`Metadata::validate`]. [`Code::Unsupported`] means that a newer
    /// release wrote the command: this replica must stop, or it would diverge.
    ///
    /// # Panics
    /// If `index` does not increase: each log entry is applied once, in order.
    ///
    /// [`Code::Unsupported`]: flumen_model::Code::Unsupported
    pub fn apply(&mut self, index: u64, command: &[u8]) -> Result<Outcome> {
        assert!(index > self.applied, "index {index} is applied after {}", self.applied);
        self.applied = index;
        self.change(&Command::decode(command)?)
    }

    /// Returns the outcome that a command would have if it were applied next, without changing anything.
    /// Leaders use it to reject commands early, and for Kafka's `validate_only`.
    ///
    /// # Errors
    /// `NotReady` before initialization; `UnknownTopic`, `TopicExists`, `InvalidSetting`,
    /// `InvalidPartitions`; `LimitReached` with the count and the limit; `Busy` if the random topic id
    /// collides; `InvalidRequest` for a second, different initialization.
    pub fn validate(&self, command: &Command) -> Result<Outcome> {
        self.clone().change(command)
    }

    /// The index of the last command that was applied; 0 before the first.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// An immutable view for other cores. It costs one reference count; the next change copies only the pages
    /// that it touches.
    pub fn view(&self) -> MetadataView {
        MetadataView { tables: self.tables.clone(), next_raft_group: RaftGroupId(self.next_raft_group) }
    }

    /// How many replicas a node's shard holds, including deleted ones that are not purged yet.
    pub fn held_by(&self, node: NodeId, shard: ShardId) -> u32 {
        self.loads.of(node, shard)
    }
}
