//! The requests of tiered storage.

use flumen_engine::tiering::api::Task;
use flumen_model::RaftGroupId;
use rkyv::{Archive, Deserialize, Serialize};

/// Checks that a node finds the marker in a store.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct CheckStore {
    /// The store.
    pub url: String,
    /// The marker.
    pub marker: u64,
    /// The node also writes, lists and deletes an object.
    pub checks_rights: bool,
}

/// Requests the state of tiered partitions from their leader.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct DescribeTiers(pub Vec<RaftGroupId>);

/// Starts or continues an operator's task on the leader of tiered partitions.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct RunTierTask {
    /// Identifies the run. Each of its requests has this number.
    pub number: u64,
    /// The task.
    pub task: Task,
    /// The partitions.
    pub raft_groups: Vec<RaftGroupId>,
}
