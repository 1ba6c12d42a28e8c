//! Sizing of a node to its machine. `resources` reads what the machine offers, and `plan` is a pure function
//! from the configuration and those resources to the effective configuration. Explicit settings are never
//! changed.

mod cgroups;
mod disk;
mod interrupts;
mod plan;
mod resources;

use crate::config::Config;
use flumen_model::Result;
use plan::Plan;
use resources::Resources;

/// Returns the configuration with unset values sized for this machine, and logs the result. Also raises the
/// open file limit as far as allowed.
pub(crate) fn for_this_machine(config: &Config) -> Result<Config> {
    let plan = Plan::of(config, &Resources::read(config)?)?;
    plan.lines.iter().for_each(|line| tracing::info!("{line}"));
    plan.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    Ok(plan.config)
}

/// The limits that a start with this configuration would use.
pub(crate) fn limits(config: &Config) -> Result<flumen_model::node::limits::Limits> {
    Ok(Plan::of(config, &Resources::read(config)?)?.config.limits)
}

#[cfg(test)]
mod tests;
