//! Core threads: a startup barrier so that no core runs until all have started, and abort on panic.
//! Each backend provides the code that runs on a core.

use super::affinity::cpus_pinnable;
use super::memory;
use crate::traits::Core;
use std::cell::Cell;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier, Once};
use std::time::Duration;

/// Spinning longer than this starves the kernel worker that completes durable writes on the same CPU.
const SPIN_MAX: Duration = Duration::from_micros(100);
/// The spin time for a core with a dedicated CPU. A message or packet that arrives within it costs no
/// wake-up.
pub const SPIN_DEDICATED: Duration = Duration::from_micros(50);

/// The spin time of a core that sleeps only during durable writes. It yields its CPU to the kernel's workers
/// between polls.
pub const SPIN_ALWAYS: Duration = Duration::MAX;

/// Validates the core count, CPU list and spin time.
pub(crate) fn check(cores: usize, cpus: &[usize], spin: Duration) -> io::Result<()> {
    let invalid = |message: String| Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    if cores == 0 || cores > cpus.len() {
        return invalid(format!("{cores} cores do not fit on the {} CPUs of the configuration", cpus.len()));
    }
    let pinnable = cpus_pinnable()?;
    if let Some(cpu) = cpus.iter().find(|cpu| !pinnable.contains(cpu)) {
        return invalid(format!("CPU {cpu} is offline or outside this process's cpuset {pinnable:?}"));
    }
    if spin > SPIN_MAX && spin != SPIN_ALWAYS {
        return invalid(format!("a core may spin for {SPIN_MAX:?} at most, not {spin:?}"));
    }
    Ok(())
}

/// A barrier that holds back all main futures until every core has started. Otherwise they would wait forever
/// for a core that failed.
pub(crate) struct StartBarrier {
    all: Barrier,
    failed: AtomicBool,
}

impl StartBarrier {
    /// Reports this core's startup result and waits for the other cores. Returns `None` if another core
    /// failed; that core reports the error.
    pub(crate) fn wait<T>(&self, started: io::Result<T>) -> io::Result<Option<T>> {
        if started.is_err() {
            self.failed.store(true, Ordering::SeqCst);
        }
        self.all.wait();
        let value = started?;
        Ok((!self.failed.load(Ordering::SeqCst)).then_some(value))
    }
}

/// Runs each main on its own thread, and returns when all have finished. `run` must wait at the barrier
/// exactly once.
pub(crate) fn run_all<M, R>(mains: Vec<M>, run: R) -> io::Result<()>
where
    M: Send + 'static,
    R: Fn(Core, &StartBarrier, M) -> io::Result<()> + Clone + Send + 'static,
{
    end_process_on_core_panic();
    memory::retain_freed_memory();
    let start_barrier =
        Arc::new(StartBarrier { all: Barrier::new(mains.len()), failed: AtomicBool::new(false) });
    let mut cores = Vec::with_capacity(mains.len());
    for (core, main) in mains.into_iter().enumerate() {
        let run = run.clone();
        let start_barrier = Arc::clone(&start_barrier);
        let run = move || {
            abort_on_panic();
            run(Core(core), &start_barrier, main)
        };
        cores.push(std::thread::Builder::new().name(format!("core-{core}")).spawn(run)?);
    }
    let mut end = Ok(());
    for core in cores {
        let own = core.join().unwrap_or_else(|_| Err(io::Error::other("a core panicked")));
        end = end.and(own);
    }
    end
}

thread_local! {
    static ON_CORE: Cell<bool> = const { Cell::new(false) };
}

/// Makes a panic on this thread abort the process.
pub(crate) fn abort_on_panic() {
    ON_CORE.set(true);
}

/// Installs a panic hook that reports a core's panic and then aborts, since the core's state may be
/// inconsistent.
fn end_process_on_core_panic() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            report(panic);
            if ON_CORE.get() {
                std::process::abort();
            }
        }));
    });
}
