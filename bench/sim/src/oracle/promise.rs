//! The promises by name, and what was found against them. A finding keeps the first of each promise: what follows from
//! one broken promise says nothing new.

use std::fmt;

/// What Flumen promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Promise {
    /// A record that was acked is there, by the durability that it was acked with.
    AckedIsThere,
    /// A record of an idempotent producer is there once at most; no subscriber gets a record twice.
    OnceOnly,
    /// Nothing is there that nobody sent.
    NobodySent,
    /// Records of a producer and partition lie in the order of sending.
    Order,
    /// Offsets have no holes, and nobody's reading skips a record.
    OffsetsAreDense,
    /// What was once seen at an offset is there for ever, or below the log start.
    OffsetsAreStable,
    /// The log start moves by trims and retention alone, and never back.
    LogStart,
    /// Nothing is read beyond the commit index, and that never runs back.
    CommitIndex,
    /// A position is what was asked last, and never ahead of what was delivered.
    PositionKept,
    /// A partition has one owner in a generation of a consumer group.
    OneOwner,
    /// Whoever is no member of a consumer group any more commits nothing.
    FencedOut,
    /// What a consumer group has committed is what was committed last.
    CommitKept,
    /// A consumer group rebalances for a cause alone, and a restart of its node is none.
    GroupStays,
    /// When faults end, every consumer group gets stable and reads to the end.
    GroupSettles,
    /// Topics are there when they were made, and gone when they were deleted.
    DeletedComesBack,
    /// A new topic shows nothing of an older one of its name.
    OldDataShows,
    /// Damage to acked data is reported.
    DamageReported,
    /// Damaged or foreign bytes are never served.
    DamageServed,
    /// The first record of a time is found.
    SeekByTime,
    /// A node serves, or says why not; it never fails without a cause.
    NodeServes,
    /// When faults end, every partition takes records again in time.
    Heals,
    /// Memory stays within its limits, and recovery reads no more than the journals hold, in time.
    Bounded,
    /// At the moment of an ack a majority of disks has the record.
    MajorityHasIt,
    /// A partition has one leader in a term.
    OneLeader,
    /// Nobody is sent to the start or the end, and what was deleted stays so, whichever node answers.
    NeverBack,
    /// No node says that a partition ends before what was acked, read or told.
    EndStays,
    /// While one node is in trouble the others serve.
    ServesOn,
    /// No ack while fewer replicas keep up than the topic wants.
    MinInSync,
    /// When faults end, every node has everything in time.
    CatchesUp,
    /// When faults end, all nodes have the same records, byte for byte.
    SameOnAll,
    /// Nothing that a node stores is deleted without an order.
    DeletedByOrder,
    /// When faults end, journals have free files again in time.
    JournalsFree,
    /// Each acked record of a queue ends accepted, or as a dead letter.
    NoneIsLost,
    /// A record whose accept or rejection was answered is never delivered again.
    SettledStays,
    /// No more deliveries are counted than workers got or lost, so no record is given up early.
    FewDuplicates,
    /// Under one leader a record has one worker at a time.
    OneWorker,
    /// Deliveries are counted, and end at the queue's limit.
    EveryRecordEnds,
    /// When all is settled, no disk has anything of the queue.
    EmptyIsEmpty,
    /// First deliveries rise by offset.
    FirstInOrder,
    /// A bug shows as a panic of the simulated process.
    NoPanic,
    /// What was read from the seed alone.
    SameSeedSameTrace,
}

impl fmt::Display for Promise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// A broken promise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Which.
    pub promise: Promise,
    /// What was seen, for a person.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.promise, self.what)
    }
}

/// What was found, in the order of finding.
#[derive(Debug, Default)]
pub struct Findings {
    found: Vec<Violation>,
    /// All that is promised; everything when none.
    only: Option<&'static [Promise]>,
}

/// What is promised over a disk that lies: says that it has written and has not, or wrote somewhere else, or forgets
/// a durable name. A single node cannot keep what such a disk loses, nor always know of it.
pub(super) const OVER_LIES: &[Promise] = &[
    Promise::NobodySent,
    Promise::OffsetsAreDense,
    Promise::DamageServed,
    Promise::DamageReported,
    Promise::NodeServes,
    Promise::NoPanic,
];

impl Findings {
    /// From now on nothing else is promised.
    pub(super) fn only(&mut self, promises: &'static [Promise]) {
        self.only = Some(promises);
    }

    /// Whether everything is promised.
    pub(super) fn is_all(&self) -> bool {
        self.only.is_none()
    }

    /// A promise is broken.
    pub fn report(&mut self, promise: Promise, what: String) {
        let is_promised = self.only.is_none_or(|only| only.contains(&promise));
        if is_promised && self.found.iter().all(|known| known.promise != promise) {
            self.found.push(Violation { promise, what });
        }
    }

    /// The first one.
    pub fn first(&self) -> Option<&Violation> {
        self.found.first()
    }
}
