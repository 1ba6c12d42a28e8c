//! The CPUs that the setting `cores` selects on this machine.

use crate::{Config, Cores};
use flumen_io::executor::cpus_allowed;
use flumen_model::{Code, Error, Result};

/// Resolves the `cores` setting to a list of CPUs.
pub fn cpus(config: &Config) -> Result<Vec<usize>> {
    let allowed = allowed_cpus()?;
    match &config.cores {
        Cores::Auto => Ok(allowed),
        Cores::List(list) => match list.iter().find(|cpu| !allowed.contains(cpu)) {
            None => Ok(list.clone()),
            Some(cpu) => Err(Error::new(
                Code::InvalidSetting,
                format!("`cores` contains CPU {cpu}, but this process may only use {allowed:?}"),
            )),
        },
    }
}

/// The CPUs that this process may use.
pub fn allowed_cpus() -> Result<Vec<usize>> {
    cpus_allowed().map_err(|error| {
        Error::new(Code::Unsupported, format!("failed to read the CPU affinity of this process: {error}"))
    })
}
