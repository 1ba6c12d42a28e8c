//! Contract tests in restricted environments: filesystems without direct I/O or fallocate, and a kernel that
//! rejects `pwritev2` and io_uring. Each test reruns this binary in its own mount namespace or under its own
//! seccomp filter. If the machine does not allow that, the test prints a note and is skipped.

#![allow(clippy::print_stderr)]

use crate::skip::skip;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

/// Mounts at `$DISK`; `$IMAGE` is a scratch file.
const WITHOUT_RESERVATION: &str =
    "truncate -s 256M \"$IMAGE\" && mkfs.ext3 -q \"$IMAGE\" && mount -o loop \"$IMAGE\" \"$DISK\"";
const WITHOUT_BOTH: &str = "mount -t ramfs none \"$DISK\"";

/// Runs the file and directory tests for each real backend on the filesystem that `mount` mounts.
fn files_hold_on(mount: &str) {
    let place = tempfile::tempdir().unwrap();
    std::fs::create_dir(place.path().join("disk")).unwrap();
    let run = |then: &str| {
        let mut command = Command::new("unshare");
        command.args(["--mount", "--propagation", "private", "sh", "-c", &format!("{mount} && {then}")]);
        command.env("DISK", place.path().join("disk")).env("IMAGE", place.path().join("image"));
        command.arg(std::env::current_exe().unwrap());
        for backend in ["on_ring", "on_plain", "on_glommio"] {
            command.args([format!("contract::{backend}::files"), format!("contract::{backend}::names::a")]);
        }
        command.stdin(Stdio::null()).output()
    };
    if !run("true").is_ok_and(|mounted| mounted.status.success()) {
        return skip(&format!("this machine does not allow: {mount}"));
    }
    passes(&run("TMPDIR=\"$DISK\" exec \"$0\" \"$@\"").unwrap());
}

fn passes(output: &std::process::Output) {
    let output_text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !output_text.contains(" 0 passed"), "{output_text}");
}

#[test]
fn files_work_without_fallocate() {
    files_hold_on(WITHOUT_RESERVATION);
}

#[test]
fn files_work_without_direct_io() {
    files_hold_on(WITHOUT_BOTH);
}

/// A BPF instruction. A failed comparison skips `jf` instructions.
const fn step(code: u32, k: u32, jf: u8) -> libc::sock_filter {
    libc::sock_filter { code: code as u16, jt: 0, jf, k }
}

/// Makes these system calls fail with the given errors in the process that `command` starts.
fn forbid(command: &mut Command, calls: &[(libc::c_long, libc::c_int)]) {
    const NONE: libc::c_ulong = 0;
    // The system call number is the first word of `seccomp_data`.
    let mut steps = vec![step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0)];
    for (call, errno) in calls {
        steps.push(step(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, *call as u32, 1));
        steps.push(step(libc::BPF_RET | libc::BPF_K, libc::SECCOMP_RET_ERRNO | *errno as u32, 0));
    }
    steps.push(step(libc::BPF_RET | libc::BPF_K, libc::SECCOMP_RET_ALLOW, 0));
    let install = move || {
        let filter = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_ptr().cast_mut() };
        // SAFETY: the kernel only reads the filter and its instructions, which outlive the calls.
        let failed = unsafe {
            libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1 as libc::c_ulong, NONE, NONE, NONE) != 0
                || libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const filter) != 0
        };
        if failed { Err(io::Error::last_os_error()) } else { Ok(()) }
    };
    // SAFETY: between fork and exec the closure makes two system calls; it takes no lock and allocates nothing.
    unsafe { command.pre_exec(install) };
}

#[test]
fn a_forbidden_io_uring_enter_is_detected_before_a_core_starts() {
    let mut command = Command::new(std::env::current_exe().unwrap());
    forbid(&mut command, &[(libc::SYS_io_uring_enter, libc::EPERM)]);
    command.args(["--exact", "contract::restricted::child_without_entry", "--ignored"]);
    passes(&command.output().unwrap());
}

#[test]
#[ignore = "the test above runs it, under its filter"]
fn child_without_entry() {
    for refusal in [crate::ring_backend::preflight().err(), crate::glommio_backend::preflight().err()] {
        assert!(refusal.unwrap().contains("io_uring_enter"));
    }
    assert!(crate::io_uring_unavailable_reason().is_some());
}

#[test]
fn the_plain_backend_needs_neither_io_uring_nor_pwritev2() {
    let mut command = Command::new(std::env::current_exe().unwrap());
    forbid(&mut command, &[(libc::SYS_io_uring_setup, libc::EPERM), (libc::SYS_pwritev2, libc::EOPNOTSUPP)]);
    passes(&command.arg("contract::on_plain::").output().unwrap());
}

#[test]
fn files_work_without_huge_pages_or_prefaulting() {
    let mut command = Command::new(std::env::current_exe().unwrap());
    forbid(&mut command, &[(libc::SYS_madvise, libc::EINVAL)]);
    match command.args(["executor::arena", "contract::on_plain::files"]).output() {
        Ok(output) => passes(&output),
        Err(error) => skip(&format!("this machine does not allow a seccomp filter: {error}")),
    }
}
