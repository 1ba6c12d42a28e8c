//! Newtypes for replica ids, log indexes and terms. They never convert into each other, and an index is never
//! a Kafka offset.

use std::fmt;

/// One replica of one Raft group on one disk. The controller assigns it and **never reuses it**: a wiped
/// disk, or a replica that returns after its removal, gets a new id. 0 means none.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ReplicaId(pub u64);

/// A Raft log index, from 1. The log may start at any index; 0 is the empty log of a joining replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Index(pub u64);

/// A Raft term, Kafka's leader epoch. The `raft` crate uses 64 bits; this crate asserts that 32 are enough.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Term(pub u32);

impl ReplicaId {
    /// No replica: no vote, or no leader.
    pub const NONE: ReplicaId = ReplicaId(0);
}

impl Index {
    /// The next index.
    pub fn next(self) -> Index {
        Index(self.0 + 1)
    }
}

impl Term {
    /// Converts from the `raft` crate's term.
    ///
    /// # Panics
    /// If it exceeds 32 bits. Four billion elections in one Raft group can only be a bug.
    #[inline]
    pub(crate) fn from_raft(term: u64) -> Term {
        Term(u32::try_from(term).expect("a Raft term fits Kafka's 32-bit leader epoch"))
    }

    /// Converts to the `raft` crate's term.
    pub(crate) fn raft(self) -> u64 {
        u64::from(self.0)
    }
}

macro_rules! shown {
    ($($name:ident)*) => {$(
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
    )*};
}

shown!(ReplicaId Index Term);

impl Term {
    /// The least by which a recovery from data loss raises the term. Lost replicas may have had newer terms,
    /// and clients refuse a leader epoch below one that they know. Elections alone do not get this far, so
    /// the step also marks the loss in the log.
    pub const LOSS_STEP: u32 = 1 << 15;
}
