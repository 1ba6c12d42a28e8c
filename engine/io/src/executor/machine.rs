//! From a configuration to cores at work, whatever they stand on.

use super::backend::CoreBackend;
use super::core::Core;
use crate::real::cores::{self, DsyncMethod, StartBarrier};
use crate::traits;
use std::future::Future;
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// How the machine runs.
#[derive(Clone, Debug)]
pub struct CoreConfig {
    /// The CPU of each core, in order; out of [`super::cpus_allowed`].
    pub cpus: Vec<usize>,
    /// How long an idle core spins before it sleeps: [`super::SPIN_DEDICATED`] where nobody else uses its CPU, zero
    /// elsewhere; at most 100 µs.
    pub spin: Duration,
    /// How a write is made durable.
    pub dsync: DsyncMethod,
    /// Refuses every change of files and names, and flushes nothing: for tools that only look. Locks are taken.
    pub read_only: bool,
}

/// Runs each main on a core that `make` makes on its thread, and returns when all have ended.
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
        .map_err(|e| io::Error::new(e.kind(), format!("core {} did not start: {e}", core.0)));
    let Some(running) = start_barrier.wait(started)? else { return Ok(()) };
    let backend = CoreBackend::new(Rc::clone(&running), core, config);
    running.run(main(backend));
    Ok(())
}
