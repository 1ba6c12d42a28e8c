//! Errors that say what to do. Few kinds; each code has a kind, a stable number on the wire and Kafka's code.
//! An error never carries a stranger's bytes unbounded.

mod kafka;

use std::fmt;

/// What the caller should do about an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// Nothing is wrong with the request: send it again, after a moment.
    Retry,
    /// Somebody else leads or owns this: refresh the routing and send it there.
    NotLeader,
    /// The request can never succeed as it is: change it.
    Invalid,
    /// A limit or the disk is full: free or allow something first.
    Full,
    /// Stored data is damaged: see `flumen check`.
    Corrupt,
    /// The connection, the log or the node is going away.
    Closed,
}

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $kind:ident, kafka $kafka:literal;)*) => {
        /// What went wrong, with a stable number. Numbers are never reused.
        #[derive(
            rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
            Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash,
        )]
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

            /// Kafka's usual number for it (`Errors.java`); an answer has that of its API, see [`Code::kafka_on`].
            pub fn kafka(self) -> i16 {
                match self { $(Code::$name => $kafka,)* }
            }

            /// The code of a number read from the wire.
            pub fn from_number(number: u16) -> Option<Code> {
                match number { $($number => Some(Code::$name),)* _ => None }
            }
        }
    };
}

codes! {
    /// The node is starting or the group has no leader yet.
    NotReady = 1, Retry, kafka 5;
    /// Too much is in flight: back off. Nothing was written.
    Busy = 2, Retry, kafka 89;
    /// A wait ran out of time, or the leader changed meanwhile. The outcome of a write is unknown.
    Timeout = 3, Retry, kafka 7;
    /// Stored records could not be read just now; they are not damaged.
    ReadFailed = 4, Retry, kafka 56;
    /// The partition has fewer replicas than its topic wants for such an append.
    NotEnoughReplicas = 5, Retry, kafka 19;
    /// This replica does not lead the group. A batch that gets this error was not written.
    NotLeader = 10, NotLeader, kafka 6;
    /// The partition is owned by another shard of this node: connect to that one.
    WrongShard = 11, NotLeader, kafka 6;
    /// The partition's leader has a newer epoch than the one that was named: refresh the metadata.
    FencedEpoch = 12, NotLeader, kafka 74;
    /// The partition's leader that was named has an epoch that is not known here yet.
    UnknownEpoch = 13, Retry, kafka 75;
    /// The frame or argument is malformed.
    InvalidRequest = 20, Invalid, kafka 42;
    /// The record batch is malformed, or its counts or offsets lie.
    InvalidBatch = 21, Invalid, kafka 87;
    /// The record batch's own checksum does not match.
    BatchChecksum = 22, Invalid, kafka 2;
    /// The batch is over the topic's or the node's limit.
    BatchTooLarge = 23, Invalid, kafka 10;
    /// A timestamp out of the topic's bounds.
    InvalidTimestamp = 24, Invalid, kafka 32;
    /// No such topic or partition.
    UnknownTopic = 25, Invalid, kafka 3;
    /// A topic of that name exists.
    TopicExists = 26, Invalid, kafka 36;
    /// Not a legal topic or subscription name.
    InvalidName = 27, Invalid, kafka 17;
    /// Unknown setting, or a value out of its range.
    InvalidSetting = 28, Invalid, kafka 40;
    /// Not a legal number of partitions.
    InvalidPartitions = 29, Invalid, kafka 37;
    /// The offset is below the log start or above the high watermark.
    OffsetOutOfRange = 30, Invalid, kafka 1;
    /// An idempotent producer's sequence is not the next one.
    OutOfOrderSequence = 31, Invalid, kafka 45;
    /// An idempotent producer's epoch is older than the newest seen.
    ProducerFenced = 32, Invalid, kafka 47;
    /// No such subscription.
    UnknownSubscription = 33, Invalid, kafka 69;
    /// A version, feature or operation that this node does not speak.
    Unsupported = 34, Invalid, kafka 35;
    /// A repeat of a batch that is older than the ones remembered.
    DuplicateSequence = 35, Invalid, kafka 46;
    /// Not a number of replicas that the cluster can give.
    InvalidReplication = 36, Invalid, kafka 38;
    /// The disk or its quota is full for users' records.
    DiskFull = 40, Full, kafka 56;
    /// A limit of this node (partitions, connections, producers, memory).
    LimitReached = 41, Full, kafka 44;
    /// Acked data is damaged; the partition is served read-only up to the damage.
    Corrupt = 50, Corrupt, kafka 56;
    /// The log failed and takes no more appends.
    LogFailed = 51, Closed, kafka 56;
    /// The node or connection is closing.
    Closed = 60, Closed, kafka 7;
    /// No such member in the group: it left, or was not heard of in time. Join again.
    UnknownMember = 70, Invalid, kafka 25;
    /// The member speaks for a generation of the group that is over: join again.
    IllegalGeneration = 71, Invalid, kafka 22;
    /// The group is between two generations: join again.
    RebalanceInProgress = 72, Retry, kafka 27;
    /// The member's protocols have nothing in common with the group's.
    InconsistentProtocol = 73, Invalid, kafka 23;
    /// Another member took over the static name.
    FencedInstance = 74, Invalid, kafka 82;
    /// Not a legal group id.
    InvalidGroup = 75, Invalid, kafka 24;
    /// The session timeout is out of the node's bounds.
    InvalidSessionTimeout = 76, Invalid, kafka 26;
    /// The group takes no more members, or no more bytes of what they say.
    GroupFull = 77, Full, kafka 81;
    /// The group still has members.
    GroupNotEmpty = 78, Invalid, kafka 68;
    /// The group is subscribed to the topic whose offsets shall go.
    GroupSubscribed = 79, Invalid, kafka 86;
    /// A position's metadata are too long.
    MetadataTooLarge = 80, Invalid, kafka 12;
    /// A record is not lent to the worker that speaks of it: its time was over, and others may have it.
    NotLent = 81, Invalid, kafka 121;
    /// The member's epoch is not the coordinator's: drop all partitions and join again.
    FencedMemberEpoch = 82, Invalid, kafka 110;
    /// A commit in an epoch of the member that is over.
    StaleMemberEpoch = 83, Invalid, kafka 113;
    /// Another member still has the static name.
    UnreleasedInstance = 84, Invalid, kafka 111;
    /// The coordinator has no such way to share partitions.
    UnsupportedAssignor = 85, Invalid, kafka 112;
    /// The regular expression for topics cannot be used.
    InvalidPattern = 86, Invalid, kafka 128;
}

/// An error with its code and a sentence that says what is wrong and what to do.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// What went wrong.
    pub code: Code,
    /// One clear sentence for a person.
    pub message: String,
}

/// The house's result.
pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// An error of this code with a sentence.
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
    fn every_code_comes_back_from_its_number() {
        for &code in Code::ALL {
            assert_eq!(Code::from_number(code as u16), Some(code));
        }
        assert_eq!(Code::from_number(0), None, "0 means success on the wire");
    }
}
