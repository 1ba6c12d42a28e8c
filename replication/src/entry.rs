//! One entry of the Raft log. The payload is shared, never copied, and opaque to this crate.

use crate::ids::{Index, Term};
use bytes::Bytes;
use raft::eraftpb::{self, EntryType};
use std::fmt;

/// Marks a batch in the entry's context, because the `raft` crate has only one kind of normal entry.
const BATCH: &[u8] = b"B";
/// Marks a command.
const COMMAND: &[u8] = b"C";

/// The kind of an entry's payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EntryKind {
    /// A client's record batch.
    Batch,
    /// A command for the Raft group's state machine: log start offset, committed offsets or metadata.
    Command,
    /// A configuration change. The driver applies it before it hands the entry out.
    Conf,
    /// A no-op: the first entry of a leader's term, a fence, or a rejected configuration change.
    Noop,
}

/// One entry. Cloning shares `data`.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its index in the log.
    pub index: Index,
    /// The term of the leader that appended it.
    pub term: Term,
    /// The kind of `data`.
    pub kind: EntryKind,
    /// The payload, exactly as it was proposed. For [`EntryKind::Conf`], the driver's own encoding.
    pub data: Bytes,
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {}.{} of {} bytes", self.kind, self.term, self.index, self.data.len())
    }
}

impl Entry {
    /// Converts from the `raft` crate's form. Moves the payload.
    #[inline]
    pub(crate) fn from_raft(entry: eraftpb::Entry) -> Entry {
        Entry {
            index: Index(entry.index),
            term: Term::from_raft(entry.term),
            kind: kind_of(&entry),
            data: entry.data,
        }
    }

    /// Converts to the `raft` crate's form. Shares the payload.
    pub(crate) fn to_raft(&self) -> eraftpb::Entry {
        let mut entry = proposal(self.kind, self.data.clone());
        entry.index = self.index.0;
        entry.term = self.term.raft();
        entry
    }
}

/// An entry without an index or term yet.
pub(crate) fn proposal(kind: EntryKind, data: Bytes) -> eraftpb::Entry {
    let context = match kind {
        EntryKind::Batch => Bytes::from_static(BATCH),
        EntryKind::Command => Bytes::from_static(COMMAND),
        EntryKind::Conf | EntryKind::Noop => Bytes::new(),
    };
    let entry_type = match kind {
        EntryKind::Conf => EntryType::EntryConfChangeV2,
        _ => EntryType::EntryNormal,
    };
    eraftpb::Entry { entry_type, context, data, ..eraftpb::Entry::default() }
}

/// The kind of an entry in the `raft` crate's form.
pub(crate) fn kind_of(entry: &eraftpb::Entry) -> EntryKind {
    match (entry.entry_type, entry.context.as_ref()) {
        (EntryType::EntryConfChangeV2, _) => EntryKind::Conf,
        (EntryType::EntryNormal, BATCH) => EntryKind::Batch,
        (EntryType::EntryNormal, COMMAND) => EntryKind::Command,
        (EntryType::EntryNormal, context) => {
            assert!(context.is_empty() && entry.data.is_empty(), "only this driver writes entries");
            EntryKind::Noop
        }
        (EntryType::EntryConfChange, _) => {
            unreachable!("this driver proposes only ConfChangeV2")
        }
    }
}
