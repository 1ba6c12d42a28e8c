//! Counters of a driver's rare code paths, which are not visible from outside. No behavior may depend on
//! them.

/// Counts since the driver was created, for metrics and for tests that must know that a rule was exercised.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Messages that Raft batched incorrectly, and that were dropped.
    pub messages_malformed: u32,
    /// Messages that had to wait for a write.
    pub messages_held: u32,
    /// Messages dropped as misrouted or invalid, or because a snapshot was not durable yet.
    pub messages_dropped: u32,
    /// Terms adopted from the sender of a pre-vote.
    pub terms_adopted: u32,
    /// Snapshots that timed out without a response or a report.
    pub snapshots_timed_out: u32,
    /// Times that the leader stepped down because a change removed its vote.
    pub step_downs: u32,
    /// Ticks that did not count because a snapshot or a sole voter's log was not durable.
    pub ticks_held: u32,
    /// Campaigns and vote responses that were held back for the same reasons.
    pub elections_held: u32,
    /// Fetch results that no longer matched the log.
    pub fetches_rejected: u32,
}
