//! Kernel checks that run before an executor starts, because glommio's own errors are misleading and some
//! abort the process. Errors say exactly what to allow. Changes nothing.

use crate::real::{diagnostics, retry::retry_on_enomem};
use io_uring::{IoUring, Probe, opcode};
use std::io;

/// glommio refuses to start with less.
const MEMLOCK_BYTES_MIN: u64 = 512 * 1024;
/// The oldest supported kernel.
const LINUX: &str = "5.8";

/// The result of a successful preflight check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreflightReport {
    /// The kernel release, as printed by `uname -r`.
    pub kernel: String,
    /// The memlock limit in bytes; `u64::MAX` is unlimited.
    pub memlock_bytes: u64,
}

/// Checks the kernel, io_uring permissions, the required operations and the memlock limit. The error is one
/// sentence for the operator.
pub fn preflight() -> Result<PreflightReport, String> {
    let kernel = diagnostics::kernel_release();
    let entered = retry_on_enomem(|| IoUring::new(8)).and_then(|ring| ring.submit().map(|_| ring));
    let ring = entered.map_err(|e| diagnostics::explain(&e, &kernel, LINUX))?;
    let mut probe = Probe::new();
    ring.submitter().register_probe(&mut probe).map_err(|e| {
        format!("failed to list the io_uring operations of kernel {kernel} ({e}); use Linux {LINUX} or newer")
    })?;
    diagnostics::missing(&probe, &needed(), &kernel, LINUX)?;
    let memlock_bytes = memlock_bytes().map_err(|e| format!("failed to read the memlock limit: {e}"))?;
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
    // SAFETY: `limit` is valid for writes and outlives the call.
    if unsafe { libc::getrlimit(libc::RLIMIT_MEMLOCK, &mut limit) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(limit.rlim_cur)
}

/// All io_uring operations that glommio uses.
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
    fn preflight_passes_or_explains_why_not() {
        match preflight() {
            Ok(report) => assert!(report.memlock_bytes >= MEMLOCK_BYTES_MIN && !report.kernel.is_empty()),
            Err(text) => assert!(text.contains(':'), "{text}"),
        }
    }
}
