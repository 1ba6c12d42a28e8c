//! Construction of the executor that a node or tool runs on. No other module picks an I/O backend.

use flumen_bench::{BackendEntry, Placement};
use flumen_config::{BackendChoice, Config, CpuProfile, DurableChoice, allowed_cpus};
use flumen_io::any_backend::AnyMachine;
use flumen_io::executor::{CoreConfig, DsyncMethod, SPIN_ALWAYS};
#[cfg(feature = "glommio")]
use flumen_io::glommio_backend::{self, GlommioConfig, GlommioMachine};
use flumen_io::plain_backend::PlainMachine;
use flumen_io::ring_backend::{self, RingMachine};
use flumen_log::superblock::Superblock;
use flumen_model::{Code, Error, Result};
use std::path::Path;
use std::time::Duration;

/// An I/O backend that a node can run on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backend {
    /// Flumen's own io_uring backend.
    Ring,
    /// The glommio runtime.
    #[cfg(feature = "glommio")]
    Glommio,
    /// Flumen's own backend without io_uring.
    Plain,
}

impl Backend {
    /// The backends of this build that can run on this machine, the fastest first.
    fn available() -> impl Iterator<Item = Backend> {
        let built = [
            Backend::Ring,
            #[cfg(feature = "glommio")]
            Backend::Glommio,
            Backend::Plain,
        ];
        built.into_iter().filter(|backend| backend.check().is_ok())
    }

    /// The name used in the configuration and the log.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Backend::Ring => "ring",
            #[cfg(feature = "glommio")]
            Backend::Glommio => "glommio",
            Backend::Plain => "plain",
        }
    }

    /// Creates an executor. The glommio backend probes the disk under `directory`, and has no read-only mode.
    #[cfg_attr(not(feature = "glommio"), expect(unused_variables))]
    fn machine(self, config: CoreConfig, directory: &Path) -> AnyMachine {
        match self {
            Backend::Ring => AnyMachine::Ring(RingMachine::new(config)),
            Backend::Plain => AnyMachine::Plain(PlainMachine::new(config)),
            #[cfg(feature = "glommio")]
            Backend::Glommio => {
                let CoreConfig { cpus, spin, dsync, .. } = config;
                let probe_dir = directory.to_path_buf();
                AnyMachine::Glommio(GlommioMachine::new(GlommioConfig { cpus, spin, dsync, probe_dir }))
            }
        }
    }

    /// Fails, with the reason, if the backend cannot run on this machine.
    fn check(self) -> Result<()> {
        let checked = match self {
            Backend::Ring => ring_backend::preflight().map(drop),
            #[cfg(feature = "glommio")]
            Backend::Glommio => glommio_backend::preflight().map(drop),
            Backend::Plain => Ok(()),
        };
        checked.map_err(|message| Error::new(Code::Unsupported, message))
    }
}

/// Resolves the configured backend.
pub(crate) fn pick(kind: BackendChoice) -> Result<Backend> {
    let backend = match kind {
        BackendChoice::Ring => Backend::Ring,
        #[cfg(feature = "glommio")]
        BackendChoice::Glommio => Backend::Glommio,
        #[cfg(not(feature = "glommio"))]
        BackendChoice::Glommio => {
            let message = "this binary was built without the glommio backend; \
                           use `--io-backend auto`, or build it without `--no-default-features`";
            return Err(Error::new(Code::Unsupported, message));
        }
        BackendChoice::Plain => Backend::Plain,
        BackendChoice::Auto => return Ok(best()),
    };
    backend.check().map(|()| backend)
}

/// The fastest backend that can run here. If that is not `ring`, logs why and what to allow.
fn best() -> Backend {
    let Err(reason) = Backend::Ring.check() else { return Backend::Ring };
    let backend = Backend::available().next().unwrap_or(Backend::Plain);
    let reason = reason.message;
    tracing::warn!(
        "using the {} I/O backend, which is slower than the ring backend: {reason}",
        backend.name()
    );
    backend
}

/// Creates a node's executor on these CPUs.
pub(crate) fn for_node(backend: Backend, config: &Config, cpus: &[usize]) -> AnyMachine {
    let dsync = match config.durable_write {
        DurableChoice::Auto => DsyncMethod::ByDrive,
        DurableChoice::Dsync => DsyncMethod::ODsync,
        DurableChoice::Flush => DsyncMethod::WriteFlush,
    };
    let spin = match (config.cpu_profile, backend) {
        (CpuProfile::Latency, Backend::Ring | Backend::Plain) => SPIN_ALWAYS,
        _ => Duration::from_micros(config.spin_us),
    };
    backend.machine(CoreConfig { cpus: cpus.to_vec(), spin, dsync, read_only: false }, &config.data)
}

/// Creates a single-core executor for a tool that reads or changes a data directory. It always uses the plain
/// backend, which runs everywhere; a tool gains nothing from another.
pub(crate) fn for_tool(read_only: bool) -> Result<AnyMachine> {
    let cpu = *allowed_cpus()?
        .first()
        .ok_or_else(|| Error::new(Code::Unsupported, "this process is not allowed to use any CPU"))?;
    let spin = Duration::ZERO;
    let dsync = DsyncMethod::ODsync;
    Ok(AnyMachine::Plain(PlainMachine::new(CoreConfig { cpus: vec![cpu], spin, dsync, read_only })))
}

/// The backends that can run here, the default first, for the benchmark's baselines.
pub(crate) fn baseline_backends() -> Vec<BackendEntry> {
    let entry = |backend: Backend| {
        BackendEntry::new(backend.name(), move |placement| {
            Ok(backend.machine(baseline_config(placement), &placement.dir))
        })
    };
    Backend::available().map(entry).collect()
}

fn baseline_config(placement: &Placement) -> CoreConfig {
    let spin = Duration::from_micros(if placement.spins { Config::default().spin_us } else { 0 });
    CoreConfig { cpus: placement.cpus.clone(), spin, dsync: DsyncMethod::ByDrive, read_only: false }
}

/// Errors are ignored here; the node reports them when it opens the directory.
pub(crate) fn read_superblock(data: &Path) -> Option<Superblock> {
    flumen_real_node::read_superblock(for_tool(true).ok()?, data.to_path_buf()).ok()?
}
