//! The requests of mirrors.

use flumen_engine::metadata::MirrorSource;
use flumen_engine::share_partitions::FinishedPage;
use flumen_model::{Offset, RaftGroupId};
use rkyv::{Archive, Deserialize, Serialize};

/// An operator's request to the controller. It and its response are the JSON of the native protocol.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct MirrorAdmin(pub String);

/// Checks that a node can log in at a source.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct CheckSource(pub MirrorSource);

/// Requests the state of mirrored partitions from their leader.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct DescribeCopies {
    /// The partitions.
    pub raft_groups: Vec<RaftGroupId>,
    /// Whether the partitions that have stopped at records which the source has deleted skip them.
    pub accept_loss: bool,
}

/// The state of a mirrored partition.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default)]
pub struct CopyReport {
    /// The log start offset.
    pub log_start: Offset,
    /// The high watermark.
    pub end: Offset,
    /// The source's high watermark, if this leader has seen it.
    pub source_end: Option<Offset>,
    /// The leader epoch of the broker that reports it.
    pub source_epoch: i32,
    /// How long ago that was last requested with success.
    pub age_ms: u64,
    /// How long it had not moved by then.
    pub quiet_ms: u64,
    /// How long ago the copy was last complete.
    pub lag_ms: u64,
    /// A transaction is open here or at the source.
    pub has_open_transaction: bool,
    /// Why the last fetch has failed.
    pub problem: Option<String>,
    /// The problem with the fetches is more than a short interruption.
    pub is_stopped: bool,
    /// The generation of the link that was promoted, and where its copy has ended.
    pub promoted: Option<(u64, Offset)>,
}

/// Requests a queue's finished jobs for a standby.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct ReadFinishedJobs {
    /// The partition.
    pub raft_group: RaftGroupId,
    /// The page has the last ranges that begin below this offset.
    pub before: Offset,
}

/// Stores the jobs that the source of a mirrored queue has finished. The response is that of
/// [`FinishedPage::store`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct StoreFinishedJobs {
    /// The partition.
    pub raft_group: RaftGroupId,
    /// The jobs.
    pub page: FinishedPage,
}
