//! One partition's state in a subscriber: its position, queued batches and credit. Plain data; the engine
//! drives it.

use crate::core::backoff::Backoff;
use crate::core::calls::CallId;
use crate::core::link::Endpoint;
use crate::core::moment::Moment;
use crate::core::subscriber::settings::Target;
use crate::record::Record;
use bytes::Bytes;
use flumen_model::{Offset, PartitionNumber, RaftGroupId, TopicId};
use std::collections::VecDeque;
use std::sync::Arc;

/// Credit is granted at the latest after this many bytes. A node silently caps a subscription's credit, so
/// half of a large window might never arrive.
const GRANT_BYTES_MAX: u32 = 512 * 1024;

/// The phase of a partition's subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Its Raft group is not known.
    Unrouted,
    /// Its start offset is not known.
    NeedsOffset,
    /// Its start offset was requested from the node.
    ListingOffset(CallId),
    /// It has a fetch offset and no subscription.
    Ready,
    /// It has a subscription, or has requested one.
    Live { place: Endpoint, handle: u32 },
    /// It has stopped with an error; a seek restarts it.
    Ended,
}

/// The state of one partition.
#[derive(Debug)]
pub(crate) struct PartitionState {
    pub(crate) topic: Arc<str>,
    pub(crate) number: PartitionNumber,
    pub(crate) route: Option<(TopicId, RaftGroupId)>,
    pub(crate) phase: Phase,
    pub(crate) target: Target,
    /// False once the application has unsubscribed, or the member has released the partition.
    pub(crate) is_assigned: bool,
    pub(crate) is_paused: bool,
    /// The unread records of the batch that a pause interrupted, and the offset after it.
    pub(crate) paused_batch: Option<(VecDeque<Record>, Offset)>,
    /// A seek has not resolved its offset yet.
    seeking: bool,
    /// The next offset to receive; all lower offsets are queued or read.
    pub(crate) fetch_offset: Offset,
    /// The next offset to return to the caller, once it is known.
    pub(crate) position: Option<Offset>,
    /// The committed offset.
    pub(crate) committed: Option<Offset>,
    /// The first record that was returned since the last commit. An aborted transaction goes back there.
    pub(crate) first_uncommitted: Option<Offset>,
    /// The position that was out of range, until the reset has resolved its new offset.
    pub(crate) reset_from: Option<Offset>,
    /// The gaps from this offset on are left by compaction, and are not reported.
    pub(crate) compacted_from: Option<Offset>,
    /// The leader epoch of the last batch read.
    pub(crate) leader_epoch: u32,
    pub(crate) not_before: Moment,
    pub(crate) backoff: Backoff,
    /// Runs of whole batches.
    pub(crate) queue: VecDeque<Bytes>,
    pub(crate) queued_bytes: usize,
    /// Bytes that were read and not yet granted again as credit.
    spent_bytes: u32,
}

impl PartitionState {
    pub(crate) fn new(topic: Arc<str>, number: PartitionNumber, backoff: Backoff) -> PartitionState {
        PartitionState {
            topic,
            number,
            route: None,
            phase: Phase::Unrouted,
            target: Target::Committed,
            is_assigned: true,
            is_paused: false,
            paused_batch: None,
            seeking: false,
            fetch_offset: Offset(0),
            position: None,
            committed: None,
            first_uncommitted: None,
            reset_from: None,
            compacted_from: None,
            leader_epoch: 0,
            not_before: Moment::default(),
            backoff,
            queue: VecDeque::new(),
            queued_bytes: 0,
            spent_bytes: 0,
        }
    }

    /// Sets the resolved start offset.
    pub(crate) fn begin_at(&mut self, offset: Offset) {
        self.fetch_offset = offset;
        self.position = Some(offset);
        self.phase = Phase::Ready;
        self.seeking = false;
    }

    /// Discards the queued batches and restarts at `target`.
    pub(crate) fn seek(&mut self, target: Target) {
        self.queue.clear();
        self.queued_bytes = 0;
        self.target = target;
        self.seeking = true;
        self.position = None;
        self.reset_from = None;
        self.compacted_from = None;
        self.phase = if self.route.is_some() { Phase::NeedsOffset } else { Phase::Unrouted };
        self.not_before = Moment::default();
    }

    pub(crate) fn unassign(&mut self) {
        self.is_assigned = false;
        self.position = None;
        self.first_uncommitted = None;
    }

    pub(crate) fn set_committed(&mut self, offset: Offset) {
        self.committed = Some(offset);
        self.first_uncommitted =
            self.first_uncommitted.filter(|_| self.position > Some(offset)).map(|first| first.max(offset));
    }

    /// Whether a seek is still resolving its offset.
    pub(crate) fn is_seeking(&self) -> bool {
        self.seeking && self.phase != Phase::Ended
    }

    /// The initial credit of a new subscription, less the bytes already queued.
    pub(crate) fn first_credit(&mut self, credit_bytes: u32) -> u32 {
        self.spent_bytes = 0;
        let queued = u32::try_from(self.queued_bytes).unwrap_or(u32::MAX);
        credit_bytes.saturating_sub(queued).max(1)
    }

    /// Records that `bytes` were read. Returns the credit to grant if that is due.
    pub(crate) fn spend(&mut self, bytes: usize, credit_bytes: u32) -> Option<u32> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.spent_bytes = self.spent_bytes.saturating_add(bytes);
        let due = self.spent_bytes >= (credit_bytes / 2).min(GRANT_BYTES_MAX);
        due.then(|| std::mem::take(&mut self.spent_bytes))
    }
}
