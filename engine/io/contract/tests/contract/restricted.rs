//! Contract tests in restricted environments: filesystems without direct I/O or fallocate, and a kernel that
//! rejects `pwritev2` and io_uring. Each test reruns this binary in its own mount namespace or under its own
//! seccomp filter. If the machine does not allow that, the test prints a note and is skipped.

use crate::seccomp::{passes, passes_without};
use crate::skip::skip;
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
            command.args([format!("{backend}::files"), format!("{backend}::names::a")]);
        }
        command.stdin(Stdio::null()).output()
    };
    if !run("true").is_ok_and(|mounted| mounted.status.success()) {
        return skip(&format!("this machine does not allow: {mount}"));
    }
    passes(&run("TMPDIR=\"$DISK\" exec \"$0\" \"$@\"").unwrap());
}

#[test]
fn files_work_without_fallocate() {
    files_hold_on(WITHOUT_RESERVATION);
}

#[test]
fn files_work_without_direct_io() {
    files_hold_on(WITHOUT_BOTH);
}

#[test]
fn a_forbidden_io_uring_enter_is_detected_before_a_core_starts() {
    passes_without(
        &[(libc::SYS_io_uring_enter, libc::EPERM)],
        &["--exact", "restricted::child_without_entry", "--ignored"],
    );
}

#[test]
#[ignore = "the test above runs it, under its filter"]
fn child_without_entry() {
    for refusal in [flumen_io::ring_backend::preflight().err(), flumen_io::glommio_backend::preflight().err()]
    {
        assert!(refusal.unwrap().contains("io_uring_enter"));
    }
    assert!(flumen_io::io_uring_unavailable_reason().is_some());
}

#[test]
fn the_plain_backend_needs_neither_io_uring_nor_pwritev2() {
    passes_without(
        &[(libc::SYS_io_uring_setup, libc::EPERM), (libc::SYS_pwritev2, libc::EOPNOTSUPP)],
        &["on_plain::"],
    );
}

#[test]
fn files_work_without_huge_pages_or_prefaulting() {
    passes_without(&[(libc::SYS_madvise, libc::EINVAL)], &["on_plain::files"]);
}
