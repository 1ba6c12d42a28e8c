//! The NUMA policy of a core's memory. By default a page comes from the node of the thread that touches it first,
//! and a helper thread faults in most of a core's cache.

use libc::{c_int, c_uint, c_ulong};
use std::ops::Range;
use std::ptr::null_mut;

/// The most NUMA nodes that Linux supports.
const NODES_MAX: usize = 1024;
const WORD_BITS: usize = c_ulong::BITS as usize;

/// Makes a range of a mapping prefer the NUMA node of the calling thread's CPU. A full node is no error: the pages
/// then come from another. It does nothing if the operator has set a policy, or if the kernel refuses.
pub(crate) fn prefer_local_node(range: &Range<usize>) {
    if cfg!(miri) || policy(None) != Some(libc::MPOL_DEFAULT) {
        return;
    }
    let Some(node) = current_node().filter(|node| *node < NODES_MAX) else { return };
    let mut mask = [0 as c_ulong; NODES_MAX / WORD_BITS];
    mask[node / WORD_BITS] = 1 << (node % WORD_BITS);
    let mode = libc::MPOL_PREFERRED as c_ulong;
    // SAFETY: the kernel reads one bit less than the given count from `mask`, and a policy changes no contents.
    unsafe {
        libc::syscall(libc::SYS_mbind, range.start, range.len(), mode, mask.as_ptr(), NODES_MAX + 1, 0_usize)
    };
}

/// The policy of the memory at an address, or that of the calling thread.
pub(crate) fn policy(address: Option<usize>) -> Option<c_int> {
    /// MPOL_F_ADDR.
    const OF_ADDRESS: usize = 2;
    let mut mode: c_int = 0;
    let (address, flags) = address.map_or((0, 0), |address| (address, OF_ADDRESS));
    let no_mask = null_mut::<c_ulong>();
    // SAFETY: the kernel writes only `mode`.
    let result =
        unsafe { libc::syscall(libc::SYS_get_mempolicy, &raw mut mode, no_mask, 0_usize, address, flags) };
    (result == 0).then_some(mode)
}

fn current_node() -> Option<usize> {
    let mut node: c_uint = 0;
    let unused = null_mut::<c_uint>();
    // SAFETY: the kernel writes only `node`.
    let result = unsafe { libc::syscall(libc::SYS_getcpu, unused, &raw mut node, unused) };
    (result == 0).then_some(node as usize)
}
