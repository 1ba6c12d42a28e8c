//! The requests with which operators start and observe compaction.

use flumen_model::RaftGroupId;
use rkyv::{Archive, Deserialize, Serialize};

/// Makes the leader compact partitions whatever their dirty ratio. It responds at once, with the offset up to
/// which each will be compacted and its high watermark.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct Compact(pub Vec<RaftGroupId>);

/// Requests the state of compaction on the shard's own replicas of partitions.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct DescribeCompaction(pub Vec<RaftGroupId>);
