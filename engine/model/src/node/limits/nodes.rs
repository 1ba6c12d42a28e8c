//! Limits on cluster size and node registration. They are the same on every node.

/// The most nodes in a cluster.
pub const NODES_MAX: usize = 128;
/// The most replicas of a partition, and the most metadata voters. They survive two failures.
pub const REPLICAS_MAX: usize = 5;
/// The fewest replicas that survive a failure, which is the default. A smaller cluster has fewer.
pub const FAILOVER_REPLICAS: usize = 3;
/// The longest host name, as in DNS.
pub const HOST_BYTES_MAX: usize = 255;
/// The most Kafka listeners that a node registers.
pub const LISTENERS_MAX: usize = 16;
/// The highest node id. Ids are never reused.
pub const NODE_NUMBER_MAX: u32 = u16::MAX as u32;
/// The most replicas of a partition during a reassignment. Each new target may add replicas, and none is
/// removed until a target is reached.
pub const REASSIGNMENT_REPLICAS_MAX: usize = 32;
