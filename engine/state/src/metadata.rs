//! Group 0's state machine: nodes, topics, their settings and places, and the counters that ids come from. It is pure: the
//! same commands in the same order give the same state, outcomes and bytes on every node. It never reads a clock,
//! draws chance or does I/O; a command brings its own time and random bits.
//!
//! Other cores follow through a [`MetadataView`], which costs one pointer to share: what shall be there and what shall go
//! is read from it.

mod apply;
mod availability;
mod command;
mod factor;
pub(crate) mod flat;
mod node;
mod paged;
mod placement;
mod snapshot;
mod standalone;
mod state_replica;
#[cfg(test)]
mod tests;
mod topic;
mod topology;
mod view;

pub use apply::topic_exists;
pub use availability::Availability;
pub use command::{AlterTopic, Command, CreateTopic, FIRST_DATA_REPLICA, Init};
pub use factor::ReplicationFactor;
pub use node::{Address, Addresses, Announcement, Member, Node, NodeState, ThrottleSide};
pub use state_replica::{node_of_state_replica, state_replica};
pub use topic::{
    InitialReplicas, Move, Partition, PartitionRef, Place, Places, Replica, Replicas, Tombstone, Topic,
    Unpurged,
};
pub use topology::{Assignment, JoinNode, TopologyChange};
pub use view::{ClusterIdentity, MetadataView};

use flumen_model::{NodeId, ProducerId, RaftGroupId, Result, ShardId};
use placement::Loads;
use std::sync::Arc;
use view::Tables;

/// The finalized feature behind everything that one node alone does not need: more nodes, and the formats that know them.
/// The bit is that of the superblock's feature.
pub const FEATURE_CLUSTER: u64 = 4;
/// The one behind nodes that join and leave, and replicas that move.
pub const FEATURE_REASSIGNMENTS: u64 = 128;

/// What a command did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The metadata are born.
    Initialized,
    /// The topic as it is now: created, altered or with more partitions.
    Topic(Arc<Topic>),
    /// The topic is deleted.
    Deleted,
    /// A block of producer ids is the proposer's.
    Producers {
        /// The first id.
        first: ProducerId,
        /// How many.
        count: u32,
    },
    /// A shard's part of a tombstone is gone.
    Purged,
    /// The features that are on now.
    Features(u64),
    /// A node has other addresses or another state.
    Node,
    /// The cluster, or where its partitions lie, is to be otherwise.
    TopologyChanged,
    /// Everything was as asked already: a repeat.
    Unchanged,
}

/// The state machine of group 0.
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
    /// Nothing yet: the first command must be [`Command::Init`].
    pub fn new() -> Metadata {
        Metadata::default()
    }

    /// Applies a committed command. A refused command changes nothing but the applied index.
    ///
    /// # Errors
    /// What [`Command::decode`] and [`Metadata::rehearse`] refuse with. [`Code::Unsupported`] of a committed command
    /// means that a newer release wrote it: this replica must stop, or it diverges.
    ///
    /// # Panics
    /// When `index` does not grow: the log is applied in order and once.
    ///
    /// [`Code::Unsupported`]: flumen_model::Code::Unsupported
    pub fn apply(&mut self, index: u64, command: &[u8]) -> Result<Outcome> {
        assert!(index > self.applied, "index {index} is applied after {}", self.applied);
        self.applied = index;
        self.change(&Command::decode(command)?)
    }

    /// Tells what a command would do if it were the next one, and changes nothing: for leaders that refuse early,
    /// and for Kafka's `validate_only`.
    ///
    /// # Errors
    /// `NotReady` before birth; `UnknownTopic`, `TopicExists`, `InvalidSetting`, `InvalidPartitions`; `LimitReached`
    /// with the number and the limit; `Busy` when random bits collide; `InvalidRequest` for a second, other birth.
    pub fn validate(&self, command: &Command) -> Result<Outcome> {
        self.clone().change(command)
    }

    /// As [`Metadata::rehearse`], in a cluster that has taken on moves.
    ///
    /// # Errors
    /// As there.
    pub fn validate_with_reassignments(&self, command: &Command) -> Result<Outcome> {
        let mut copy = self.clone();
        copy.change(&Command::FinalizeFeatures { features: FEATURE_REASSIGNMENTS })?;
        copy.change(command)
    }

    /// The index of the last command that was applied; 0 before the first.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The picture for other cores. Costs one reference count; the next change copies only the pages that it meets.
    pub fn view(&self) -> MetadataView {
        MetadataView { tables: self.tables.clone(), next_raft_group: RaftGroupId(self.next_raft_group) }
    }

    /// How many partitions a node's shard holds, deleted ones included that are not purged yet.
    pub fn held_by(&self, node: NodeId, shard: ShardId) -> u32 {
        self.loads.of(node, shard)
    }
}
