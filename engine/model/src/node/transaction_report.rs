//! The state of a transactional id, as operators and admin clients see it.

use crate::ids::{RaftGroupId, UnixMillis};
use crate::node::transactions::ProducerEpoch;
use rkyv::{Archive, Deserialize, Serialize};

/// The state of a transactional id, with Kafka's names and numbers.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionStatus {
    /// The producer has not begun a transaction.
    Empty,
    /// A transaction is open.
    Ongoing,
    /// A transaction is committed, and some of its markers are not written.
    PrepareCommit,
    /// A transaction is aborted, and some of its markers are not written.
    PrepareAbort,
    /// The last transaction was committed.
    CompleteCommit,
    /// The last transaction was aborted.
    CompleteAbort,
}

impl TransactionStatus {
    /// All states, by number.
    pub const ALL: [TransactionStatus; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// Kafka's name.
    pub fn name(self) -> &'static str {
        ["Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort"]
            [self as usize]
    }
}

/// One transactional id in a listing.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct TransactionSummary {
    /// The transactional id.
    pub id: String,
    /// The transaction's state.
    pub status: TransactionStatus,
    /// Its producer.
    pub producer: ProducerEpoch,
    /// The producer's transaction timeout.
    pub timeout_ms: u32,
    /// The start of its oldest transaction that is open in some partition or group.
    pub started: Option<UnixMillis>,
    /// The time since then by the coordinator's clock, or 0.
    pub age_ms: u64,
}

/// One transactional id in detail.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct TransactionReport {
    /// The summary.
    pub summary: TransactionSummary,
    /// The partitions of the ongoing transaction.
    pub partitions: Vec<RaftGroupId>,
    /// The consumer groups in which it has offsets.
    pub groups: Vec<String>,
    /// The partitions that still lack the marker of an ended transaction.
    pub unmarked: Vec<RaftGroupId>,
}
