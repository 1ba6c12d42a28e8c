//! The frame kinds of release 0.1.0, and the macros that declare a table of kinds. The types declared here
//! are exhaustive and exported by the client crate, so they are frozen: new kinds go into [`crate::node`].
//! Numbers are never reused.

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

/// Declares the types of a table in the calling module, with the `Request` trait and the codec functions of
/// that module.
macro_rules! table {
    (
        requests { $(
            $(#[$doc:meta])*
            $name:ident = $number:literal, $request:ident => $reply:ident, $flow:ident, $by:ident,
            since $since:literal;
        )* }
        pushes { $($(#[$push_doc:meta])* $push:ident = $push_number:literal, since $push_since:literal;)* }
    ) => {
        /// The type of a frame.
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
        #[allow(dead_code, reason = "only the node's table is fuzzed")]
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
pub(crate) use table;

/// Declares a table with the kinds of release 0.1.0, followed by the given rows.
macro_rules! kinds {
    (requests { $($requests:tt)* } pushes { $($pushes:tt)* }) => {
        $crate::kind::table! {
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
                CommitPositions = 13, CommitPositionsRequest => Empty, Answered, Any, since 1;
                /// Returns the committed offsets of a named subscription.
                FetchPositions = 14, FetchPositionsRequest => FetchPositionsReply, Answered, First, since 1;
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
                Take = 22, TakeRequest => TakeReply, Answered, Owner, since 3;
                /// Acknowledges acquired records.
                Settle = 23, SettleRequest => Empty, Answered, Owner, since 3;
                /// Returns the status of queues.
                DescribeQueues = 24, DescribeQueuesRequest => DescribeQueuesReply, Answered, Any, since 3;
                /// Starts an admin operation and returns its progress.
                Order = 25, OrderRequest => OrderReply, Answered, First, since 4;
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
                $($requests)*
            }
            pushes {
                /// Batches of a subscription; the correlation id is its handle.
                Push = 0x4001, since 1;
                /// A subscription has ended; the correlation id is its handle.
                PushEnd = 0x4002, since 1;
                /// Leader changes for the partitions of the client's last Routes request.
                Led = 0x4003, since 2;
                $($pushes)*
            }
        }
    };
}
pub(crate) use kinds;

kinds! { requests {} pushes {} }

/// The error for a frame whose kind is not a request.
#[cold]
pub fn unknown_kind(kind: u16) -> Error {
    Error::new(Code::Unsupported, format!("frame kind {kind:#06x} is not a request in this protocol version"))
}
