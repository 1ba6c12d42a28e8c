//! The preferred names for items that were released under other names. Both names refer to the same item and
//! will keep working.

use crate::*;

/// Acquires queue records; the preferred name of [`TakeRequest`].
pub type AcquireRequest = TakeRequest;
/// The records that a worker has acquired; the preferred name of [`TakeReply`].
pub type AcquireReply = TakeReply;
/// A range of acquired records; the preferred name of [`LentRecords`].
pub type AcquiredRecords = LentRecords;
/// Acknowledges queue records; the preferred name of [`SettleRequest`].
pub type AcknowledgeRequest = SettleRequest;
/// An acknowledgement of consecutive records; the preferred name of [`Settlement`].
pub type Acknowledgement = Settlement;
/// The type of an acknowledgement; the preferred name of [`Verdict`].
pub type AcknowledgeType = Verdict;

/// Requests an admin operation; the preferred name of [`OrderRequest`].
pub type AdminOperationRequest = OrderRequest;
/// The progress of an admin operation; the preferred name of [`OrderReply`].
pub type AdminOperationReply = OrderReply;
/// The first version with admin operations; the preferred name of [`VERSION_ORDERS`].
pub const VERSION_ADMIN_OPERATIONS: u16 = VERSION_ORDERS;

/// Commits offsets; the preferred name of [`CommitPositionsRequest`].
pub type CommitOffsetsRequest = CommitPositionsRequest;
/// An offset to commit; the preferred name of [`Position`].
pub type OffsetCommit = Position;
/// Requests committed offsets; the preferred name of [`FetchPositionsRequest`].
pub type FetchOffsetsRequest = FetchPositionsRequest;
/// A subscription's committed offsets; the preferred name of [`FetchPositionsReply`].
pub type FetchOffsetsReply = FetchPositionsReply;
/// A committed offset; the preferred name of [`CommittedPosition`].
pub type CommittedOffset = CommittedPosition;

/// The state of a partition; the preferred name of [`GroupDescription`].
pub type PartitionDescription = GroupDescription;
/// The health of a partition; the preferred name of [`GroupState`].
pub type PartitionState = GroupState;

/// A push of leader changes; the preferred name of [`Led`].
pub type LeaderUpdates = Led;

pub use crate::queue::encode_take_reply_header as encode_acquire_reply_header;
pub use crate::reply::leader_told as decode_leader_hint;
pub use crate::routes::encode_led as encode_leader_updates;
