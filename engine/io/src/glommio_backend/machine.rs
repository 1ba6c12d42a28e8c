//! The glommio `Machine`: one executor per core, all created here. Its settings keep glommio 0.9 from losing
//! wake-ups: glommio mistakes "preempted before anything ran" for "idle" and parks with work to do. So the
//! preempt timer is effectively disabled, no task queue has a latency requirement, and tasks yield
//! cooperatively.

use super::backend::GlommioBackend;
use super::channel::{GlommioRxHalf, GlommioTxHalf, channel};
use super::{preflight, probe};
use crate::real::cores::{self, StartBarrier};
use crate::real::dsync::DsyncMethod;
use crate::real::retry::retry_on_enomem;
use crate::traits::{Core, IoBackend, Machine};
use glommio::{LocalExecutor, LocalExecutorBuilder, Placement};
use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Effectively infinite: glommio must never preempt.
const PREEMPT_TIMER: Duration = Duration::from_secs(3600);
/// The registered buffer memory of one executor. glommio pins three times as much.
const IO_MEMORY_BYTES_MAX: usize = 1024 * 1024;
const IO_MEMORY_BYTES_MIN: usize = 64 * 1024;
/// glommio pins its buffer memory once for each of its rings.
const PINS_PER_EXECUTOR: usize = 3;

/// The configuration of the cores.
#[derive(Clone, Debug)]
pub struct GlommioConfig {
    /// The CPU of each core, in order; a subset of [`crate::executor::cpus_pinnable`].
    pub cpus: Vec<usize>,
    /// How long an idle core spins before it sleeps: [`super::SPIN_DEDICATED`] on a dedicated CPU, otherwise
    /// zero. At most 100 µs.
    pub spin: Duration,
    /// How a write is made durable.
    pub dsync: DsyncMethod,
    /// A writable directory on the data filesystem. Each core writes a small probe file there and removes it.
    pub probe_dir: PathBuf,
}

/// The machine for the glommio backend.
#[derive(Debug)]
pub struct GlommioMachine {
    config: GlommioConfig,
}

impl GlommioMachine {
    /// A machine of at most `config.cpus.len()` cores.
    pub fn new(config: GlommioConfig) -> GlommioMachine {
        GlommioMachine { config }
    }
}

impl Machine for GlommioMachine {
    type Backend = GlommioBackend;

    fn channel<T: Send + 'static>(&mut self, capacity: usize) -> (GlommioTxHalf<T>, GlommioRxHalf<T>) {
        channel(capacity)
    }

    fn run<M, F>(self, mains: Vec<M>) -> io::Result<()>
    where
        M: FnOnce(GlommioBackend) -> F + Send + 'static,
        F: Future<Output = ()> + 'static,
    {
        let config = self.config;
        cores::check(mains.len(), &config.cpus, config.spin)?;
        preflight::preflight().map_err(io::Error::other)?;
        let io_memory = io_memory_bytes(mains.len());
        cores::run_all(mains, move |core, start_barrier, main| {
            run_core(core, &config, io_memory, start_barrier, main)
        })
    }
}

/// The registered buffer memory per executor that fits three quarters of the memlock limit.
fn io_memory_bytes(cores: usize) -> usize {
    let limit = preflight::memlock_bytes().unwrap_or(0) / 4 * 3;
    let each = usize::try_from(limit).unwrap_or(usize::MAX) / (PINS_PER_EXECUTOR * cores);
    (each.clamp(IO_MEMORY_BYTES_MIN, IO_MEMORY_BYTES_MAX) / IO_MEMORY_BYTES_MIN) * IO_MEMORY_BYTES_MIN
}

fn run_core<M, F>(
    core: Core,
    config: &GlommioConfig,
    io_memory: usize,
    start_barrier: &StartBarrier,
    main: M,
) -> io::Result<()>
where
    M: FnOnce(GlommioBackend) -> F,
    F: Future<Output = ()> + 'static,
{
    let started = make_executor(core, config, io_memory).and_then(|executor| {
        executor.run(probe::probe(config.probe_dir.clone(), core))?;
        Ok(executor)
    });
    let Some(executor) = start_barrier.wait(started)? else { return Ok(()) };
    executor.run(async {
        let backend = GlommioBackend::new(core, config);
        // glommio holds a `JoinHandle` of this outer task, so its waker must not reach another thread.
        backend.spawn(main(backend.clone())).await;
        backend.drain().await;
    });
    Ok(())
}

fn make_executor(core: Core, config: &GlommioConfig, io_memory: usize) -> io::Result<LocalExecutor> {
    let cpu = config.cpus[core.0];
    let make = || {
        let builder = LocalExecutorBuilder::new(Placement::Fixed(cpu))
            .name(&format!("core-{}", core.0))
            .spin_before_park(config.spin)
            .io_memory(io_memory)
            .preempt_timer(PREEMPT_TIMER);
        builder.make().map_err(io::Error::from)
    };
    retry_on_enomem(make)
        .map_err(|e| io::Error::other(format!("failed to start core {} on CPU {cpu}: {e}", core.0)))
}
