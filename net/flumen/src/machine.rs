//! The machine that nodes and tools run on. The only place that picks a host.

use crate::config::{BackendChoice, Config, Cores};
use flumen_bench::{BackendEntry, Placement};
use flumen_io::executor::{CoreConfig, DsyncMethod, cpus_allowed};
use flumen_io::glommio_backend::{self, GlommioConfig, GlommioMachine};
use flumen_io::plain_backend::PlainMachine;
use flumen_io::ring_backend::{self, RingMachine};
use flumen_model::{Code, Error, Result};
use flumen_tuning::DurableWrite;
use std::time::Duration;

/// A host that nodes can run on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backend {
    /// Our own, on io_uring.
    Ring,
    /// The glommio runtime.
    Glommio,
    /// Our own, without io_uring.
    Plain,
}

impl Backend {
    /// Its name, for people and in the configuration.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Backend::Ring => "ring",
            Backend::Glommio => "glommio",
            Backend::Plain => "plain",
        }
    }

    /// Why this machine cannot run it, if so.
    fn check(self) -> Result<()> {
        let checked = match self {
            Backend::Ring => ring_backend::preflight().map(drop),
            Backend::Glommio => glommio_backend::preflight().map(drop),
            Backend::Plain => Ok(()),
        };
        checked.map_err(|message| Error::new(Code::Unsupported, message))
    }
}

/// The host that the configuration means.
pub(crate) fn pick(kind: BackendChoice) -> Result<Backend> {
    let backend = match kind {
        BackendChoice::Ring => Backend::Ring,
        BackendChoice::Glommio => Backend::Glommio,
        BackendChoice::Plain => Backend::Plain,
        BackendChoice::Auto => return Ok(best()),
    };
    backend.check().map(|()| backend)
}

/// The best host that can run here. Where that is not the first one, the log says what to allow.
fn best() -> Backend {
    let Err(refusal) = Backend::Ring.check() else { return Backend::Ring };
    let backend = if Backend::Glommio.check().is_ok() { Backend::Glommio } else { Backend::Plain };
    let refusal = refusal.message;
    tracing::warn!("the {} host is used, which is slower than the ring host: {refusal}", backend.name());
    backend
}

/// The CPUs that `cores` of the configuration means.
pub(crate) fn cpus(config: &Config) -> Result<Vec<usize>> {
    let allowed = allowed()?;
    match &config.cores {
        Cores::Auto => Ok(allowed),
        Cores::List(list) => match list.iter().find(|cpu| !allowed.contains(cpu)) {
            None => Ok(list.clone()),
            Some(cpu) => Err(Error::new(
                Code::InvalidSetting,
                format!("CPU {cpu} of `cores` is not one that this process may use: {allowed:?}"),
            )),
        },
    }
}

fn allowed() -> Result<Vec<usize>> {
    cpus_allowed().map_err(|error| {
        Error::new(Code::Unsupported, format!("the CPUs of this process cannot be read: {error}"))
    })
}

/// A machine for a node. What runs on it is compiled once for each host, so let one function do so.
pub(crate) enum Machine {
    /// On the ring host.
    Ring(RingMachine),
    /// On the glommio host.
    Glommio(GlommioMachine),
    /// On the plain host.
    Plain(PlainMachine),
}

/// A machine for a node, on these CPUs.
pub(crate) fn for_node(backend: Backend, config: &Config, cpus: &[usize], durable: DurableWrite) -> Machine {
    let dsync = match durable {
        DurableWrite::Dsync => DsyncMethod::ODsync,
        DurableWrite::Flush => DsyncMethod::WriteFlush,
    };
    let (cpus, spin) = (cpus.to_vec(), Duration::from_micros(config.spin_us));
    match backend {
        Backend::Ring => Machine::Ring(RingMachine::new(CoreConfig { cpus, spin, dsync, read_only: false })),
        Backend::Plain => {
            Machine::Plain(PlainMachine::new(CoreConfig { cpus, spin, dsync, read_only: false }))
        }
        Backend::Glommio => {
            let probe_dir = config.data.clone();
            Machine::Glommio(GlommioMachine::new(GlommioConfig { cpus, spin, dsync, probe_dir }))
        }
    }
}

/// A machine of one core for a tool that works in a directory, and may change it or not. Always the host that runs
/// everywhere: a tool gains nothing by another one.
pub(crate) fn for_tool(reads_only: bool) -> Result<PlainMachine> {
    let cpu =
        *allowed()?.first().ok_or_else(|| Error::new(Code::Unsupported, "this process may use no CPU"))?;
    let (spin, dsync) = (Duration::ZERO, DsyncMethod::ODsync);
    Ok(PlainMachine::new(CoreConfig { cpus: vec![cpu], spin, dsync, read_only: reads_only }))
}

/// The hosts that can run here, the default first, each with machines for the floors.
pub(crate) fn baseline_backends() -> Vec<BackendEntry> {
    let all = [
        (
            Backend::Ring,
            BackendEntry::new(Backend::Ring.name(), |place| Ok(RingMachine::new(core_config(place)))),
        ),
        (Backend::Glommio, BackendEntry::new(Backend::Glommio.name(), |place| Ok(glommio(place)))),
        (
            Backend::Plain,
            BackendEntry::new(Backend::Plain.name(), |place| Ok(PlainMachine::new(core_config(place)))),
        ),
    ];
    all.into_iter().filter(|(backend, _)| backend.check().is_ok()).map(|(_, entry)| entry).collect()
}

fn spin(place: &Placement) -> Duration {
    if place.spins { Duration::from_micros(Config::default().spin_us) } else { Duration::ZERO }
}

/// For each of our own hosts.
fn core_config(place: &Placement) -> CoreConfig {
    let (cpus, spin) = (place.cpus.clone(), spin(place));
    CoreConfig { cpus, spin, dsync: DsyncMethod::ODsync, read_only: false }
}

fn glommio(place: &Placement) -> GlommioMachine {
    let (cpus, probe_dir) = (place.cpus.clone(), place.dir.clone());
    GlommioMachine::new(GlommioConfig { cpus, spin: spin(place), dsync: DsyncMethod::ODsync, probe_dir })
}
