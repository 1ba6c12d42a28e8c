//! Kernel checks that run before a core starts. Errors say exactly what to allow. Changes nothing.

use crate::real::{diagnostics, retry::retry_on_enomem};
use io_uring::{IoUring, Probe, opcode};
use std::io;

/// The oldest supported kernel.
const LINUX: &str = "5.19";
/// The size of the submission queue. More operations need another system call.
const SUBMISSIONS: u32 = 256;
/// The size of the completion queue. The kernel buffers any overflow.
const COMPLETIONS: u32 = 4096;

/// The result of a successful preflight check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreflightReport {
    /// The kernel release, as printed by `uname -r`.
    pub kernel: String,
    /// Whether `IORING_SETUP_DEFER_TASKRUN` (Linux 6.1) is available, which runs completion work on the
    /// core's own thread when it polls.
    pub deferred: bool,
}

/// Checks the kernel, io_uring permissions and the required operations. This backend needs no locked memory.
/// The error is one sentence for the operator.
pub fn preflight() -> Result<PreflightReport, String> {
    let kernel = diagnostics::kernel_release();
    // A seccomp filter may allow `io_uring_setup` but forbid `io_uring_enter`.
    let entered = ring().and_then(|(uring, deferred)| uring.submit().map(|_| (uring, deferred)));
    let (uring, deferred) = entered.map_err(|e| match e.raw_os_error() {
        Some(libc::EINVAL) => {
            format!("kernel {kernel} is too old for this I/O backend; use Linux {LINUX} or newer")
        }
        _ => diagnostics::explain(&e, &kernel, LINUX),
    })?;
    let mut probe = Probe::new();
    uring.submitter().register_probe(&mut probe).map_err(|e| {
        format!("failed to list the io_uring operations of kernel {kernel} ({e}); use Linux {LINUX} or newer")
    })?;
    diagnostics::missing(&probe, &needed(), &kernel, LINUX)?;
    Ok(PreflightReport { kernel, deferred })
}

/// Creates a ring for this thread. Also returns whether it uses deferred task work.
pub(super) fn ring() -> io::Result<(IoUring, bool)> {
    let mut builder = IoUring::builder();
    builder.setup_cqsize(COMPLETIONS).setup_submit_all().setup_taskrun_flag();
    let deferred = || builder.clone().setup_single_issuer().setup_defer_taskrun().build(SUBMISSIONS);
    match retry_on_enomem(deferred) {
        Ok(uring) => Ok((uring, true)),
        Err(e) if e.raw_os_error() == Some(libc::EINVAL) => {
            let cooperative = builder.clone().setup_coop_taskrun().build(SUBMISSIONS);
            cooperative.map(|uring| (uring, false))
        }
        Err(e) => Err(e),
    }
}

/// All io_uring operations that this backend uses.
fn needed() -> [(&'static str, u8); 8] {
    [
        ("FSYNC", opcode::Fsync::CODE),
        ("POLL_ADD", opcode::PollAdd::CODE),
        ("ASYNC_CANCEL", opcode::AsyncCancel::CODE),
        ("FALLOCATE", opcode::Fallocate::CODE),
        ("READ", opcode::Read::CODE),
        ("WRITE", opcode::Write::CODE),
        ("RENAMEAT", opcode::RenameAt::CODE),
        ("UNLINKAT", opcode::UnlinkAt::CODE),
    ]
}
