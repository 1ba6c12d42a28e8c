//! The request for the health of partitions.

use flumen_model::RaftGroupId;
use rkyv::{Archive, Deserialize, Serialize};

/// Requests the status and the ISR of partitions from their leader.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct DescribeHealth(pub Vec<RaftGroupId>);
