//! Newtypes for ids, offsets and timestamps. They keep a Kafka offset apart from a Raft index, and a Raft
//! group id from a partition number. None converts implicitly into another.

use std::fmt;

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($int:ty)) => {
        $(#[$doc])*
        #[derive(
            rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
            Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default,
        )]
        pub struct $name(pub $int);

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}

id! {
    /// The id of a Raft group, which replicates one partition or one of the internal state machines. The
    /// metadata Raft group allocates ids from a counter and never reuses them. The journal, the wire
    /// protocols and the metrics identify Raft groups by this id.
    RaftGroupId(u64)
}
id! {
    /// A partition's number within its topic, starting at 0.
    PartitionNumber(u32)
}
id! {
    /// The id of a node, starting at 1; Kafka's broker id. An id is assigned once, and is bound to one data
    /// directory at a time.
    NodeId(u32)
}
id! {
    /// The id of a shard, which owns a journal and the segments of its partitions. The shards are fixed when
    /// the data directory is formatted, and are independent of CPUs.
    ShardId(u16)
}
id! {
    /// A record's offset in its partition, as in Kafka. Offsets are consecutive from 0 and never negative.
    Offset(u64)
}
id! {
    /// A log sequence number: a byte position in a shard's journal. It is never reused.
    Lsn(u64)
}
id! {
    /// The id of an idempotent producer. The metadata Raft group allocates ids in blocks.
    ProducerId(i64)
}
id! {
    /// Milliseconds since the Unix epoch, Kafka's timestamp.
    UnixMillis(i64)
}

impl RaftGroupId {
    /// The metadata Raft group, which holds topics, settings and replica placement. It is always on shard 0.
    pub const METADATA: RaftGroupId = RaftGroupId(0);
    /// The offsets Raft group, which holds the committed offsets of consumer groups and subscriptions. It is
    /// always on shard 0.
    pub const OFFSETS: RaftGroupId = RaftGroupId(1);
    /// The first id that is allocated to a partition. Lower ids are reserved for internal Raft groups.
    pub const FIRST_DATA: RaftGroupId = RaftGroupId(16);

    /// Whether this is an internal Raft group, which keeps its whole state in snapshots and has no segments.
    pub fn is_state(self) -> bool {
        self < Self::FIRST_DATA
    }
}

impl NodeId {
    /// The id of the first node of a cluster, and of a standalone node.
    pub const FIRST: NodeId = NodeId(1);
}

impl Offset {
    /// This offset plus `records`.
    pub fn plus(self, records: u64) -> Offset {
        Offset(self.0 + records)
    }
}

impl Lsn {
    /// This LSN plus `bytes`.
    pub fn plus(self, bytes: u64) -> Lsn {
        Lsn(self.0 + bytes)
    }
}

/// A topic's unique id. A topic that is recreated under the same name gets a new id.
#[derive(
    rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
pub struct TopicId(pub uuid::Uuid);

impl TopicId {
    /// The placeholder topic id of the internal Raft groups.
    pub const INTERNAL: TopicId = TopicId(uuid::Uuid::nil());

    /// Creates a version 4 UUID from 128 random bits that the caller supplies.
    pub fn from_random(bits: u128) -> TopicId {
        TopicId(uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid())
    }
}

impl fmt::Debug for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TopicId({})", self.0)
    }
}

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
