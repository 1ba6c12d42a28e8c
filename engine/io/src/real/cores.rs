//! Threads as cores: which CPUs there are, that no main starts before every core is sound, and that a panic on one
//! core ends the process. What a core does is its host's business.

use super::memory;
use crate::traits::Core;
use std::cell::Cell;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier, Once};
use std::time::Duration;

/// More spinning than this keeps the kernel worker that finishes our durable writes off the CPU.
const SPIN_MAX: Duration = Duration::from_micros(100);
/// What a dedicated core should spin before it sleeps: a message or packet within it costs no wake-up.
pub const SPIN_DEDICATED: Duration = Duration::from_micros(50);

/// How a write is made durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DsyncMethod {
    /// One operation with `O_DSYNC`, or `RWF_DSYNC`. Best on dedicated cores.
    ODsync,
    /// A write, then `fdatasync`: two operations, whose end does not need a worker on our CPU. Better where
    /// others crowd the CPUs.
    WriteFlush,
}

/// The CPUs that this process may run on, in order.
pub fn cpus_allowed() -> io::Result<Vec<usize>> {
    // SAFETY: all zeros is a valid, empty CPU set.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer and the size are those of `set`, which outlives the call.
    let failed = unsafe { libc::sched_getaffinity(0, std::mem::size_of_val(&set), &mut set) };
    if failed != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: only numbers below the size of the set are asked for.
    Ok((0..libc::CPU_SETSIZE as usize).filter(|cpu| unsafe { libc::CPU_ISSET(*cpu, &set) }).collect())
}

/// Binds the calling thread to a CPU, out of [`cpus_allowed`]: the package that binds counts CPUs without asking which of
/// them are ours.
pub(crate) fn pin(cpu: usize) -> io::Result<()> {
    affinity::set_thread_affinity([cpu])
        .map_err(|e| io::Error::other(format!("this thread cannot be bound to CPU {cpu}: {e}")))
}

/// Whether so many cores can run on these CPUs, and spin so long.
pub(crate) fn check(cores: usize, cpus: &[usize], spin: Duration) -> io::Result<()> {
    let invalid = |message: String| Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    if cores == 0 || cores > cpus.len() {
        return invalid(format!("{cores} cores do not fit on the {} CPUs of the configuration", cpus.len()));
    }
    let allowed = cpus_allowed()?;
    if let Some(cpu) = cpus.iter().find(|cpu| !allowed.contains(cpu)) {
        return invalid(format!("CPU {cpu} is not among those that this process may use: {allowed:?}"));
    }
    if spin > SPIN_MAX {
        return invalid(format!("a core may spin for {SPIN_MAX:?} at most, not {spin:?}"));
    }
    Ok(())
}

/// No main starts before every core is sound: one that never came up would be waited for by the others.
pub(crate) struct StartBarrier {
    all: Barrier,
    failed: AtomicBool,
}

impl StartBarrier {
    /// Says how this core came up, waits for the others, and gives what it brought; none when another core failed,
    /// which says why itself.
    pub(crate) fn wait<T>(&self, started: io::Result<T>) -> io::Result<Option<T>> {
        if started.is_err() {
            self.failed.store(true, Ordering::SeqCst);
        }
        self.all.wait();
        let value = started?;
        Ok((!self.failed.load(Ordering::SeqCst)).then_some(value))
    }
}

/// Runs each main on a thread of its own, and returns when all have ended. `run` must pass the gate once.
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
        let (run, start_barrier) = (run.clone(), Arc::clone(&start_barrier));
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

/// From now on a panic on this thread ends the process.
pub(crate) fn abort_on_panic() {
    ON_CORE.set(true);
}

/// A core that panicked may have left anything half-done: the process ends, after the panic was reported.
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
