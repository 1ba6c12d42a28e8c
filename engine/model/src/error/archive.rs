//! The rkyv form of [`Code`]. Its types are exhaustive and exported by the client crate, and older nodes
//! reject a tag that they do not know, so it is frozen at the codes of release 0.1.0. A later code is
//! archived as an older one of the same [`Kind`].

use super::{Code, Kind};
use rkyv::rancor::Fallible;
use rkyv::{Archive, Deserialize, Place, Serialize};

macro_rules! archivable {
    ($($name:ident = $number:literal,)*) => {
        /// The codes that rkyv can represent.
        #[derive(Archive, Serialize)]
        #[rkyv(archived = ArchivedCode, resolver = CodeResolver)]
        #[repr(u16)]
        #[allow(unreachable_pub, reason = "the derived types get its visibility")]
        pub enum ArchivableCode { $($name = $number,)* }

        impl ArchivableCode {
            fn exactly(code: Code) -> Option<ArchivableCode> {
                match code {
                    $(Code::$name => Some(ArchivableCode::$name),)*
                    _ => None,
                }
            }
        }

        impl<D: Fallible + ?Sized> Deserialize<Code, D> for ArchivedCode {
            fn deserialize(&self, _: &mut D) -> Result<Code, D::Error> {
                Ok(match self { $(ArchivedCode::$name => Code::$name,)* })
            }
        }
    };
}

archivable! {
    NotReady = 1, Busy = 2, Timeout = 3, ReadFailed = 4, NotEnoughReplicas = 5, NotLeader = 10,
    WrongShard = 11, FencedEpoch = 12, UnknownEpoch = 13, InvalidRequest = 20, InvalidBatch = 21,
    BatchChecksum = 22, BatchTooLarge = 23, InvalidTimestamp = 24, UnknownTopic = 25, TopicExists = 26,
    InvalidName = 27, InvalidSetting = 28, InvalidPartitions = 29, OffsetOutOfRange = 30,
    OutOfOrderSequence = 31, ProducerFenced = 32, UnknownGroup = 33, Unsupported = 34,
    DuplicateSequence = 35, InvalidReplication = 36, DiskFull = 40, LimitReached = 41, Corrupt = 50,
    LogFailed = 51, Closed = 60, UnknownMember = 70, IllegalGeneration = 71, RebalanceInProgress = 72,
    InconsistentProtocol = 73, FencedInstance = 74, InvalidGroup = 75, InvalidSessionTimeout = 76,
    GroupFull = 77, GroupNotEmpty = 78, GroupSubscribed = 79, MetadataTooLarge = 80, NotAcquired = 81,
    FencedMemberEpoch = 82, StaleMemberEpoch = 83, UnreleasedInstance = 84, UnsupportedAssignor = 85,
    InvalidPattern = 86,
}

impl ArchivableCode {
    fn of(code: Code) -> ArchivableCode {
        ArchivableCode::exactly(code).unwrap_or_else(|| match code.kind() {
            Kind::Retry => ArchivableCode::Busy,
            Kind::NotLeader => ArchivableCode::NotLeader,
            Kind::Invalid => ArchivableCode::InvalidRequest,
            Kind::Full => ArchivableCode::LimitReached,
            Kind::Corrupt => ArchivableCode::Corrupt,
            Kind::Closed => ArchivableCode::Closed,
        })
    }
}

impl Code {
    /// Whether rkyv preserves this code. If not, it preserves only the code's [`Kind`].
    pub fn is_archivable(self) -> bool {
        ArchivableCode::exactly(self).is_some()
    }
}

impl Archive for Code {
    type Archived = ArchivedCode;
    type Resolver = CodeResolver;

    fn resolve(&self, resolver: CodeResolver, out: Place<ArchivedCode>) {
        ArchivableCode::of(*self).resolve(resolver, out);
    }
}

impl<S: Fallible + ?Sized> Serialize<S> for Code {
    fn serialize(&self, serializer: &mut S) -> Result<CodeResolver, S::Error> {
        ArchivableCode::of(*self).serialize(serializer)
    }
}
