//! Startup of the executor's cores from a configuration, for either reactor.

use super::backend::CoreBackend;
use super::core::Core;
use crate::real::cores::{self, StartBarrier};
use crate::real::dsync::DsyncMethod;
use crate::traits;
use std::future::Future;
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// The configuration of the cores.
#[derive(Clone, Debug)]
pub struct CoreConfig {
    /// The CPU of each core, in order; a subset of [`super::cpus_pinnable`].
    pub cpus: Vec<usize>,
    /// How long an idle core spins before it sleeps: [`super::SPIN_DEDICATED`] on a dedicated CPU, otherwise
    /// zero. At most 100 µs, or [`super::SPIN_ALWAYS`].
    pub spin: Duration,
    /// How a write is made durable.
    pub dsync: DsyncMethod,
    /// Rejects all changes to files and directories, and skips flushes. For inspection tools. Locks are still
    /// taken.
    pub read_only: bool,
}

/// Runs each main future on a core that `make` creates on its own thread. Returns when all have completed.
pub(crate) fn run<M, F>(
    config: CoreConfig,
    mains: Vec<M>,
    make: fn(traits::Core, &CoreConfig) -> io::Result<Rc<Core>>,
) -> io::Result<()>
where
    M: FnOnce(CoreBackend) -> F + Send + 'static,
    F: Future<Output = ()> + 'static,
{
    cores::run_all(mains, move |core, start_barrier, main| run_core(core, &config, make, start_barrier, main))
}

fn run_core<M, F>(
    core: traits::Core,
    config: &CoreConfig,
    make: fn(traits::Core, &CoreConfig) -> io::Result<Rc<Core>>,
    start_barrier: &StartBarrier,
    main: M,
) -> io::Result<()>
where
    M: FnOnce(CoreBackend) -> F,
    F: Future<Output = ()> + 'static,
{
    let started = make(core, config)
        .map_err(|e| io::Error::new(e.kind(), format!("failed to start core {}: {e}", core.0)));
    let Some(running) = start_barrier.wait(started)? else { return Ok(()) };
    let backend = CoreBackend::new(Rc::clone(&running), core, config);
    running.run(main(backend));
    Ok(())
}
