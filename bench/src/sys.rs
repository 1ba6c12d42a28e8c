//! System calls that the standard library lacks: CPU pinning, polling with sub-tick timeouts, pausing a
//! process and reading its CPU time. This is the crate's only module with `unsafe`, so keep logic out of it.
#![allow(unsafe_code)]

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

/// The number of CPUs in an affinity mask. The kernel's `CONFIG_NR_CPUS` is at most 8,192 on x86-64.
const CPUS_MAX: usize = 8192;

/// Pins a thread or process (`0` is the calling thread) to `cpus`.
pub(crate) fn pin(pid: u32, cpus: &[usize]) -> io::Result<()> {
    let mut mask = [0u64; CPUS_MAX / 64];
    for &cpu in cpus {
        let word =
            mask.get_mut(cpu / 64).ok_or_else(|| io::Error::other(format!("there is no CPU {cpu}")))?;
        *word |= 1 << (cpu % 64);
    }
    // SAFETY: the mask lives across the call, its size is passed in bytes, and the kernel only reads it.
    let code = unsafe { libc::sched_setaffinity(pid as i32, size_of_val(&mask), mask.as_ptr().cast()) };
    if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Requests huge pages for page-aligned memory that is not in use yet. The kernel may refuse.
pub(crate) fn advise_huge_pages(memory: &mut [u8]) {
    // SAFETY: the range is that of the slice, and this advice does not change its contents.
    unsafe { libc::madvise(memory.as_mut_ptr().cast(), memory.len(), libc::MADV_HUGEPAGE) };
}

/// The CPUs this thread may run on, ascending. Respects `taskset`, cgroups and a unit's `CPUAffinity=`.
pub(crate) fn allowed_cpus() -> io::Result<Vec<usize>> {
    let mut mask = [0u64; CPUS_MAX / 64];
    // SAFETY: the kernel writes at most the size that is passed, into an array of exactly that size.
    let code = unsafe { libc::sched_getaffinity(0, size_of_val(&mask), mask.as_mut_ptr().cast()) };
    if code != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok((0..CPUS_MAX).filter(|cpu| mask[cpu / 64] >> (cpu % 64) & 1 == 1).collect())
}

/// Makes this thread's timers accurate to a microsecond. The default slack of 50 µs is as long as a round
/// trip.
pub(crate) fn reduce_timer_slack() -> io::Result<()> {
    // SAFETY: PR_SET_TIMERSLACK takes one number and touches no memory of ours.
    let code = unsafe { libc::prctl(libc::PR_SET_TIMERSLACK, 1 as libc::c_ulong) };
    if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Makes this thread give way at once to any ordinary thread on its CPU.
pub(crate) fn run_only_when_idle() -> io::Result<()> {
    // SAFETY: all zeroes are a valid `sched_param`, and the kernel only reads it during the call.
    let code = unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &std::mem::zeroed()) };
    if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Makes the process that `command` starts die with the starting thread, however that exits. A leftover node
/// would disturb the next run.
pub(crate) fn die_with_parent(command: &mut Command) {
    let die = || {
        // SAFETY: PR_SET_PDEATHSIG takes one number and touches no memory of ours.
        let code = unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as libc::c_ulong) };
        if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    };
    // SAFETY: between fork and exec the closure makes one system call; it takes no lock and allocates
    // nothing.
    unsafe { command.pre_exec(die) };
}

/// Moves the calling thread, and everything that it starts later, to a new mount namespace.
pub(crate) fn unshare_mounts() -> io::Result<()> {
    // SAFETY: unshare takes one number and touches no memory of ours.
    let code = unsafe { libc::unshare(libc::CLONE_NEWNS) };
    if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Allocates disk blocks for a range of a file without writing them.
pub(crate) fn allocate(file: &File, at: u64, bytes: u64) -> io::Result<()> {
    // SAFETY: fallocate takes numbers and touches no memory of ours; the descriptor is open as long as it is
    // borrowed.
    let code = unsafe { libc::fallocate(file.as_raw_fd(), 0, at as i64, bytes as i64) };
    if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Makes all further I/O on an ext4 filesystem fail, as if its device were gone.
pub(crate) fn shut_down_filesystem(root: &File) -> io::Result<()> {
    const EXT4_IOC_SHUTDOWN: libc::Ioctl = libc::_IOR::<u32>(b'X' as u32, 125);
    const WITHOUT_FLUSH: u32 = 2;
    // SAFETY: the request reads one u32 through the pointer; the descriptor is open as long as it is
    // borrowed.
    let code = unsafe { libc::ioctl(root.as_raw_fd(), EXT4_IOC_SHUTDOWN, &WITHOUT_FLUSH) };
    if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Moves all threads that a process has now to `cpus`.
pub(crate) fn pin_threads(pid: u32, cpus: &[usize]) -> io::Result<()> {
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        let thread = thread?.file_name();
        if let Some(Ok(thread)) = thread.to_str().map(str::parse) {
            pin(thread, cpus)?;
        }
    }
    Ok(())
}

/// Pauses or resumes a process that this program started.
pub(crate) fn set_paused(pid: u32, paused: bool) -> io::Result<()> {
    signal(pid, if paused { libc::SIGSTOP } else { libc::SIGCONT })
}

/// Sends SIGTERM to a process that this program started.
pub(crate) fn terminate(pid: u32) -> io::Result<()> {
    signal(pid, libc::SIGTERM)
}

fn signal(pid: u32, signal: i32) -> io::Result<()> {
    // SAFETY: kill takes two numbers and touches no memory of ours.
    let code = unsafe { libc::kill(pid as i32, signal) };
    if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// The CPU time of all threads of a process, including exited ones, in nanosecond resolution.
pub(crate) fn cpu_time(pid: u32) -> io::Result<Duration> {
    let mut clock = 0;
    // SAFETY: the call only writes to the variable whose address it gets, which outlives it.
    match unsafe { libc::clock_getcpuclockid(pid as i32, &raw mut clock) } {
        0 => clock_time(clock),
        _ => Err(io::Error::other(format!("failed to read the CPU time of process {pid}"))),
    }
}

/// CPU time of the calling thread, to the nanosecond.
pub(crate) fn thread_cpu_time() -> io::Result<Duration> {
    clock_time(libc::CLOCK_THREAD_CPUTIME_ID)
}

fn clock_time(clock: libc::clockid_t) -> io::Result<Duration> {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call only writes to the variable whose address it gets, which outlives it.
    match unsafe { libc::clock_gettime(clock, &raw mut time) } {
        0 => Ok(Duration::new(time.tv_sec as u64, time.tv_nsec as u32)),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Bytes that this process may still write to the filesystem of a directory.
pub(crate) fn free_bytes(dir: &std::path::Path) -> io::Result<u64> {
    let dir = std::fs::File::open(dir)?;
    // SAFETY: all zeros is a valid value of this plain structure.
    let mut facts: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: the call writes to `facts` alone, which outlives it.
    let failed = unsafe { libc::fstatvfs(dir.as_raw_fd(), &raw mut facts) } != 0;
    if failed { Err(io::Error::last_os_error()) } else { Ok(facts.f_bavail * facts.f_frsize) }
}

/// Raises the open file limit of this process and its children to the hard limit, and returns it.
pub(crate) fn raise_open_files_limit() -> io::Result<u64> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the calls write to and read from `limit` alone, which outlives them.
    let failed = unsafe {
        libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) != 0 || {
            limit.rlim_cur = limit.rlim_max;
            libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) != 0
        }
    };
    if failed { Err(io::Error::last_os_error()) } else { Ok(limit.rlim_cur) }
}

/// Waits until `socket` is readable, writable (if `writable` is set) or closed, or until `wait` has passed.
pub(crate) fn wait_ready(socket: &impl AsFd, writable: bool, wait: Duration) -> io::Result<()> {
    let events = if writable { libc::POLLIN | libc::POLLOUT } else { libc::POLLIN };
    poll(&mut [entry(socket, events)], wait)
}

/// Waits until one of `sockets` is readable or closed, or until `wait` has passed.
pub(crate) fn wait_any<'a, S: AsFd + 'a>(
    sockets: impl Iterator<Item = &'a S>,
    wait: Duration,
) -> io::Result<()> {
    let mut entries: Vec<libc::pollfd> = sockets.map(|socket| entry(socket, libc::POLLIN)).collect();
    poll(&mut entries, wait)
}

/// Like [`wait_any`], but returns which sockets are ready.
pub(crate) fn wait_which<const N: usize>(sockets: &[impl AsFd; N], wait: Duration) -> io::Result<[bool; N]> {
    let mut entries = sockets.each_ref().map(|socket| entry(socket, libc::POLLIN));
    poll(&mut entries, wait)?;
    Ok(entries.map(|entry| entry.revents != 0))
}

fn entry(socket: &impl AsFd, events: i16) -> libc::pollfd {
    libc::pollfd { fd: socket.as_fd().as_raw_fd(), events, revents: 0 }
}

fn poll(entries: &mut [libc::pollfd], wait: Duration) -> io::Result<()> {
    let wait = libc::timespec { tv_sec: wait.as_secs() as i64, tv_nsec: i64::from(wait.subsec_nanos()) };
    // SAFETY: the entries and the timespec live across the call; a null signal mask means "unchanged". The
    // callers borrow the sockets, so their descriptors stay open.
    let code =
        unsafe { libc::ppoll(entries.as_mut_ptr(), entries.len() as u64, &raw const wait, std::ptr::null()) };
    match code {
        0.. => Ok(()),
        _ => match io::Error::last_os_error() {
            error if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            error => Err(error),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pinned_thread_may_run_on_its_cpu_alone() {
        let last = *allowed_cpus().unwrap().last().unwrap();
        let seen = std::thread::spawn(move || {
            pin(0, &[last]).unwrap();
            allowed_cpus().unwrap()
        });
        assert_eq!(seen.join().unwrap(), vec![last]);
    }

    #[test]
    fn a_child_dies_with_the_thread_that_started_it() {
        let start = || {
            let mut command = Command::new("sleep");
            command.arg("3600");
            die_with_parent(&mut command);
            command.spawn().unwrap()
        };
        let mut child = std::thread::spawn(start).join().unwrap();
        use std::os::unix::process::ExitStatusExt;
        assert_eq!(child.wait().unwrap().signal(), Some(libc::SIGKILL));
    }

    #[test]
    fn a_paused_process_uses_no_cpu_time() {
        let mut child = Command::new("sh").args(["-c", "while :; do :; done"]).spawn().unwrap();
        let used = || cpu_time(child.id()).unwrap();
        while used() < Duration::from_millis(20) {}
        set_paused(child.id(), true).unwrap();
        // The signal may take a moment to arrive.
        let paused = || {
            let before = used();
            std::thread::sleep(Duration::from_millis(50));
            used() == before
        };
        while !paused() {}
        set_paused(child.id(), false).unwrap();
        let before = used();
        while used() == before {}
        child.kill().unwrap();
        child.wait().unwrap();
    }

    #[test]
    fn a_cpu_that_no_mask_can_name_is_refused() {
        assert!(pin(0, &[CPUS_MAX]).is_err());
    }
}
