//! What a node takes of the machine that it runs on. The facts are read in one place (`facts`), and a pure function goes
//! from the configuration and them to the configuration that holds (`choice`). It never changes what somebody set.

mod choice;
mod disk;
mod facts;
mod groups;
mod interrupts;

use crate::config::Config;
use choice::Choice;
use facts::Facts;
use flumen_model::Result;

/// The configuration with what it leaves open chosen for this machine. Says what that is, and raises the limit of open
/// files as far as this process may.
pub(crate) fn to_this_machine(config: &Config) -> Result<Config> {
    let choice = Choice::of(config, &Facts::read(config)?)?;
    choice.lines.iter().for_each(|line| tracing::info!("{line}"));
    choice.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    Ok(choice.config)
}

#[cfg(test)]
mod tests;
