//! The process's compute threads, for CPU-bound work that would stall a core. They start on first use and run
//! at a low priority on any CPU of the process. A panic on one aborts the process, like one on a core.

use super::cores::abort_on_panic;
use crate::local::Semaphore;
use async_task::Runnable;
use std::io;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, LazyLock, Mutex};

/// The most jobs that one core has in the queue.
const JOBS_PER_CORE_MAX: usize = 16;
const CPUS_PER_THREAD: usize = 4;
const THREADS_MAX: usize = 4;
/// How much nicer the threads are than the cores. That leaves them a tenth of a busy CPU. At idle priority, a
/// node under full load would accept no new client.
const NICE_INCREMENT: i32 = 10;
/// The longest time slice that Linux allows, since 6.12. A thread that wakes up preempts one with a longer
/// slice at once.
const SLICE_NANOS: u64 = 100_000_000;

static QUEUE: LazyLock<Option<Sender<Runnable>>> = LazyLock::new(start_threads);

thread_local! {
    /// This core's share of the queue.
    static JOBS: Semaphore = Semaphore::new(JOBS_PER_CORE_MAX);
}

/// See [`crate::IoBackend::compute`].
pub(crate) async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let Some(queue) = &*QUEUE else { return work() };
    let _permit = JOBS.with(Semaphore::clone).acquire().await;
    let (job, result) = async_task::spawn(async move { work() }, move |job| {
        queue.send(job).expect("compute threads never exit");
    });
    job.schedule();
    result.await
}

/// Returns the threads' queue, or `None` if none could be started.
fn start_threads() -> Option<Sender<Runnable>> {
    let (queue, jobs) = mpsc::channel();
    let jobs = Arc::new(Mutex::new(jobs));
    let cpus = cpus_of_process();
    // SAFETY: only reads the set.
    let cpu_count = cpus.as_ref().map_or(1, |cpus| unsafe { libc::CPU_COUNT(cpus) } as usize);
    let start = || {
        let jobs = Arc::clone(&jobs);
        std::thread::Builder::new().name("compute".to_owned()).spawn(move || {
            abort_on_panic();
            if let Some(cpus) = &cpus {
                // SAFETY: the pointer and size describe `cpus`. If this fails, the thread stays on its
                // creator's CPU.
                unsafe { libc::sched_setaffinity(0, size_of_val(cpus), cpus) };
            }
            if let Err(error) = lower_priority() {
                tracing::warn!(
                    %error,
                    "failed to lower a compute thread's priority; logins may delay other requests"
                );
            }
            while let Some(job) = next(&jobs) {
                job.run();
            }
        })
    };
    if let Err(error) = start() {
        tracing::warn!(%error, "failed to start a compute thread; logins will delay other requests");
        return None;
    }
    // Further threads only add throughput.
    (1..(cpu_count / CPUS_PER_THREAD).min(THREADS_MAX)).for_each(|_| drop(start()));
    Some(queue)
}

/// The CPUs of the main thread. The calling core is pinned to one, and new threads inherit that.
fn cpus_of_process() -> Option<libc::cpu_set_t> {
    // SAFETY: all zeros is a valid, empty CPU set.
    let mut cpus: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer and size describe `cpus`, which outlives the call.
    let failed = unsafe { libc::sched_getaffinity(libc::getpid(), size_of_val(&cpus), &mut cpus) };
    (failed == 0).then_some(cpus)
}

/// Makes the calling thread a batch thread, which never preempts a core when it wakes up.
///
/// # Errors
/// The system call is not allowed.
pub fn lower_priority() -> io::Result<()> {
    // SAFETY: all zeros is a valid value of this plain struct.
    let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
    attributes.size = size_of_val(&attributes) as u32;
    attributes.sched_policy = libc::SCHED_BATCH as u32;
    // SAFETY: takes no pointers. On Linux it returns the calling thread's value.
    attributes.sched_nice = (unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) } + NICE_INCREMENT).min(19);
    attributes.sched_runtime = SLICE_NANOS;
    // SAFETY: the kernel only reads `attributes`, whose size it contains.
    match unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Receives the next job. Only compute threads take this lock; a core never does.
fn next(jobs: &Mutex<Receiver<Runnable>>) -> Option<Runnable> {
    jobs.lock().ok()?.recv().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::real::affinity::{cpus_allowed, pin};
    use futures_lite::future::block_on;

    #[test]
    fn work_from_a_pinned_thread_runs_as_a_batch_job_on_all_cpus() {
        let all = cpus_allowed().unwrap();
        let first = all[0];
        let core = std::thread::spawn(move || {
            pin(first).unwrap();
            // SAFETY: takes no pointers.
            block_on(run(|| (unsafe { libc::sched_getscheduler(0) }, cpus_allowed().unwrap())))
        });
        assert_eq!(core.join().unwrap(), (libc::SCHED_BATCH, all));
    }
}
