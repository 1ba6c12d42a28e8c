//! Messages for the committed offsets of named subscriptions.

use crate::message::message;
use flumen_model::{Offset, RaftGroupId, UnixMillis};

message! {
    /// Commits offsets for a subscription. Partitions that are not listed keep theirs.
    struct CommitOffsetsRequest {
        /// The subscription's name.
        subscription: String,
        /// One offset per partition.
        positions: Vec<OffsetCommit>,
    }

    /// An offset to commit for one partition.
    struct OffsetCommit {
        /// The partition's Raft group.
        group: RaftGroupId,
        /// The next offset to read.
        offset: Offset,
        /// The leader epoch of the last record read.
        leader_epoch: u32,
        /// Client-defined metadata, returned unchanged.
        metadata: String,
    }

    /// Requests a subscription's committed offsets.
    struct FetchOffsetsRequest {
        /// The subscription's name.
        subscription: String,
    }

    /// A subscription's committed offsets.
    struct FetchOffsetsReply {
        /// One entry per partition that has a committed offset.
        positions: Vec<CommittedOffset>,
    }

    /// A committed offset.
    struct CommittedOffset {
        /// The partition's Raft group.
        group: RaftGroupId,
        /// The next offset to read.
        offset: Offset,
        /// The leader epoch of the last record read.
        leader_epoch: u32,
        /// When it was committed, by the node's clock.
        commit_time: UnixMillis,
        /// Client-defined metadata.
        metadata: String,
    }

    /// Requests the names of all subscriptions.
    struct ListSubscriptionsRequest {}

    /// The names of all subscriptions.
    struct ListSubscriptionsReply {
        /// The names, sorted.
        names: Vec<String>,
    }

    /// Deletes a subscription and its committed offsets.
    struct DeleteSubscriptionRequest {
        /// The subscription's name.
        subscription: String,
    }
}
