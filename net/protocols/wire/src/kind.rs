//! The table of frame kinds. Numbers are never reused.

use crate::node::*;
use crate::*;
use bytes::Bytes;
use flumen_model::{Code, Error, Result};

/// The bit that turns a request's kind number into its reply's.
pub(crate) const REPLY_BIT: u16 = 0x8000;

/// The direction of a frame kind, and whether it has a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// A request with exactly one reply, in request order.
    Answered,
    /// A request with a reply unless it opts out (Produce with acks 0).
    AnsweredUnlessAsked,
    /// A request without a reply.
    Unanswered,
    /// A push from the server, sent between replies.
    Push,
}

/// The shard that handles a frame kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnsweredBy {
    /// The connection's shard.
    Any,
    /// The shard that owns the partition; others return `WrongShard`.
    Owner,
    /// Shard 0; others return `WrongShard`.
    First,
    /// None: the frame is a push to the client.
    Client,
}

/// Whether a frame is a request, a reply or a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A client's request.
    Request,
    /// A server's reply: the kind's number with bit 15 set.
    Reply,
    /// A frame that the server sends unprompted.
    Push,
}

/// Declares the types of the table, and implements [`Request`] for each request's body.
macro_rules! kinds {
    (
        requests { $(
            $(#[$doc:meta])*
            $name:ident = $number:literal, $request:ident => $reply:ident, $flow:ident, $by:ident,
            since $since:literal;
        )* }
        pushes { $($(#[$push_doc:meta])* $push:ident = $push_number:literal, since $push_since:literal;)* }
    ) => {
        /// The type of a frame. Each release may add some.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u16)]
        pub enum FrameKind { $($(#[$doc])* $name = $number,)* $($(#[$push_doc])* $push = $push_number,)* }

        /// A row of [`KINDS`].
        #[derive(Clone, Copy, Debug)]
        pub struct KindRow {
            /// The kind.
            pub kind: FrameKind,
            /// The kind's number in a header. A reply also has [the top bit](Role::Reply) set.
            pub number: u16,
            /// The kind's name.
            pub name: &'static str,
            /// The kind's direction.
            pub flow: Flow,
            /// The shard that handles it.
            pub answered_by: AnsweredBy,
        }

        /// All kinds, by number.
        pub const KINDS: &[KindRow] = &[
            $(KindRow {
                kind: FrameKind::$name, number: $number, name: stringify!($name),
                flow: Flow::$flow, answered_by: AnsweredBy::$by,
            },)*
            $(KindRow {
                kind: FrameKind::$push, number: $push_number, name: stringify!($push),
                flow: Flow::Push, answered_by: AnsweredBy::Client,
            },)*
        ];

        $(impl Request for $request {
            const KIND: FrameKind = FrameKind::$name;
            type Reply = $reply;
        })*

        /// Any request, decoded.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[allow(missing_docs)]
        pub enum AnyRequest { $($name($request),)* }

        impl AnyRequest {
            /// Decodes a request body. `Unsupported` if the kind is not a request.
            pub fn decode(kind: u16, body: &Bytes) -> Result<AnyRequest> {
                match FrameKind::of_number(kind) {
                    $(Some((FrameKind::$name, Role::Request)) => $request::get(body).map(AnyRequest::$name),)*
                    _ => Err(unknown_kind(kind)),
                }
            }

            /// The request's kind.
            pub fn kind(&self) -> FrameKind {
                match self { $(AnyRequest::$name(_) => FrameKind::$name,)* }
            }

            /// Appends the request's body to `out`.
            pub fn put(&self, out: &mut bytes::BytesMut) {
                match self { $(AnyRequest::$name(request) => request.put(out),)* }
            }
        }

        /// Decodes the body of any reply and encodes it again. For fuzzing and tests.
        pub(crate) fn echo_reply(kind: FrameKind, body: &Bytes, out: &mut bytes::BytesMut) -> Result<()> {
            match kind {
                $(FrameKind::$name => {
                    let reply = decode_reply::<$request>(body)?;
                    encode_reply::<$request>(0, &reply, out);
                    Ok(())
                })*
                $(FrameKind::$push => Err(unknown_kind(kind.number())),)*
            }
        }

        impl FrameKind {
            /// Looks up the kind and role of a header's kind number.
            pub fn of_number(number: u16) -> Option<(FrameKind, Role)> {
                let (kind, flow) = match number & !REPLY_BIT {
                    $($number => (FrameKind::$name, Flow::$flow),)*
                    $($push_number => (FrameKind::$push, Flow::Push),)*
                    _ => return None,
                };
                match (flow, number & REPLY_BIT != 0) {
                    (Flow::Push, false) => Some((kind, Role::Push)),
                    (_, false) => Some((kind, Role::Request)),
                    (Flow::Answered | Flow::AnsweredUnlessAsked, true) => Some((kind, Role::Reply)),
                    (Flow::Push | Flow::Unanswered, true) => None,
                }
            }

            /// The kind's row in the table.
            pub fn row(self) -> &'static KindRow {
                KINDS.iter().find(|row| row.kind == self).expect("every kind has a row")
            }

            /// The kind number of the request or push.
            pub fn number(self) -> u16 {
                self as u16
            }

            /// The kind number of the reply.
            pub fn reply_number(self) -> u16 {
                self.number() | REPLY_BIT
            }

            /// The kind's name.
            pub fn name(self) -> &'static str {
                self.row().name
            }

            /// The first protocol version that has this kind.
            pub fn since(self) -> u16 {
                match self { $(FrameKind::$name => $since,)* $(FrameKind::$push => $push_since,)* }
            }
        }
    };
}

kinds! {
    requests {
        /// The first frame of a connection, right after the preface: versions, features and the
        /// requested shard.
        Hello = 1, HelloRequest => HelloReply, Answered, Any, since 1;
        /// Lists topics, their partitions, and the shard that owns each.
        Metadata = 2, MetadataRequest => MetadataReply, Answered, Any, since 1;
        /// Appends one record batch to a partition.
        Produce = 3, ProduceRequest => ProduceReply, AnsweredUnlessAsked, Owner, since 1;
        /// Reads batches, with long polling.
        Fetch = 4, FetchRequest => FetchReply, Answered, Owner, since 1;
        /// Looks up an offset by timestamp, or the start or end of the log.
        ListOffsets = 5, ListOffsetsRequest => ListOffsetsReply, Answered, Owner, since 1;
        /// Starts a subscription, which pushes batches as they are committed.
        Subscribe = 6, SubscribeRequest => SubscribeReply, Answered, Owner, since 1;
        /// Allows more bytes to be pushed.
        Credit = 7, CreditRequest => Empty, Unanswered, Any, since 1;
        /// Ends a subscription. No push for it follows the reply.
        Unsubscribe = 8, UnsubscribeRequest => Empty, Answered, Any, since 1;
        /// Creates a topic.
        CreateTopic = 9, CreateTopicRequest => CreateTopicReply, Answered, First, since 1;
        /// Deletes a topic and its records.
        DeleteTopic = 10, DeleteTopicRequest => MetadataVersion, Answered, First, since 1;
        /// Changes a topic's settings atomically.
        AlterTopic = 11, AlterTopicRequest => MetadataVersion, Answered, First, since 1;
        /// Advances a partition's log start offset, deleting the records below it.
        Trim = 12, TrimRequest => TrimReply, Answered, Owner, since 1;
        /// Commits the offsets of a named subscription.
        CommitOffsets = 13, CommitOffsetsRequest => Empty, Answered, Any, since 1;
        /// Returns the committed offsets of a named subscription.
        FetchOffsets = 14, FetchOffsetsRequest => FetchOffsetsReply, Answered, First, since 1;
        /// Lists the names of all subscriptions.
        ListSubscriptions = 15, ListSubscriptionsRequest => ListSubscriptionsReply, Answered, First, since 1;
        /// Deletes a named subscription.
        DeleteSubscription = 16, DeleteSubscriptionRequest => Empty, Answered, Any, since 1;
        /// Assigns an id to an idempotent producer.
        InitProducer = 17, InitProducerRequest => InitProducerReply, Answered, First, since 1;
        /// Returns the state of partitions, each with its own error code.
        Describe = 18, DescribeRequest => DescribeReply, Answered, Any, since 1;
        /// Returns an empty reply.
        Ping = 19, PingRequest => Empty, Answered, Any, since 1;
        /// Returns the node's status, for operators and monitoring.
        Status = 20, StatusRequest => StatusReply, Answered, Any, since 1;
        /// Returns partition leaders and node addresses, and subscribes to leader changes.
        Routes = 21, RoutesRequest => RoutesReply, Answered, Any, since 2;
        /// Acquires queue records for a worker.
        Acquire = 22, AcquireRequest => AcquireReply, Answered, Owner, since 3;
        /// Acknowledges acquired records.
        Acknowledge = 23, AcknowledgeRequest => Empty, Answered, Owner, since 3;
        /// Returns the status of queues.
        DescribeQueues = 24, DescribeQueuesRequest => DescribeQueuesReply, Answered, Any, since 3;
        /// Starts an admin operation and returns its progress.
        AdminOperation = 25, AdminOperationRequest => AdminOperationReply, Answered, First, since 4;
        /// Forces a reconfiguration after a majority of the nodes is lost, or reports the data that
        /// it would lose.
        Recover = 26, RecoverRequest => RecoverReply, Answered, First, since 4;
        /// Adds partitions to a topic.
        GrowTopic = 27, GrowTopicRequest => MetadataVersion, Answered, First, since 4;
        /// Returns the replica assignment of a topic.
        Replicas = 28, ReplicasRequest => ReplicasReply, Answered, First, since 4;
        /// A consumer group member reports its partitions and receives its assignment.
        Heartbeat = 29, HeartbeatRequest => HeartbeatReply, Answered, First, since 4;
        /// Commits offsets as a consumer group member.
        CommitAsMember = 30, CommitAsMemberRequest => Empty, Answered, First, since 4;
        /// Lists the consumers of a subscription name.
        Readers = 31, ReadersRequest => ReadersReply, Answered, First, since 4;
        /// Returns a Raft group's snapshot and records, for a backup.
        Copy = 32, CopyRequest => CopyReply, Answered, First, since 4;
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
        // 57 and 58 are retired.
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
        /// Batches of a subscription; the correlation id is its handle.
        Push = 0x4001, since 1;
        /// A subscription has ended; the correlation id is its handle.
        PushEnd = 0x4002, since 1;
        /// Leader changes for the partitions of the client's last Routes request.
        LeaderUpdates = 0x4003, since 2;
        /// A gap in a subscription, only with [`FEATURE_SKIP`]; the correlation is its handle.
        Skip = 0x4004, since 1;
        /// A subscription's partition is compacted, only with [`FEATURE_COMPACTED`]; the correlation is its
        /// handle.
        Compacted = 0x4005, since 1;
    }
}

/// The error for a frame whose kind is not a request.
#[cold]
pub fn unknown_kind(kind: u16) -> Error {
    Error::new(Code::Unsupported, format!("frame kind {kind:#06x} is not a request in this protocol version"))
}
