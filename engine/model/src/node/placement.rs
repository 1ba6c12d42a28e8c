//! The place of a shard in its machine, for the status.

/// Where a shard runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardPlacement {
    /// The CPU that its thread is pinned to.
    pub cpu: usize,
    /// The lowest CPU of the same physical core.
    pub physical_core: usize,
    /// The NUMA node of the CPU.
    pub numa_node: usize,
    /// The NUMA node of the shard's drive, if the kernel reports one.
    pub drive_numa_node: Option<usize>,
}
