//! Sizing of a node to its machine. `resources` reads what the machine offers, and `plan` is a pure function
//! from the configuration and those resources to the effective configuration. Explicit settings are never
//! changed.

mod cgroups;
mod disk;
mod interrupts;
mod plan;
mod resources;

use crate::Config;
use flumen_log::superblock::Superblock;
use flumen_model::Result;
use plan::Plan;
use resources::Resources;
use std::path::Path;

/// Reads a data directory's superblock. That needs an I/O backend, which only the binary selects.
pub type ReadSuperblock = fn(&Path) -> Option<Superblock>;

/// Returns the configuration with unset values sized for this machine, and logs the result. Also raises the
/// open file limit as far as allowed.
pub fn for_this_machine(config: &Config, superblock: ReadSuperblock) -> Result<Config> {
    let plan = Plan::of(config, &Resources::read(config, superblock)?)?;
    plan.lines.iter().for_each(|line| tracing::info!("{line}"));
    plan.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    Ok(plan.config)
}

/// The limits that a start with this configuration would use.
pub fn limits(config: &Config, superblock: ReadSuperblock) -> Result<flumen_model::node::limits::Limits> {
    Ok(Plan::of(config, &Resources::read(config, superblock)?)?.config.limits)
}

#[cfg(test)]
mod tests;
