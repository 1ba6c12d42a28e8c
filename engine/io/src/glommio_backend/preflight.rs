//! What the kernel must offer, looked at before an executor starts: glommio's own complaints mislead, and some
//! end the process. Says exactly what to allow. Changes nothing.

use crate::real::{diagnostics, retry::retry_on_enomem};
use io_uring::{IoUring, Probe, opcode};
use std::io;

/// glommio refuses to start with less.
const MEMLOCK_BYTES_MIN: u64 = 512 * 1024;
/// The oldest kernel that will do.
const LINUX: &str = "5.8";

/// What the kernel offers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreflightReport {
    /// The kernel's release, as `uname -r` says it.
    pub kernel: String,
    /// The memlock limit in bytes; `u64::MAX` is unlimited.
    pub memlock_bytes: u64,
}

/// Looks at the kernel, the right to use io_uring, the operations that the host needs and the memlock limit.
/// The error is one sentence for the operator.
pub fn preflight() -> Result<PreflightReport, String> {
    let kernel = diagnostics::kernel_release();
    let entered = retry_on_enomem(|| IoUring::new(8)).and_then(|ring| ring.submit().map(|_| ring));
    let ring = entered.map_err(|e| diagnostics::explain(&e, &kernel, LINUX))?;
    let mut probe = Probe::new();
    ring.submitter().register_probe(&mut probe).map_err(|e| {
        format!("kernel {kernel} does not list its io_uring operations ({e}): use Linux {LINUX} or newer")
    })?;
    diagnostics::missing(&probe, &needed(), &kernel, LINUX)?;
    let memlock_bytes = memlock_bytes().map_err(|e| format!("cannot read the memlock limit: {e}"))?;
    if memlock_bytes < MEMLOCK_BYTES_MIN {
        return Err(format!(
            "the memlock limit is {memlock_bytes} bytes and must be at least {MEMLOCK_BYTES_MIN}: set \
             LimitMEMLOCK=infinity in the systemd unit, or `ulimit -l 8192` before the start"
        ));
    }
    Ok(PreflightReport { kernel, memlock_bytes })
}

/// The memlock limit in bytes; `u64::MAX` is unlimited.
pub(super) fn memlock_bytes() -> io::Result<u64> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `limit` is a valid place for the answer and outlives the call.
    if unsafe { libc::getrlimit(libc::RLIMIT_MEMLOCK, &mut limit) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(limit.rlim_cur)
}

/// Every operation that glommio asks the kernel for.
fn needed() -> [(&'static str, u8); 23] {
    [
        ("NOP", opcode::Nop::CODE),
        ("READV", opcode::Readv::CODE),
        ("WRITEV", opcode::Writev::CODE),
        ("FSYNC", opcode::Fsync::CODE),
        ("READ_FIXED", opcode::ReadFixed::CODE),
        ("WRITE_FIXED", opcode::WriteFixed::CODE),
        ("POLL_ADD", opcode::PollAdd::CODE),
        ("POLL_REMOVE", opcode::PollRemove::CODE),
        ("SENDMSG", opcode::SendMsg::CODE),
        ("RECVMSG", opcode::RecvMsg::CODE),
        ("TIMEOUT", opcode::Timeout::CODE),
        ("TIMEOUT_REMOVE", opcode::TimeoutRemove::CODE),
        ("ACCEPT", opcode::Accept::CODE),
        ("LINK_TIMEOUT", opcode::LinkTimeout::CODE),
        ("CONNECT", opcode::Connect::CODE),
        ("FALLOCATE", opcode::Fallocate::CODE),
        ("OPENAT", opcode::OpenAt::CODE),
        ("CLOSE", opcode::Close::CODE),
        ("STATX", opcode::Statx::CODE),
        ("READ", opcode::Read::CODE),
        ("WRITE", opcode::Write::CODE),
        ("SEND", opcode::Send::CODE),
        ("RECV", opcode::Recv::CODE),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_kernel_passes_or_is_told_why_not() {
        match preflight() {
            Ok(report) => assert!(report.memlock_bytes >= MEMLOCK_BYTES_MIN && !report.kernel.is_empty()),
            Err(text) => assert!(text.contains(':'), "{text}"),
        }
    }
}
