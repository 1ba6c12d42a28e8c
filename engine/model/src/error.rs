//! Error codes. Each code has a [`Kind`] that tells the caller what to do, a stable number on the wire, and a
//! Kafka error code. Untrusted input is truncated before it is included in a message.

mod archive;
mod kafka;
mod offset_mismatch;

pub use archive::{ArchivedCode, CodeResolver};

use std::fmt;

/// What the caller should do about an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// The failure is transient: retry the same request after a backoff.
    Retry,
    /// Another node or shard is the leader or owner: refresh the metadata and send the request there.
    NotLeader,
    /// The request cannot succeed unless it is changed.
    Invalid,
    /// A limit was reached or the disk is full: free resources or raise the limit, then retry.
    Full,
    /// Stored data is corrupt: run `flumen check`.
    Corrupt,
    /// The connection, the log or the node is shutting down.
    Closed,
}

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $kind:ident, kafka $kafka:literal;)*) => {
        /// The cause of an error, with a stable number. Numbers are never reused.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u16)]
        #[non_exhaustive]
        pub enum Code { $($(#[$doc])* $name = $number,)* }

        impl Code {
            /// All codes, for tables and tests.
            pub const ALL: &'static [Code] = &[$(Code::$name,)*];

            /// What the caller should do.
            pub fn kind(self) -> Kind {
                match self { $(Code::$name => Kind::$kind,)* }
            }

            /// The usual Kafka error code (`Errors.java`). Responses use the code for their API, see
            /// [`Code::kafka_on`].
            pub fn kafka(self) -> i16 {
                match self { $(Code::$name => $kafka,)* }
            }

            /// Looks up a code by its number on the wire.
            pub fn from_number(number: u16) -> Option<Code> {
                match number { $($number => Some(Code::$name),)* _ => None }
            }
        }
    };
}

codes! {
    /// The node is starting, or the partition or coordinator has no leader yet.
    NotReady = 1, Retry, kafka 5;
    /// Too many requests or bytes are in flight: back off and retry. Nothing was written.
    Busy = 2, Retry, kafka 89;
    /// The request timed out, or the leader changed while it was waiting. The outcome of a write is unknown.
    Timeout = 3, Retry, kafka 7;
    /// Stored records could not be read because of a transient failure. They are not corrupt.
    ReadFailed = 4, Retry, kafka 56;
    /// The partition has fewer in-sync replicas than `min.insync.replicas` requires for an `acks=all` append.
    NotEnoughReplicas = 5, Retry, kafka 19;
    /// This replica is not the leader. A batch that gets this error was not written.
    NotLeader = 10, NotLeader, kafka 6;
    /// Another shard of this node owns the partition: connect to that shard.
    WrongShard = 11, NotLeader, kafka 6;
    /// The leader epoch in the request is older than the partition's: refresh the metadata.
    FencedEpoch = 12, NotLeader, kafka 74;
    /// The leader epoch in the request is newer than this replica knows: retry.
    UnknownEpoch = 13, Retry, kafka 75;
    /// The request or one of its arguments is malformed.
    InvalidRequest = 20, Invalid, kafka 42;
    /// The record batch is malformed, or its counts or offsets do not match its records.
    InvalidBatch = 21, Invalid, kafka 87;
    /// The record batch does not match its checksum.
    BatchChecksum = 22, Invalid, kafka 2;
    /// The batch exceeds the topic's `max.message.bytes` or the node's limit.
    BatchTooLarge = 23, Invalid, kafka 10;
    /// A record's timestamp is outside the range that the topic allows.
    InvalidTimestamp = 24, Invalid, kafka 32;
    /// The topic or partition does not exist.
    UnknownTopic = 25, Invalid, kafka 3;
    /// A topic with that name already exists.
    TopicExists = 26, Invalid, kafka 36;
    /// The topic or subscription name is not valid.
    InvalidName = 27, Invalid, kafka 17;
    /// The setting is unknown, or its value is out of range.
    InvalidSetting = 28, Invalid, kafka 40;
    /// The partition count is not valid.
    InvalidPartitions = 29, Invalid, kafka 37;
    /// The offset is below the log start offset or above the high watermark.
    OffsetOutOfRange = 30, Invalid, kafka 1;
    /// An idempotent producer's sequence number is not the expected one.
    OutOfOrderSequence = 31, Invalid, kafka 45;
    /// An idempotent producer was fenced by a newer epoch.
    ProducerFenced = 32, Invalid, kafka 47;
    /// The consumer group or subscription does not exist.
    UnknownGroup = 33, Invalid, kafka 69;
    /// This node does not support the version, feature or operation.
    Unsupported = 34, Invalid, kafka 35;
    /// The batch is a duplicate, and older than the batches whose offsets the leader still remembers.
    DuplicateSequence = 35, Invalid, kafka 46;
    /// The replication factor is not one that the cluster can provide.
    InvalidReplication = 36, Invalid, kafka 38;
    /// The disk or its quota is full, and produce requests are rejected.
    DiskFull = 40, Full, kafka 56;
    /// A limit of this node was reached: partitions, connections, producers or memory.
    LimitReached = 41, Full, kafka 44;
    /// Acknowledged data is corrupt. The partition is read-only, and serves the records before the
    /// corruption.
    Corrupt = 50, Corrupt, kafka 56;
    /// The log had an I/O error and accepts no more appends.
    LogFailed = 51, Closed, kafka 56;
    /// The node or connection is closing.
    Closed = 60, Closed, kafka 7;
    /// The member is not in the consumer group: it left, or its session timed out. Rejoin the group.
    UnknownMember = 70, Invalid, kafka 25;
    /// The member's generation is not the consumer group's current one: rejoin the group.
    IllegalGeneration = 71, Invalid, kafka 22;
    /// The consumer group is rebalancing: rejoin the group.
    RebalanceInProgress = 72, Retry, kafka 27;
    /// The member supports none of the consumer group's protocols.
    InconsistentProtocol = 73, Invalid, kafka 23;
    /// Another member has taken over this `group.instance.id`.
    FencedInstance = 74, Invalid, kafka 82;
    /// The group id is not valid.
    InvalidGroup = 75, Invalid, kafka 24;
    /// The session timeout is outside the range that the node allows.
    InvalidSessionTimeout = 76, Invalid, kafka 26;
    /// The consumer group has reached its limit on members or on member metadata.
    GroupFull = 77, Full, kafka 81;
    /// The consumer group still has members.
    GroupNotEmpty = 78, Invalid, kafka 68;
    /// The offsets cannot be deleted, because the consumer group is subscribed to the topic.
    GroupSubscribed = 79, Invalid, kafka 86;
    /// The metadata of a committed offset is too long.
    MetadataTooLarge = 80, Invalid, kafka 12;
    /// The worker has not acquired the record: its lock expired, and another worker may have it.
    NotAcquired = 81, Invalid, kafka 121;
    /// The member epoch does not match the coordinator's: give up all partitions and rejoin the group.
    FencedMemberEpoch = 82, Invalid, kafka 110;
    /// An offset commit carries an outdated member epoch.
    StaleMemberEpoch = 83, Invalid, kafka 113;
    /// Another member still holds this `group.instance.id`.
    UnreleasedInstance = 84, Invalid, kafka 111;
    /// The coordinator does not support the requested assignor.
    UnsupportedAssignor = 85, Invalid, kafka 112;
    /// The regular expression of a topic subscription is not valid.
    InvalidPattern = 86, Invalid, kafka 128;
    /// The login failed, or the connection needs one.
    AuthenticationFailed = 90, Invalid, kafka 58;
    /// The ACLs do not allow the operation on the topic, whether or not it exists.
    TopicAuthorizationFailed = 91, Invalid, kafka 29;
    /// The ACLs do not allow the operation on the group or subscription.
    GroupAuthorizationFailed = 92, Invalid, kafka 30;
    /// The ACLs do not allow the operation on the cluster.
    ClusterAuthorizationFailed = 93, Invalid, kafka 31;
    /// The ACLs do not allow the operation on the transactional id.
    TransactionalIdAuthorizationFailed = 94, Invalid, kafka 53;
    /// The node runs without `--security`.
    SecurityDisabled = 95, Invalid, kafka 54;
    /// The user, or its credential for the mechanism, does not exist.
    UnknownUser = 96, Invalid, kafka 91;
    /// A user with that name already exists.
    UserExists = 97, Invalid, kafka 92;
    /// The user name or credential is not acceptable.
    InvalidCredential = 98, Invalid, kafka 93;
    /// A TLS handshake failed, or a certificate or key is unusable.
    Tls = 99, Invalid, kafka 58;
    /// The request does not fit the state of the producer's transaction.
    InvalidTransactionState = 110, Invalid, kafka 48;
    /// The transactional id does not exist: it was never initialized, or has expired.
    UnknownTransactionalId = 111, Invalid, kafka 49;
    /// The transaction timeout is outside the range that the coordinator allows.
    InvalidTransactionTimeout = 112, Invalid, kafka 50;
    /// The markers of the producer's previous transaction are still being written: retry.
    ConcurrentTransactions = 113, Retry, kafka 51;
    /// A conditional append was refused, because the partition ends at another offset: see
    /// [`Error::end_offset`].
    OffsetMismatch = 120, Invalid, kafka 42;
}

/// An error code and a message that gives the cause and the remedy.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// The error code.
    pub code: Code,
    /// A human-readable message.
    pub message: String,
}

/// The result type of all Flumen crates.
pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// Creates an error.
    pub fn new(code: Code, message: impl Into<String>) -> Error {
        Error { code, message: message.into() }
    }

    /// What the caller should do.
    pub fn kind(&self) -> Kind {
        self.code.kind()
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.message)
    }
}

impl std::error::Error for Error {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_round_trips_through_its_number() {
        for &code in Code::ALL {
            assert_eq!(Code::from_number(code as u16), Some(code));
        }
        assert_eq!(Code::from_number(0), None, "0 means success on the wire");
    }
}
