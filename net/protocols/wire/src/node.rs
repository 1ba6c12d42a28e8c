//! The table of frame kinds that the node dispatches on, and the feature bits that it supports. Both grow
//! with each release, so the client crate does not re-export this module, and its compatibility guarantee
//! does not cover it.

use crate::kind::{REPLY_BIT, kinds};
use crate::message::message;
use crate::*;
use bytes::{Bytes, BytesMut};
use flumen_model::{Error, Offset, RaftGroupId, Result};

pub use crate::assignments::*;
pub use crate::backup::*;
pub use crate::compaction::*;
pub use crate::conditional::*;
pub use crate::health::*;
pub use crate::jobs::*;
pub use crate::mirror::*;
pub use crate::operations::*;
pub use crate::rights::*;
pub use crate::security::*;
pub use crate::tiering::*;
pub use crate::transactions::*;

/// The feature bit with which a client accepts [`Skip`] frames.
pub const FEATURE_SKIP: u64 = 1;
/// The feature bit of a node that knows the kinds from Authenticate to SecurityStatus, whether or not it runs
/// with `--security`.
pub const FEATURE_SECURITY: u64 = 2;
/// The feature bit with which a client accepts [`Compacted`] frames.
pub const FEATURE_COMPACTED: u64 = 4;
/// The feature bit of a node that knows the kinds from InitTransactions to ReleaseMarkers.
pub const FEATURE_TRANSACTIONS: u64 = 8;
/// The feature bit of a node that knows Activity and ChangeSettings.
pub const FEATURE_OPERATIONS: u64 = 16;
/// The feature bit of a node that accepts a Produce request with an expected offset.
pub const FEATURE_CONDITIONAL_APPEND: u64 = 32;
/// The feature bit of a node that knows DescribeHealth and AssignedTopics.
pub const FEATURE_HEALTH: u64 = 64;
/// The feature bit of a node that knows CopySnapshots and HoldRecords.
pub const FEATURE_BACKUP: u64 = 128;
/// The feature bit of a node that knows CheckRight.
pub const FEATURE_RIGHTS: u64 = 256;
/// The feature bit of a node that knows Mirror.
pub const FEATURE_MIRRORS: u64 = 512;
/// The feature bit of a node that knows Tiering.
pub const FEATURE_TIERING: u64 = 1024;
/// The feature bit of a node that knows CountJobs and DescribeMembers.
pub const FEATURE_MEMBERS: u64 = 2048;
/// The feature bit of a node that knows DescribeGaps.
pub const FEATURE_GAPS: u64 = 4096;
/// The feature bit of a node that knows ScanJobs.
pub const FEATURE_JOB_SCANS: u64 = 8192;
/// The feature bit with which a backup accepts snapshots that have term ids.
pub const FEATURE_TERM_IDS: u64 = 16384;
/// The feature bit of a node that knows PreviewRetention.
pub const FEATURE_RETENTION_PREVIEW: u64 = 32768;
/// The feature bit of a node that knows DescribeDelivery and ReleaseJobs, and forwards Take and Settle in version 1.
pub const FEATURE_WORKERS: u64 = 65536;
/// The feature bit with which a worker promises to send ConfirmStart before it starts a record that is delivered alone.
pub const FEATURE_CONFIRMED_STARTS: u64 = 131_072;

/// All feature bits of this release.
pub const FEATURES: u64 = FEATURE_SKIP
    | FEATURE_SECURITY
    | FEATURE_COMPACTED
    | FEATURE_TRANSACTIONS
    | FEATURE_OPERATIONS
    | FEATURE_HEALTH
    | FEATURE_CONDITIONAL_APPEND
    | FEATURE_BACKUP
    | FEATURE_RIGHTS
    | FEATURE_MIRRORS
    | FEATURE_TIERING
    | FEATURE_MEMBERS
    | FEATURE_GAPS
    | FEATURE_JOB_SCANS
    | FEATURE_TERM_IDS
    | FEATURE_RETENTION_PREVIEW
    | FEATURE_WORKERS
    | FEATURE_CONFIRMED_STARTS;

/// Whether a connection's features allow a kind that its version lacks. A client that reaches only one node
/// uses version 1, in which that node forwards its requests.
pub fn is_allowed_by_feature(kind: u16, features: u64) -> bool {
    let is_for_workers = kind == FrameKind::Take.number() || kind == FrameKind::Settle.number();
    is_for_workers && features & FEATURE_WORKERS != 0
}

kinds! {
    requests {
        /// One step of a SASL login.
        Authenticate = 33, AuthenticateRequest => AuthenticateReply, Answered, Any, since 1;
        /// Lists the users and super users.
        ListUsers = 34, ListUsersRequest => ListUsersReply, Answered, Any, since 1;
        /// Creates a user, or replaces its credentials.
        AlterUser = 35, AlterUserRequest => Empty, Answered, Any, since 1;
        /// Deletes a user, and returns the ACLs that were deleted with it.
        DeleteUser = 36, DeleteUserRequest => AclsReply, Answered, Any, since 1;
        /// Grants or revokes the super user status.
        SetSuperUser = 37, SetSuperUserRequest => Empty, Answered, Any, since 1;
        /// Lists ACLs.
        ListAcls = 38, ListAclsRequest => AclsReply, Answered, Any, since 1;
        /// Creates ACLs.
        CreateAcls = 39, CreateAclsRequest => Empty, Answered, Any, since 1;
        /// Deletes ACLs, and returns them.
        DeleteAcls = 40, DeleteAclsRequest => AclsReply, Answered, Any, since 1;
        /// Lists the quotas.
        ListQuotas = 41, ListQuotasRequest => ListQuotasReply, Answered, Any, since 1;
        /// Sets or removes quotas.
        AlterQuota = 42, AlterQuotaRequest => Empty, Answered, Any, since 1;
        /// Sets the security mode.
        SetSecurityMode = 43, SetSecurityModeRequest => Empty, Answered, Any, since 1;
        /// Returns the node's security status.
        SecurityStatus = 44, SecurityStatusRequest => SecurityStatusReply, Answered, Any, since 1;
        /// Starts a copy of a compacted partition's records, for a backup.
        CopyCompacted = 45, CopyCompactedRequest => CopyCompactedReply, Answered, First, since 4;
        /// Starts the compaction of partitions.
        Compact = 49, CompactRequest => CompactReply, Answered, Any, since 1;
        /// Returns the state of compaction on each replica.
        DescribeCompaction = 50, DescribeCompactionRequest => DescribeCompactionReply, Answered, Any, since 1;
        /// Starts a transactional producer.
        InitTransactions = 51, InitTransactionsRequest => ProducerEpochReply, Answered, Any, since 1;
        /// Adds partitions to a transaction.
        AddToTransaction = 52, AddToTransactionRequest => Empty, Answered, Any, since 1;
        /// Commits or aborts a transaction.
        EndTransaction = 53, EndTransactionRequest => ProducerEpochReply, Answered, Any, since 1;
        /// Lists transactional ids.
        ListTransactions = 54, ListTransactionsRequest => ListTransactionsReply, Answered, Any, since 1;
        /// Describes a transactional id.
        DescribeTransaction = 55, DescribeTransactionRequest => DescribeTransactionReply, Answered, Any, since 1;
        /// Aborts a transaction for an operator.
        AbortTransaction = 56, AbortTransactionRequest => Empty, Answered, Any, since 1;
        /// Holds back transaction markers for a backup.
        HoldMarkers = 57, HoldMarkersRequest => HoldMarkersReply, Answered, Any, since 1;
        /// Ends a hold on markers.
        ReleaseMarkers = 58, ReleaseMarkersRequest => ReleaseMarkersReply, Answered, Any, since 1;
        /// Returns a shard's load, and the traffic of its topics and clients.
        Activity = 59, ActivityRequest => ActivityReply, Answered, Any, since 1;
        /// Changes live settings.
        ChangeSettings = 60, ChangeSettingsRequest => Empty, Answered, Any, since 1;
        /// Returns the status and the ISR of partitions.
        DescribeHealth = 61, DescribeHealthRequest => DescribeHealthReply, Answered, Any, since 1;
        /// Returns the topics that are assigned to a consumer group's members.
        AssignedTopics = 62, AssignedTopicsRequest => AssignedTopicsReply, Answered, First, since 1;
        /// Starts a copy of several snapshots, for a backup.
        CopySnapshots = 63, CopySnapshotsRequest => CopyReply, Answered, First, since 4;
        /// Defers the deletion and compaction of records for a backup.
        HoldRecords = 64, HoldRecordsRequest => HoldRecordsReply, Answered, First, since 4;
        /// Checks a right of the connection's user.
        CheckRight = 65, CheckRightRequest => Empty, Answered, Any, since 1;
        /// Describes or changes mirrors.
        Mirror = 66, MirrorRequest => MirrorReply, Answered, First, since 1;
        /// Describes or changes tiered storage.
        Tiering = 67, TieringRequest => TieringReply, Answered, First, since 1;
        /// Returns the status of queues, with their blocked and scheduled jobs.
        CountJobs = 68, CountJobsRequest => CountJobsReply, Answered, Any, since 1;
        /// Returns a group's state, members and assignments.
        DescribeMembers = 69, DescribeMembersRequest => DescribeMembersReply, Answered, First, since 1;
        /// Returns the gaps in the offsets of partitions.
        DescribeGaps = 70, DescribeGapsRequest => DescribeGapsReply, Answered, Any, since 1;
        /// Lists or cancels the jobs of a queue's partition.
        ScanJobs = 71, ScanJobsRequest => ScanJobsReply, Answered, Any, since 1;
        /// Returns what a `retention.bytes` would delete.
        PreviewRetention = 72, PreviewRetentionRequest => PreviewRetentionReply, Answered, Any, since 1;
        /// Returns how a job's last delivery ended.
        DescribeDelivery = 73, DescribeDeliveryRequest => DescribeDeliveryReply, Answered, Any, since 1;
        /// Releases the jobs of unreachable Kafka workers.
        ReleaseJobs = 74, ReleaseJobsRequest => ReleaseJobsReply, Answered, Any, since 1;
        /// Confirms the start of a record that is delivered alone.
        ConfirmStart = 75, ConfirmStartRequest => Empty, Answered, Any, since 1;
    }
    pushes {
        /// A gap in a subscription, only with [`FEATURE_SKIP`]; the correlation is its handle.
        Skip = 0x4004, since 1;
        /// A subscription's partition is compacted, only with [`FEATURE_COMPACTED`]; the correlation is its
        /// handle.
        Compacted = 0x4005, since 1;
    }
}

/// A request of any kind in this table.
pub trait Request: Body {
    /// The kind of its frame.
    const KIND: FrameKind;
    /// The body of its response.
    type Reply: Body;
}

/// As [`crate::encode_request`], for any kind in this table.
pub fn encode_request<R: Request>(correlation: u32, request: &R, out: &mut BytesMut) -> Result<()> {
    frame::write(R::KIND.number(), correlation, out, |out| request.put(out))
}

/// As [`crate::encode_reply`], for any kind in this table.
pub fn encode_reply<R: Request>(correlation: u32, reply: &R::Reply, out: &mut BytesMut) {
    reply::write_reply(R::KIND.reply_number(), correlation, reply, out);
}

/// As [`crate::encode_refusal`], for any kind in this table.
pub fn encode_refusal(
    kind: FrameKind,
    correlation: u32,
    error: &Error,
    leader: Option<&Leader>,
    out: &mut BytesMut,
) {
    reply::write_error(kind.reply_number(), correlation, error, leader, out);
}

/// As [`crate::decode_reply`], for any kind in this table.
pub fn decode_reply<R: Request>(body: &Bytes) -> Result<R::Reply> {
    reply::read_reply(body)
}

message! {
    /// A gap in a subscription that no batch follows yet.
    struct Skip {
        /// Where the subscription continues. The records from its position up to here no longer exist.
        offset: Offset,
    }

    /// The notice that a subscription's partition is compacted, or once was.
    struct Compacted {
        /// The log start offset. The gaps from here on are no loss.
        log_start: Offset,
    }
    /// Requests records of a partition that has a compaction order. [`CopyRequest`] continues the copy.
    struct CopyCompactedRequest {
        /// The partition.
        raft_group: RaftGroupId,
        /// The first offset.
        from: Offset,
        /// The end offset, exclusive. If it equals `from`, the reply has no records.
        to: Offset,
    }
    /// The start of a copy, and what compaction may have removed from it.
    struct CopyCompactedReply {
        /// The cleaned offset of the records.
        cleaned: Offset,
        /// The leader's tombstone horizon.
        horizon: Offset,
        /// The offset up to which compaction is ordered.
        up_to: Offset,
        /// The size of the partition on the leader.
        stored_bytes: u64,
        /// The first chunk.
        copy: CopyReply,
    }
}

/// Appends an empty [`Led`] frame to `out`, which tells a throttled client that the node is alive.
pub fn encode_keepalive(out: &mut BytesMut) {
    frame::write(FrameKind::Led.number(), 0, out, |out| Led { leaders: Vec::new() }.put(out))
        .expect("an empty list fits a frame");
}

/// Appends a [`Skip`] frame to `out`.
pub fn encode_skip(handle: u32, offset: Offset, out: &mut BytesMut) {
    frame::write(FrameKind::Skip.number(), handle, out, |out| Skip { offset }.put(out))
        .expect("an offset fits a frame");
}

/// Appends a [`Compacted`] frame to `out`.
pub fn encode_compacted(handle: u32, log_start: Offset, out: &mut BytesMut) {
    frame::write(FrameKind::Compacted.number(), handle, out, |out| Compacted { log_start }.put(out))
        .expect("an offset fits a frame");
}
