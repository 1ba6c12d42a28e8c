//! The frame kinds of release 0.1.0, and the macros that declare a table of kinds. The types declared here are exhaustive and
//! exported by the client crate, so they are frozen: new kinds go into [`crate::node`]. Numbers are never reused.

use crate::*;
use bytes::Bytes;
use flumen_model::{Code, Error, Result};

/// The bit that makes a request's number its reply's.
pub(crate) const REPLY_BIT: u16 = 0x8000;

/// How frames of a kind flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// From the client; each gets one reply, in the order of the requests.
    Answered,
    /// From the client; answered unless the request says otherwise (Produce with acks 0).
    AnsweredUnlessAsked,
    /// From the client; never answered.
    Unanswered,
    /// From the server, between replies.
    Push,
}

/// Which shard answers a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnsweredBy {
    /// The one that the connection is on.
    Any,
    /// The one that owns the group; others answer `WrongShard`.
    Owner,
    /// Shard 0; others answer `WrongShard`.
    First,
    /// Nobody: the client takes it.
    Client,
}

/// Whether a frame asks, answers or is pushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A client's.
    Request,
    /// A server's answer: the kind's number with bit 15 set.
    Reply,
    /// A server's own.
    Push,
}

/// Declares the types of a table in the calling module, with the `Request` trait and the codec functions of that module.
macro_rules! table {
    (
        requests { $($(#[$doc:meta])* $name:ident = $number:literal, $request:ident => $reply:ident, $flow:ident, $by:ident, since $since:literal;)* }
        pushes { $($(#[$push_doc:meta])* $push:ident = $push_number:literal, since $push_since:literal;)* }
    ) => {
        /// What a frame is about.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u16)]
        pub enum FrameKind { $($(#[$doc])* $name = $number,)* $($(#[$push_doc])* $push = $push_number,)* }

        /// A row of [`KINDS`].
        #[derive(Clone, Copy, Debug)]
        pub struct KindRow {
            /// The kind.
            pub kind: FrameKind,
            /// Its number in a header; a reply's has [the top bit](Role::Reply) set beside it.
            pub number: u16,
            /// Its name.
            pub name: &'static str,
            /// How its frames flow.
            pub flow: Flow,
            /// Who answers it.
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
            /// Decodes the body of a request. `Unsupported` for a kind that is none.
            pub fn decode(kind: u16, body: &Bytes) -> Result<AnyRequest> {
                match FrameKind::of_number(kind) {
                    $(Some((FrameKind::$name, Role::Request)) => $request::get(body).map(AnyRequest::$name),)*
                    _ => Err(unknown_kind(kind)),
                }
            }

            /// Its kind.
            pub fn kind(&self) -> FrameKind {
                match self { $(AnyRequest::$name(_) => FrameKind::$name,)* }
            }

            /// Writes its body behind `out`.
            pub fn put(&self, out: &mut bytes::BytesMut) {
                match self { $(AnyRequest::$name(request) => request.put(out),)* }
            }
        }

        /// Decodes the body of any reply and writes it again: for fuzzing and tests.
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
            /// The kind of a header's number, and whether that is the request's, the reply's or a push's.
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

            /// Its row in the table.
            pub fn row(self) -> &'static KindRow {
                KINDS.iter().find(|row| row.kind == self).expect("every kind has a row")
            }

            /// Its number as a request or push.
            pub fn number(self) -> u16 {
                self as u16
            }

            /// The number of its reply.
            pub fn reply_number(self) -> u16 {
                self.number() | REPLY_BIT
            }

            /// Its name.
            pub fn name(self) -> &'static str {
                self.row().name
            }

            /// The first version of the protocol that has it.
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
                /// The first frame of a connection, right behind the preface: versions, features, the wanted shard.
                Hello = 1, HelloRequest => HelloReply, Answered, Any, since 1;
                /// Topics with their partitions, and the shard that owns each.
                Metadata = 2, MetadataRequest => MetadataReply, Answered, Any, since 1;
                /// Appends one record batch to a group.
                Produce = 3, ProduceRequest => ProduceReply, AnsweredUnlessAsked, Owner, since 1;
                /// Reads batches once, waiting a while when there are none.
                Fetch = 4, FetchRequest => FetchReply, Answered, Owner, since 1;
                /// The offset of a time, or of an end of the log.
                ListOffsets = 5, ListOffsetsRequest => ListOffsetsReply, Answered, Owner, since 1;
                /// Asks for batches to be pushed as they come.
                Subscribe = 6, SubscribeRequest => SubscribeReply, Answered, Owner, since 1;
                /// Allows more bytes to be pushed.
                Credit = 7, CreditRequest => Empty, Unanswered, Any, since 1;
                /// Ends a subscription; nothing of it comes behind the reply.
                Unsubscribe = 8, UnsubscribeRequest => Empty, Answered, Any, since 1;
                /// Creates a topic.
                CreateTopic = 9, CreateTopicRequest => CreateTopicReply, Answered, First, since 1;
                /// Deletes a topic and its records.
                DeleteTopic = 10, DeleteTopicRequest => MetadataVersion, Answered, First, since 1;
                /// Changes a topic's settings, all or none.
                AlterTopic = 11, AlterTopicRequest => MetadataVersion, Answered, First, since 1;
                /// Moves a group's log start forward; the records below are gone.
                Trim = 12, TrimRequest => TrimReply, Answered, Owner, since 1;
                /// Keeps how far a named subscription has got.
                CommitPositions = 13, CommitPositionsRequest => Empty, Answered, Any, since 1;
                /// Tells how far a named subscription has got.
                FetchPositions = 14, FetchPositionsRequest => FetchPositionsReply, Answered, First, since 1;
                /// The names of all subscriptions.
                ListSubscriptions = 15, ListSubscriptionsRequest => ListSubscriptionsReply, Answered, First, since 1;
                /// Forgets a named subscription.
                DeleteSubscription = 16, DeleteSubscriptionRequest => Empty, Answered, Any, since 1;
                /// Gives a producer its id, for appends without repeats.
                InitProducer = 17, InitProducerRequest => InitProducerReply, Answered, First, since 1;
                /// The state of groups, each with its own code.
                Describe = 18, DescribeRequest => DescribeReply, Answered, Any, since 1;
                /// Nothing but a reply.
                Ping = 19, PingRequest => Empty, Answered, Any, since 1;
                /// The node's state, for people and monitors.
                Status = 20, StatusRequest => StatusReply, Answered, Any, since 1;
                /// Who leads the partitions of topics and where the nodes are; each new leader is told from then on.
                Routes = 21, RoutesRequest => RoutesReply, Answered, Any, since 2;
                /// Records of a queue that become the worker's own for a while.
                Take = 22, TakeRequest => TakeReply, Answered, Owner, since 3;
                /// What has become of records that a worker has taken.
                Settle = 23, SettleRequest => Empty, Answered, Owner, since 3;
                /// How queues stand.
                DescribeQueues = 24, DescribeQueuesRequest => DescribeQueuesReply, Answered, Any, since 3;
                /// Has the cluster change its shape, and tells how far it is.
                Order = 25, OrderRequest => OrderReply, Answered, First, since 4;
                /// Has the cluster go on without most of its nodes, or tells what that would lose.
                Recover = 26, RecoverRequest => RecoverReply, Answered, First, since 4;
                /// Gives a topic more partitions.
                GrowTopic = 27, GrowTopicRequest => MetadataVersion, Answered, First, since 4;
                /// Where the replicas of a topic's partitions are.
                Replicas = 28, ReplicasRequest => ReplicasReply, Answered, First, since 4;
                /// A member of a group says what it has, and hears what it shall have.
                Heartbeat = 29, HeartbeatRequest => HeartbeatReply, Answered, First, since 4;
                /// Keeps a member's positions.
                CommitAsMember = 30, CommitAsMemberRequest => Empty, Answered, First, since 4;
                /// Who reads under a name.
                Readers = 31, ReadersRequest => ReadersReply, Answered, First, since 4;
                /// State and records of a group, for a backup.
                Copy = 32, CopyRequest => CopyReply, Answered, First, since 4;
                $($requests)*
            }
            pushes {
                /// Batches of a subscription; the correlation is its handle.
                Push = 0x4001, since 1;
                /// A subscription has ended; the correlation is its handle.
                PushEnd = 0x4002, since 1;
                /// New leaders of partitions that the client has asked about.
                Led = 0x4003, since 2;
                $($pushes)*
            }
        }
    };
}
pub(crate) use kinds;

kinds! { requests {} pushes {} }

/// The error of a frame whose kind is no request.
#[cold]
pub fn unknown_kind(kind: u16) -> Error {
    Error::new(Code::Unsupported, format!("frame kind {kind:#06x} is no request of this protocol version"))
}
