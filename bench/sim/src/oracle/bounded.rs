//! Invariant: memory and recovery are bounded. A node's memory is bounded by its limits, and the bytes it
//! reads before serving by the size of its journals. Neither depends on the amount of stored data.

use super::invariant::{Findings, Invariant};
use std::time::Duration;

/// The limit as a percentage of the journal size. The journal is read twice, and up to the same amount of
/// referenced data once; file headers and the newest segment blocks come on top.
const READ_PERCENT_MAX: u64 = 350;
/// The limit on simulated time from start to readiness, without disk or clock faults.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(5);

/// The cost of a node's recovery.
#[derive(Clone, Copy, Debug)]
pub struct Recovery {
    /// The bytes read.
    pub bytes_read: u64,
    /// The total size of its journals.
    pub journal_bytes: u64,
    /// The duration.
    pub took: Duration,
    /// No fault slowed the disk, the clock or the cores.
    pub unhindered: bool,
}

/// A shard's reported memory use.
#[derive(Clone, Copy, Debug)]
pub struct Memory {
    /// The bytes of batches in memory.
    pub cached_bytes: u64,
    /// The bytes that its limits allow: the cache, appends in flight, and journal data not yet flushed to
    /// segments.
    pub allowed_bytes: u64,
}

pub(super) fn recovery(recovery: &Recovery, findings: &mut Findings) {
    let Recovery { bytes_read, journal_bytes, took, unhindered } = *recovery;
    if bytes_read * 100 > READ_PERCENT_MAX * journal_bytes {
        let what = format!("a recovery read {bytes_read} bytes; its journals have {journal_bytes}");
        findings.report(Invariant::BoundedResources, what);
    }
    if unhindered && took > RECOVERY_TIME_MAX {
        findings.report(
            Invariant::BoundedResources,
            format!("a recovery took {took:?} without any fault to slow it"),
        );
    }
}

pub(super) fn memory(memory: &Memory, findings: &mut Findings) {
    if memory.cached_bytes > memory.allowed_bytes {
        let what = format!(
            "a shard holds {} bytes of batches; its limits allow {}",
            memory.cached_bytes, memory.allowed_bytes
        );
        findings.report(Invariant::BoundedResources, what);
    }
}
