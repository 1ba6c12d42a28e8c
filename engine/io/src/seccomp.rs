//! Test helpers that run tests again with forbidden system calls. The contract tests include this file by its
//! path.

use crate::skip::skip;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, Output};

/// Runs this test binary with the arguments, in a process whose `calls` fail with the given errors.
pub(crate) fn passes_without(calls: &[(libc::c_long, libc::c_int)], arguments: &[&str]) {
    let mut command = Command::new(std::env::current_exe().unwrap());
    forbid(&mut command, calls);
    match command.args(arguments).output() {
        Ok(output) => passes(&output),
        Err(error) => skip(&format!("this machine does not allow a seccomp filter: {error}")),
    }
}

/// Asserts that a test binary ran at least one test, and succeeded.
pub(crate) fn passes(output: &Output) {
    let output_text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !output_text.contains(" 0 passed"), "{output_text}");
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
    // SAFETY: between fork and exec the closure makes two system calls; it takes no lock and allocates
    // nothing.
    unsafe { command.pre_exec(install) };
}
