//! Requests for reassignments, preferred leader elections and forced recovery.

use flumen_model::cluster::Target;
use flumen_model::{Offset, RaftGroupId};
use rkyv::{Archive, Deserialize, Serialize};

/// Reassigns partitions to the given replicas, the preferred leader first. An empty list cancels a
/// reassignment. The response has a result per partition, once the change is committed.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct Reassign(pub Vec<(RaftGroupId, Vec<Target>)>);

/// Runs a preferred leader election for partitions that this shard leads. Responds when the transfers have
/// finished or timed out.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct ElectPreferred(pub Vec<RaftGroupId>);

/// Makes this shard's replicas the only voters of their Raft groups, because the others are lost. Each comes
/// with the offset ranges that no surviving replica has.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct ForceReconfigure(pub Vec<(RaftGroupId, Vec<(Offset, Offset)>)>);
