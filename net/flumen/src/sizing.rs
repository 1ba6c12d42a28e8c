//! What a node takes of the machine that it runs on. The facts are read in one place (`facts`), and a pure function goes
//! from the configuration and them to the configuration that holds (`choice`). It never changes what somebody set.

mod cgroups;
mod disk;
mod interrupts;
mod plan;
mod resources;

use crate::config::Config;
use flumen_model::Result;
use plan::Plan;
use resources::Resources;

/// The configuration with what it leaves open chosen for this machine. Says what that is, and raises the limit of open
/// files as far as this process may.
pub(crate) fn for_this_machine(config: &Config) -> Result<Config> {
    let plan = Plan::of(config, &Resources::read(config)?)?;
    plan.lines.iter().for_each(|line| tracing::info!("{line}"));
    plan.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    Ok(plan.config)
}

#[cfg(test)]
mod tests;
