//! The health of a partition. Its leader computes it, and every command, console page and metric shows that
//! result.

use flumen_model::NodeId;
use std::collections::BTreeMap;

/// The most severe condition of a partition, ordered from the best to the worst. The protocols carry its
/// name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(from = "String", into = "String")]
pub enum PartitionStatus {
    /// It accepts writes, and all replicas are in sync.
    Healthy,
    /// It is healthy, and a reassignment is in progress.
    Reassigning,
    /// It is served by a node of another release, which reports no status that this release knows.
    Unknown,
    /// Records in the object store cannot be read. It allows restarts, so it must hide none of the following.
    Unreadable,
    /// A replica is outside the ISR.
    UnderReplicated,
    /// It rejects writes, because the queue has reached `retention.bytes`.
    QueueFull,
    /// It rejects writes that need `min.insync.replicas`.
    UnderMinIsr,
    /// It rejects writes, because too few followers store them.
    NotCommitting,
    /// It rejects writes, because the leader's disk is full.
    Full,
    /// It is read-only up to its corrupt records.
    Corrupt,
    /// No reachable leader serves it.
    Unavailable,
}

impl PartitionStatus {
    /// The values that a serving leader reports.
    pub const SERVED: [Self; 9] = [
        Self::Healthy,
        Self::Reassigning,
        Self::Unreadable,
        Self::UnderReplicated,
        Self::QueueFull,
        Self::UnderMinIsr,
        Self::NotCommitting,
        Self::Full,
        Self::Corrupt,
    ];

    /// Its name in the protocols, in JSON and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Reassigning => "reassigning",
            Self::Unknown => "unknown",
            Self::Unreadable => "unreadable",
            Self::UnderReplicated => "under_replicated",
            Self::QueueFull => "queue_full",
            Self::UnderMinIsr => "under_min_isr",
            Self::NotCommitting => "not_committing",
            Self::Full => "full",
            Self::Corrupt => "corrupt",
            Self::Unavailable => "unavailable",
        }
    }
}

impl From<String> for PartitionStatus {
    fn from(name: String) -> Self {
        Self::SERVED
            .into_iter()
            .chain([Self::Unavailable])
            .find(|one| one.name() == name)
            .unwrap_or(Self::Unknown)
    }
}

impl From<PartitionStatus> for String {
    fn from(status: PartitionStatus) -> String {
        status.name().to_owned()
    }
}

/// A leader's report on one partition. Its layout is part of the RPC protocol.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Debug)]
pub struct HealthReport {
    /// The name of its [`PartitionStatus`].
    pub status: String,
    /// The nodes of the ISR, sorted.
    pub isr: Vec<NodeId>,
}

/// Numbers of partitions by status, without zeros.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct StatusCounts(BTreeMap<PartitionStatus, usize>);

impl StatusCounts {
    /// Counts partitions.
    pub fn add(&mut self, status: PartitionStatus, partitions: usize) {
        if partitions > 0 {
            *self.0.entry(status).or_default() += partitions;
        }
    }

    /// Adds other counts.
    pub fn merge(&mut self, other: &StatusCounts) {
        other.0.iter().for_each(|(status, partitions)| self.add(*status, *partitions));
    }

    /// Gives a status to those of `total` partitions that are not counted yet.
    pub fn add_rest(&mut self, status: PartitionStatus, total: usize) {
        self.add(status, total.saturating_sub(self.0.values().sum()));
    }

    /// The number of partitions with a status.
    pub fn get(&self, status: PartitionStatus) -> usize {
        self.0.get(&status).copied().unwrap_or(0)
    }

    /// The status of a topic with these partitions.
    pub fn worst(&self) -> PartitionStatus {
        self.0.keys().next_back().copied().unwrap_or(PartitionStatus::Unknown)
    }
}
