//! CPU affinity: the CPUs that a thread may use, and the confinement of threads to some of them.

use std::io;

/// The CPUs that the calling thread may run on, in order.
pub fn cpus_allowed() -> io::Result<Vec<usize>> {
    let set = own_set()?;
    // SAFETY: all indexes are below the size of the set.
    Ok((0..libc::CPU_SETSIZE as usize).filter(|cpu| unsafe { libc::CPU_ISSET(*cpu, &set) }).collect())
}

/// The CPUs that a thread of this process can be pinned to. The affinity mask does not limit that, but a cpuset
/// does.
pub fn cpus_pinnable() -> io::Result<Vec<usize>> {
    // The kernel has no query for this. It reduces a requested mask to those CPUs.
    let probe = std::thread::Builder::new().spawn(|| {
        // Where that call is forbidden, the unchanged mask is the answer.
        let _ = confine(0, &Vec::from_iter(0..libc::CPU_SETSIZE as usize));
        cpus_allowed()
    })?;
    probe.join().map_err(|_| io::Error::other("the thread that probes the CPUs panicked"))?
}

/// Confines all threads of this process, and so the threads that they start. A core still pins itself to its
/// own CPU.
pub fn confine_process(cpus: &[usize]) -> io::Result<()> {
    confine(0, cpus)?;
    for entry in std::fs::read_dir("/proc/self/task")? {
        let Some(thread) = entry?.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        match confine(thread, cpus) {
            Err(error) if error.raw_os_error() == Some(libc::ESRCH) => {}
            confined => confined?,
        }
    }
    Ok(())
}

/// Pins the calling thread to one of [`cpus_pinnable`].
pub(crate) fn pin(cpu: usize) -> io::Result<()> {
    affinity::set_thread_affinity([cpu])
        .map_err(|e| io::Error::other(format!("failed to pin this thread to CPU {cpu}: {e}")))
}

/// The affinity mask of the calling thread.
pub(crate) fn own_set() -> io::Result<libc::cpu_set_t> {
    let mut set = empty_set();
    // SAFETY: the pointer and size describe `set`, which outlives the call.
    match unsafe { libc::sched_getaffinity(0, size_of_val(&set), &mut set) } {
        0 => Ok(set),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Thread 0 is the calling thread.
fn confine(thread: libc::pid_t, cpus: &[usize]) -> io::Result<()> {
    let mut set = empty_set();
    for &cpu in cpus.iter().filter(|cpu| **cpu < libc::CPU_SETSIZE as usize) {
        // SAFETY: the index is below the size of the set.
        unsafe { libc::CPU_SET(cpu, &mut set) };
    }
    // SAFETY: the pointer and size describe `set`, which outlives the call.
    match unsafe { libc::sched_setaffinity(thread, size_of_val(&set), &set) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

fn empty_set() -> libc::cpu_set_t {
    // SAFETY: all zeros is a valid, empty CPU set.
    unsafe { std::mem::zeroed() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_can_be_pinned_outside_its_mask() {
        let all = cpus_allowed().unwrap();
        let first = all[0];
        let pinned = std::thread::spawn(move || {
            pin(first).unwrap();
            (cpus_pinnable().unwrap(), cpus_allowed().unwrap())
        });
        let (pinnable, allowed) = pinned.join().unwrap();
        assert!(all.iter().all(|cpu| pinnable.contains(cpu)), "{pinnable:?}");
        assert_eq!(allowed, [first], "the probe must not change the caller's mask");
    }
}
