//! The Kafka wire protocol: framing, the table of supported APIs, and their messages. Produce and Fetch have
//! hand-written codecs so that records are never copied. Everything else uses the `kafka-protocol` crate,
//! always through [`request::decode`], which validates every length first. This crate does no I/O, reads no
//! clock and makes no decisions.
#![forbid(unsafe_code)]

pub mod api;
pub mod client;
#[doc(hidden)]
pub mod examples;
pub mod fetch;
#[doc(hidden)]
pub mod fuzz_targets;
mod leader;
mod list;
mod old_versions;
pub mod produce;
mod reader;
pub mod request;
mod rule;
mod shape;
mod shapes;
pub mod share;
pub mod share_offsets;
pub mod source;
mod topic;
mod writer;

pub use api::{APIS, Api, ApiRow};
pub use kafka_protocol::messages;
pub use kafka_protocol::protocol::StrBytes;
pub use leader::{CurrentLeader, Endpoint};
pub use list::EncodedList;
pub use old_versions::OldVersion;
pub use request::{Frame, Header, decode, encode_reply};
pub use rule::Rule;
pub use topic::TopicRef;

/// The Kafka error codes that handlers send without a `flumen_model::Code`
/// (`org.apache.kafka.common.protocol.Errors`).
pub mod codes {
    /// No error.
    pub const NONE: i16 = 0;
    /// No such topic or partition.
    pub const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
    /// A partition has no leader at the moment.
    pub const LEADER_NOT_AVAILABLE: i16 = 5;
    /// Another broker leads the partition.
    pub const NOT_LEADER_OR_FOLLOWER: i16 = 6;
    /// No group coordinator is available at the moment.
    pub const COORDINATOR_NOT_AVAILABLE: i16 = 15;
    /// Acks other than 0, 1 and -1.
    pub const INVALID_REQUIRED_ACKS: i16 = 21;
    /// The client lacks a right on a topic.
    pub const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
    /// The client lacks a right on a group.
    pub const GROUP_AUTHORIZATION_FAILED: i16 = 30;
    /// The client lacks a right on the cluster.
    pub const CLUSTER_AUTHORIZATION_FAILED: i16 = 31;
    /// The SASL mechanism is not enabled.
    pub const UNSUPPORTED_SASL_MECHANISM: i16 = 33;
    /// A SASL request came at the wrong time, or on a listener without SASL.
    pub const ILLEGAL_SASL_STATE: i16 = 34;
    /// The API or its version is not supported.
    pub const UNSUPPORTED_VERSION: i16 = 35;
    /// More replicas than brokers.
    pub const INVALID_REPLICATION_FACTOR: i16 = 38;
    /// An invalid manual replica assignment.
    pub const INVALID_REPLICA_ASSIGNMENT: i16 = 39;
    /// The request is malformed or contradicts itself.
    pub const INVALID_REQUEST: i16 = 42;
    /// The client has no right to the transactional id, or a transactional batch comes without one.
    pub const TRANSACTIONAL_ID_AUTHORIZATION_FAILED: i16 = 53;
    /// There is no authorizer.
    pub const SECURITY_DISABLED: i16 = 54;
    /// Another part of an atomic request has failed.
    pub const OPERATION_NOT_ATTEMPTED: i16 = 55;
    /// The login failed.
    pub const SASL_AUTHENTICATION_FAILED: i16 = 58;
    /// The fetch session does not exist (KIP-227).
    pub const FETCH_SESSION_ID_NOT_FOUND: i16 = 70;
    /// The fetch session's epoch is not the expected one (KIP-227).
    pub const INVALID_FETCH_SESSION_EPOCH: i16 = 71;
    /// The client's leader epoch is older than the leader's (KIP-320).
    pub const FENCED_LEADER_EPOCH: i16 = 74;
    /// The client's leader epoch is newer than the leader's (KIP-320).
    pub const UNKNOWN_LEADER_EPOCH: i16 = 75;
    /// The batch is compressed with a codec that the version of the request does not allow (KIP-110).
    pub const UNSUPPORTED_COMPRESSION_TYPE: i16 = 76;
    /// A new leader does not know its high watermark yet (KIP-207).
    pub const OFFSET_NOT_AVAILABLE: i16 = 78;
    /// A new member must join again with the id that it was given (KIP-394).
    pub const MEMBER_ID_REQUIRED: i16 = 79;
    /// The record batch has no valid records (KIP-467).
    pub const INVALID_RECORD: i16 = 87;
    /// An ongoing transaction may still change the committed offset.
    pub const UNSTABLE_OFFSET_COMMIT: i16 = 88;
    /// A newer producer has the transactional id.
    pub const PRODUCER_FENCED: i16 = 90;
    /// No such user or credential (KIP-554).
    pub const RESOURCE_NOT_FOUND: i16 = 91;
    /// The request names a user more than once.
    pub const DUPLICATE_RESOURCE: i16 = 92;
    /// The user name or the iteration count is not acceptable.
    pub const UNACCEPTABLE_CREDENTIAL: i16 = 93;
    /// No topic has this id (KIP-516).
    pub const UNKNOWN_TOPIC_ID: i16 = 100;
    /// Controller endpoints were requested from a broker (KIP-919).
    pub const UNSUPPORTED_ENDPOINT_TYPE: i16 = 115;
    /// The producer must abort its transaction, and may then continue (KIP-890).
    pub const TRANSACTION_ABORTABLE: i16 = 120;
    /// The share session does not exist (KIP-932).
    pub const SHARE_SESSION_NOT_FOUND: i16 = 122;
    /// The share session's epoch is not the expected one.
    pub const INVALID_SHARE_SESSION_EPOCH: i16 = 123;
    /// There is no memory for another share session.
    pub const SHARE_SESSION_LIMIT_REACHED: i16 = 133;
}
