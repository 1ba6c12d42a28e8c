//! The operations of `flumen tiering` and `flumen topic restore`, and their results. They travel as JSON.

use serde::{Deserialize, Serialize};

/// A request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// Sets the URL of the store, once every node has verified it. The result is a [`Status`].
    Set(String),
    /// The result is a [`Status`].
    Status,
    /// The result has an optional [`TierReport`] for each partition of a topic.
    Topic(String),
    /// Starts or continues a restore. The result is a [`RestoreProgress`].
    Restore(RestoreRequest),
    /// Like `Set`, although the store lacks records that the old one had.
    SetAcceptingLoss(String),
    /// Starts or continues a task. The result has a [`PartitionResult`] for each partition.
    Run {
        /// Identifies the run. Each of its requests has this number.
        number: u64,
        /// The task.
        task: Task,
        /// The topics, or none for all tiered ones.
        topics: Vec<String>,
    },
    /// The result has a [`StoredTopic`] for each topic at a URL, or in the cluster's store.
    List(Option<String>),
    /// Makes the cluster only read the store. The result is a [`Status`].
    Detach,
    /// Makes it upload and delete again. The result is a [`Status`].
    Attach {
        /// What another copy of the cluster has uploaded is given up.
        accept_loss: bool,
    },
}

/// What an operator asks of the leaders of some partitions.
#[derive(Clone, Debug, Serialize, Deserialize, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Task {
    /// Checks each object's index, and repairs what it can. With `true`, it reads all records too.
    Verify(bool),
    /// Uploads all records.
    Flush,
    /// Looks for the objects in the store at a URL.
    Compare(String),
}

/// The result of a task for one partition.
#[derive(
    Clone, Debug, Default, Serialize, Deserialize, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub struct TaskResult {
    /// The objects that were in order.
    pub intact: u64,
    /// The objects that were missing or corrupt.
    pub bad: u64,
    /// The first ranges of offsets that are in neither tier, each without its end.
    pub lost: Vec<(u64, u64)>,
    /// Why the task has failed.
    pub problem: Option<String>,
}

/// The state of a task for one partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PartitionResult {
    /// The topic's name.
    pub topic: String,
    /// The partition's number.
    pub partition: u32,
    /// The task has ended. Until then, a problem means that no leader responds.
    pub done: bool,
    /// Its result.
    #[serde(flatten)]
    pub result: TaskResult,
}

/// A topic's folder in a store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoredTopic {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: String,
    /// The id of its cluster.
    pub cluster: String,
    /// The partitions that have objects.
    pub partitions: u32,
}

/// The sizes and the health of some partitions.
#[derive(
    Clone, Copy, Debug, Default, Serialize, Deserialize, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub struct TierTotals {
    /// The bytes on the leaders' drives.
    pub local_bytes: u64,
    /// The bytes in the store.
    pub remote_bytes: u64,
    /// The bytes that are not uploaded.
    pub upload_lag_bytes: u64,
    /// How long the oldest bytes that are not uploaded have waited.
    pub upload_lag_ms: u64,
    /// The partitions whose last upload or deletion has failed.
    pub partitions_failing_uploads: u64,
    /// The partitions with a failed download in the last minute.
    pub partitions_failing_reads: u64,
}

impl TierTotals {
    /// Adds other partitions.
    pub fn add(&mut self, other: &TierTotals) {
        self.local_bytes += other.local_bytes;
        self.remote_bytes += other.remote_bytes;
        self.upload_lag_bytes += other.upload_lag_bytes;
        self.upload_lag_ms = self.upload_lag_ms.max(other.upload_lag_ms);
        self.partitions_failing_uploads += other.partitions_failing_uploads;
        self.partitions_failing_reads += other.partitions_failing_reads;
    }
}

/// The state of one partition.
#[derive(
    Clone, Debug, Default, Serialize, Deserialize, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub struct TierReport {
    /// The offset of the first local record.
    pub local_start: u64,
    /// The offset of the first record that is not uploaded.
    pub remote_end: u64,
    /// Its sizes.
    #[serde(flatten)]
    pub totals: TierTotals,
    /// Why an upload or a read fails.
    pub problem: Option<String>,
}

/// The state of a tiered topic.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TopicStatus {
    /// Its name.
    pub name: String,
    /// `remote.log.copy.disable`.
    pub paused: bool,
    /// The partitions that the totals leave out.
    pub partitions_unavailable: u64,
    /// Its sizes.
    #[serde(flatten)]
    pub totals: TierTotals,
    /// The first problem of a partition.
    pub problem: Option<String>,
}

/// Whether a node reaches the store.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Its id.
    pub node: u32,
    /// Why it does not.
    pub problem: Option<String>,
}

/// The state of the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Status {
    /// The store, if one is set.
    pub url: Option<String>,
    /// The nodes.
    pub nodes: Vec<NodeStatus>,
    /// The tiered topics that the user may see.
    pub topics: Vec<TopicStatus>,
    /// The cluster only reads the store.
    #[serde(default)]
    pub detached: bool,
    /// Why the whole cluster does not upload or delete.
    pub notice: Option<String>,
}

/// The arguments of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreRequest {
    /// The topic's name in the store.
    pub name: String,
    /// The name of the new topic.
    pub new_name: String,
    /// The store's URL.
    pub from: String,
    /// The topic's id, if the store has several of that name.
    pub id: Option<String>,
    /// The tag of the start whose uploads count, if a copy of the cluster has used the store.
    pub history: Option<String>,
    /// Changes of the stored settings.
    pub settings: Vec<(String, String)>,
    /// Objects that cannot be read are skipped.
    pub accept_loss: bool,
}

/// The offsets of a restored partition.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RestoredPartition {
    /// Its number.
    pub partition: u32,
    /// The log start offset.
    pub log_start: u64,
    /// The offset after the last restored record.
    pub end: u64,
    /// The ranges of offsets that were skipped, each without its end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<(u64, u64)>,
    /// It had no manifest, so the old topic may have uploaded more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_manifest: bool,
}

/// The state of a restore.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RestoreProgress {
    /// The topic exists now.
    pub done: bool,
    /// The bytes to copy.
    pub bytes: u64,
    /// The bytes that are copied.
    pub bytes_copied: u64,
    /// The topic's `retention.ms`, if it is limited.
    pub retention_ms: Option<u64>,
    /// The partitions.
    pub partitions: Vec<RestoredPartition>,
}
