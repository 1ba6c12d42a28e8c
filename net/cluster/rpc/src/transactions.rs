//! The requests of transactions: to the transaction coordinator, and to the leaders of partitions.

use flumen_engine::groups::{CommitOffsets, CommittedOffset, FetchOffsets};
use flumen_model::node::transactions::{Decision, ProducerEpoch, TransactionNumber};
use flumen_model::{PartitionNumber, RaftGroupId, TopicId};
use rkyv::{Archive, Deserialize, Serialize};

/// Gives a transactional id a new producer epoch, and aborts its transaction. Responds once all markers of
/// the id's earlier transactions are written.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct InitTransactions {
    /// The transactional id.
    pub id: String,
    /// The timeout of the producer's transactions.
    pub timeout_ms: u32,
    /// The producer that requests a new epoch for itself; `None` for a new instance.
    pub current: Option<ProducerEpoch>,
}

/// Adds partitions to a producer's transaction, which begins if needed. Responds once they have the markers
/// of the producer's earlier transactions.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct AddToTransaction {
    /// The transactional id. A native batch has only a producer id.
    pub id: Option<String>,
    /// The producer.
    pub producer: ProducerEpoch,
    /// The partitions.
    pub partitions: Vec<RaftGroupId>,
    /// Fails instead of changing anything.
    pub verify_only: bool,
}

/// Prepares the partitions that a shard leads for a producer's transactional batches. The shard passes the
/// request to the coordinator for those in which the transaction is not open yet.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct JoinTransaction(pub AddToTransaction);

/// Adds offsets to a producer's transaction.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct StageOffsets {
    /// The transactional id.
    pub id: String,
    /// The producer.
    pub producer: ProducerEpoch,
    /// Whether this may begin the transaction (KIP-890).
    pub begins: bool,
    /// The offsets.
    pub offsets: CommitOffsets,
}

/// Commits or aborts a producer's transaction. Responds with the producer of the next one, once the decision
/// is durable and before the markers are.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct EndTransaction {
    /// The transactional id.
    pub id: String,
    /// The producer.
    pub producer: ProducerEpoch,
    /// The outcome.
    pub decision: Decision,
    /// The next transaction has a new epoch (KIP-890).
    pub bumps_epoch: bool,
    /// Offsets to add first.
    pub offsets: Option<CommitOffsets>,
}

/// Aborts an ongoing transaction for an operator, and waits for its markers.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub enum AbortTransaction {
    /// The transaction of this transactional id.
    Id(String),
    /// The transaction with this number. It is no error if the coordinator does not have it.
    Number(TransactionNumber),
}

/// Requests those of these transactions for which the coordinator will never send a marker.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct FindOrphans(pub Vec<TransactionNumber>);

/// Requests a page of the transactional ids that sort after this one. An empty page ends the list.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct ListTransactions(pub String);

/// Requests the state of a transactional id.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct DescribeTransaction(pub String);

/// As [`FetchOffsets`], for a consumer that waits for ongoing transactions (KIP-447).
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct FetchStableOffsets(pub FetchOffsets);

/// The committed offsets, and the partitions in which an ongoing transaction may change them.
pub type StableOffsets = (Vec<CommittedOffset>, Vec<(TopicId, PartitionNumber)>);

/// Holds back the markers of new decisions for at most this many milliseconds, while a backup takes its
/// snapshots. The response identifies the hold.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct HoldMarkers(pub u64);

/// Ends a hold. The response is whether it has lasted until now.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct ReleaseMarkers(pub u64);

/// Ends a transaction in partitions. Responds once that is committed.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct WriteMarkers {
    /// The producer id and epoch of the markers.
    pub producer: ProducerEpoch,
    /// The transaction. No other one ends.
    pub number: TransactionNumber,
    /// The outcome.
    pub decision: Decision,
    /// The partitions.
    pub partitions: Vec<RaftGroupId>,
}

/// Requests the open transactions of partitions.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct OpenTransactions(pub Vec<RaftGroupId>);
