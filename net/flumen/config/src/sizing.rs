//! Sizing of a node to its machine. `resources` reads what the machine offers, and `plan` is a pure function
//! from the configuration and those resources to the effective configuration. Explicit settings are never
//! changed.

mod cgroups;
mod disk;
mod interrupts;
mod placement;
mod plan;
mod resources;

use crate::Config;
use flumen_log::superblock::Superblock;
use flumen_model::Result;
use flumen_model::node::limits::DESCRIPTORS_OF_NODE;
use flumen_model::node::placement::ShardPlacement;
use flumen_tuning::{Cpu, SpaceNeeds};
use plan::Plan;
use resources::Resources;
use rustix::process::{Resource, getrlimit};
use std::path::Path;

/// The largest descriptor table that is allocated in advance: 8 MiB of kernel memory.
const DESCRIPTOR_TABLE_MAX: u64 = 1 << 20;

/// Reads a data directory's superblock. That needs an I/O backend, which only the binary selects.
pub type ReadSuperblock = fn(&Path) -> Option<Superblock>;

/// A node's configuration and CPUs on this machine.
#[derive(Debug)]
pub struct SizedNode {
    /// The configuration, with its unset values sized.
    pub config: Config,
    /// The CPU of each core.
    pub cpus: Vec<usize>,
    /// The CPUs for all other threads; empty if the cores leave none.
    pub other_cpus: Vec<usize>,
    /// The place of each shard.
    pub placement: Vec<ShardPlacement>,
}

impl SizedNode {
    /// Grows the process's descriptor table to the size that the node's limits need. Otherwise the kernel
    /// doubles it within an `accept`, which blocks a core for about 10 ms.
    pub fn grow_descriptor_table(&self) {
        let limits = &self.config.limits;
        let segments = limits.open_segments_max.saturating_mul(self.placement.len());
        let needed =
            limits.connections_max.saturating_add(segments).saturating_add(DESCRIPTORS_OF_NODE as usize);
        let allowed = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX).min(DESCRIPTOR_TABLE_MAX);
        let highest = (needed as u64).min(allowed.saturating_sub(1));
        // The table keeps its size when the duplicate is closed. After a failure it grows on demand.
        let _ = rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), highest as i32);
    }
}

/// Sizes a node for this machine, and logs the result. Also raises the open file limit as far as allowed.
pub fn for_this_machine(config: &Config, superblock: ReadSuperblock) -> Result<SizedNode> {
    let resources = Resources::read(config, superblock)?;
    let plan = Plan::of(config, &resources)?;
    plan.lines.iter().for_each(|line| tracing::info!("{line}"));
    plan.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    let topology = &resources.topology;
    // The scheduler would leave all threads on the first isolated CPU that they reach.
    let scheduled =
        Vec::from_iter(crate::allowed_cpus()?.into_iter().filter(|cpu| !topology.is_isolated(*cpu)));
    let drives = resources.numa_nodes_of_shards(plan.config.shards.unwrap_or(1));
    let placement = drives.into_iter().zip(plan.cpus.iter().cycle()).map(|(drive_numa_node, cpu)| {
        let Cpu { id, physical_core, numa_node, .. } = topology.cpu(*cpu);
        ShardPlacement { cpu: id, physical_core, numa_node, drive_numa_node }
    });
    Ok(SizedNode {
        other_cpus: topology.apart_from(&plan.cpus, &scheduled),
        placement: placement.collect(),
        config: plan.config,
        cpus: plan.cpus,
    })
}

/// The CPUs on which a start with this configuration would run its shards.
pub fn cpus(config: &Config, superblock: ReadSuperblock) -> Result<Vec<usize>> {
    Ok(Plan::of(config, &Resources::read(config, superblock)?)?.cpus)
}

/// The free space that a start with this configuration would need, or why it would refuse the disk. `None` if this
/// process cannot tell.
pub fn space_needs(
    config: &Config,
    superblock: ReadSuperblock,
) -> Option<std::result::Result<SpaceNeeds, String>> {
    let resources = Resources::read(config, superblock).ok()?;
    Some(
        Plan::of(config, &resources)
            .map(|plan| disk::needs(&plan.config, &resources))
            .map_err(|error| error.message),
    )
}

/// The limits that a start with this configuration would use.
pub fn limits(config: &Config, superblock: ReadSuperblock) -> Result<flumen_model::node::limits::Limits> {
    Ok(Plan::of(config, &Resources::read(config, superblock)?)?.config.limits)
}

#[cfg(test)]
mod tests;
