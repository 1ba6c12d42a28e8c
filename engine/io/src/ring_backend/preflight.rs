//! What the kernel must offer, tried before a core starts. Says exactly what to allow. Changes nothing.

use crate::real::{diagnostics, retry::retry_on_enomem};
use io_uring::{IoUring, Probe, opcode};
use std::io;

/// The oldest kernel that will do.
const LINUX: &str = "5.19";
/// Operations that leave with one system call; what does not fit costs another one.
const SUBMISSIONS: u32 = 256;
/// Answers that wait in memory that we share with the kernel; it keeps what does not fit.
const COMPLETIONS: u32 = 4096;

/// What the kernel offers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreflightReport {
    /// The kernel's release, as `uname -r` says it.
    pub kernel: String,
    /// The kernel leaves its part of the work to the core's own thread, at the moment that suits it (Linux 6.1).
    pub deferred: bool,
}

/// Looks at the kernel, the right to use io_uring and the operations that the host needs. Memory that must be locked
/// is none of them. The error is one sentence for the operator.
pub fn preflight() -> Result<PreflightReport, String> {
    let kernel = diagnostics::kernel_release();
    // A filter may allow to make a ring and forbid to enter it.
    let entered = ring().and_then(|(uring, deferred)| uring.submit().map(|_| (uring, deferred)));
    let (uring, deferred) = entered.map_err(|e| match e.raw_os_error() {
        Some(libc::EINVAL) => format!("kernel {kernel} is too old for this host: use Linux {LINUX} or newer"),
        _ => diagnostics::explain(&e, &kernel, LINUX),
    })?;
    let mut probe = Probe::new();
    uring.submitter().register_probe(&mut probe).map_err(|e| {
        format!("kernel {kernel} does not list its io_uring operations ({e}): use Linux {LINUX} or newer")
    })?;
    diagnostics::missing(&probe, &needed(), &kernel, LINUX)?;
    Ok(PreflightReport { kernel, deferred })
}

/// A ring for this thread, and whether it is of the better kind.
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

/// Every operation that this host asks the kernel for.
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
