//! Limits of a cluster and of what its nodes say of themselves: the same on every node.

/// Nodes of a cluster.
pub const NODES_MAX: usize = 128;
/// Replicas of a partition. Fewer nodes have fewer; more voters than three are not tested.
pub const REPLICAS_MAX: usize = 3;
/// The longest name of a host, the domain name system's.
pub const HOST_BYTES_MAX: usize = 255;
/// Listeners for Kafka's clients that a node tells the others.
pub const LISTENERS_MAX: usize = 16;
/// The highest number of a node. None is given twice.
pub const NODE_NUMBER_MAX: u32 = u16::MAX as u32;
/// Replicas of a partition that moves: each new aim may add some, and none goes before an aim is reached.
pub const REASSIGNMENT_REPLICAS_MAX: usize = 32;
