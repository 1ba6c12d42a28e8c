//! The CPUs that the setting `cores` selects on this machine.

use crate::{Config, Cores};
use flumen_io::executor::{cpus_allowed, cpus_pinnable};
use flumen_model::{Code, Error, Result};
use flumen_tuning::Topology;

/// Resolves the `cores` setting to a list of CPUs.
pub(crate) fn cpus(config: &Config, topology: &Topology) -> Result<Vec<usize>> {
    let allowed = allowed_cpus()?;
    let Cores::List(list) = &config.cores else { return Ok(allowed) };
    // No process has the CPUs of `isolcpus` in its mask by default, so their absence is no limit that anyone set.
    let pinnable = cpus_pinnable().unwrap_or_default();
    let is_usable =
        |cpu: &usize| allowed.contains(cpu) || (topology.is_isolated(*cpu) && pinnable.contains(cpu));
    let Some(cpu) = list.iter().find(|cpu| !is_usable(cpu)) else { return Ok(list.clone()) };
    let remedy = match pinnable.contains(cpu) {
        true => "widen its `taskset`, or under systemd run `sudo flumen service install`",
        false => "that CPU is offline or outside the cpuset, so correct `cores`",
    };
    let message = format!("`cores` contains CPU {cpu}, but this process may only use {allowed:?}; {remedy}");
    Err(Error::new(Code::InvalidSetting, message))
}

/// The CPUs that this process may use.
pub fn allowed_cpus() -> Result<Vec<usize>> {
    cpus_allowed().map_err(|error| {
        Error::new(Code::Unsupported, format!("failed to read the CPU affinity of this process: {error}"))
    })
}
