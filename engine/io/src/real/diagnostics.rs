//! Diagnostics for io_uring startup failures, which tell the operator what to allow. Changes nothing.

use io_uring::Probe;
use std::io;

const DISABLED_SYSCTL: &str = "/proc/sys/kernel/io_uring_disabled";

/// Explains a failure to create a ring. `linux` is the oldest supported kernel release.
pub(crate) fn explain(e: &io::Error, kernel: &str, linux: &str) -> String {
    match e.raw_os_error() {
        Some(libc::ENOSYS) => format!(
            "kernel {kernel} offers no io_uring, or a seccomp filter hides it: use Linux {linux} or newer \
             and allow the system calls io_uring_setup, io_uring_enter and io_uring_register (in containers: \
             the seccomp profile)"
        ),
        Some(libc::EPERM | libc::EACCES) => match disabled_by_sysctl() {
            Some(level) => format!(
                "io_uring is switched off by the sysctl kernel.io_uring_disabled = {level}: set it to 0, or \
                 to 1 and put this user into the group named by kernel.io_uring_group"
            ),
            None => {
                "io_uring is forbidden, by a seccomp filter or a security module: allow the system calls \
                io_uring_setup, io_uring_enter and io_uring_register (in containers: the seccomp profile)"
                    .to_owned()
            }
        },
        Some(libc::ENOMEM) => "there is not enough lockable memory for a ring: set LimitMEMLOCK=infinity in \
            the systemd unit, or `ulimit -l 8192` before the start"
            .to_owned(),
        Some(libc::EMFILE | libc::ENFILE) => {
            "no file descriptor is left for a ring: raise LimitNOFILE".to_owned()
        }
        _ => format!("failed to start io_uring on kernel {kernel}: {e}"),
    }
}

/// Fails if the kernel lacks any of the required operations.
pub(crate) fn missing(probe: &Probe, needed: &[(&str, u8)], kernel: &str, linux: &str) -> Result<(), String> {
    let missing: Vec<&str> =
        needed.iter().filter(|(_, code)| !probe.is_supported(*code)).map(|(name, _)| *name).collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(format!(
        "kernel {kernel} lacks the io_uring operations {}: use Linux {linux} or newer",
        missing.join(", ")
    ))
}

fn disabled_by_sysctl() -> Option<String> {
    let text = std::fs::read_to_string(DISABLED_SYSCTL).ok()?;
    let level = text.trim();
    (level != "0").then(|| level.to_owned())
}

/// The kernel release, as printed by `uname -r`.
pub(crate) fn kernel_release() -> String {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease");
    release.map_or_else(|_| "of unknown release".to_owned(), |text| text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setup_failure_names_its_remedy() {
        let says = |errno: i32, what: &str| {
            let text = explain(&io::Error::from_raw_os_error(errno), "6.0", "6.1");
            assert!(text.contains(what), "{text}");
        };
        says(libc::ENOSYS, "io_uring_setup");
        says(libc::ENOMEM, "LimitMEMLOCK");
        says(libc::EMFILE, "LimitNOFILE");
        says(libc::EINVAL, "6.0");
    }
}
