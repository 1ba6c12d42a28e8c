//! The changes of a subscriber's partitions that its application can ask for.

use flumen_model::{Offset, PartitionNumber};
use std::collections::VecDeque;
use std::mem::discriminant;
use std::sync::Arc;

/// What has happened to a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventKind {
    /// The subscriber reads the partition from now on.
    Assigned,
    /// The consumer group takes the partition back. No more records follow, and a commit is possible for ten
    /// seconds.
    Revoked,
    /// The partition is gone without that commit, or without a revocation. Its next owner reads the
    /// uncommitted records again.
    Lost,
    /// Records were deleted before they were read.
    Gap {
        /// The first skipped offset.
        from: Offset,
        /// The offset at which reading continues.
        to: Offset,
    },
    /// The position was beyond the end of the log, and was moved back.
    Reset {
        /// The former position.
        from: Offset,
        /// The offset at which reading continues.
        to: Offset,
    },
}

/// A change of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionEvent {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionNumber,
    /// The change.
    pub kind: EventKind,
}

/// Events in order, by partition index. An application may never take them, so only a partition's latest of
/// each kind is kept.
#[derive(Debug, Default)]
pub(super) struct Events(VecDeque<(usize, EventKind)>);

impl Events {
    pub(super) fn push(&mut self, part: usize, kind: EventKind) {
        self.0.retain(|(other, earlier)| *other != part || discriminant(earlier) != discriminant(&kind));
        self.0.push_back((part, kind));
    }

    pub(super) fn pop(&mut self) -> Option<(usize, EventKind)> {
        self.0.pop_front()
    }

    pub(super) fn forget(&mut self, part: usize) {
        self.0.retain(|(other, _)| *other != part);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
