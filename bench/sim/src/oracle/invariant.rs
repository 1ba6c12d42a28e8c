//! The promises by name, and what was found against them. A finding keeps the first of each promise: what follows from
//! one broken promise says nothing new.

use std::fmt;

/// What Flumen promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Invariant {
    /// A record that was acked is there, by the durability that it was acked with.
    AckedRecordsPresent,
    /// A record of an idempotent producer is there once at most; no subscriber gets a record twice.
    NoDuplicates,
    /// Nothing is there that nobody sent.
    NoPhantomRecords,
    /// Records of a producer and partition lie in the order of sending.
    ProducerOrder,
    /// Offsets have no holes, and nobody's reading skips a record.
    OffsetsAreDense,
    /// What was once seen at an offset is there for ever, or below the log start.
    OffsetsAreStable,
    /// The log start moves by trims and retention alone, and never back.
    LogStart,
    /// Nothing is read beyond the commit index, and that never runs back.
    CommitIndex,
    /// A position is what was asked last, and never ahead of what was delivered.
    SubscriptionOffsetKept,
    /// A partition has one owner in a generation of a consumer group.
    OneOwnerPerGeneration,
    /// Whoever is no member of a consumer group any more commits nothing.
    FormerMembersFenced,
    /// What a consumer group has committed is what was committed last.
    GroupOffsetKept,
    /// A consumer group rebalances for a cause alone, and a restart of its node is none.
    NoSpuriousRebalance,
    /// When faults end, every consumer group gets stable and reads to the end.
    GroupStabilizes,
    /// Topics are there when they were made, and gone when they were deleted.
    TopicExistence,
    /// A new topic shows nothing of an older one of its name.
    NoDataFromDeletedTopic,
    /// Damage to acked data is reported.
    CorruptionReported,
    /// Damaged or foreign bytes are never served.
    CorruptionNotServed,
    /// The first record of a time is found.
    SeekByTime,
    /// A node serves, or says why not; it never fails without a cause.
    NodeServes,
    /// When faults end, every partition takes records again in time.
    RecoversAfterFaults,
    /// Memory stays within its limits, and recovery reads no more than the journals hold, in time.
    BoundedResources,
    /// At the moment of an ack a majority of disks has the record.
    DurableOnMajority,
    /// A partition has one leader in a term.
    OneLeaderPerTerm,
    /// Nobody is sent to the start or the end, and what was deleted stays so, whichever node answers.
    NoOffsetReset,
    /// No node says that a partition ends before what was acked, read or told.
    EndOffsetMonotonic,
    /// While one node is in trouble the others serve.
    AvailableDuringFault,
    /// No ack while fewer replicas keep up than the topic wants.
    MinInSync,
    /// When faults end, every node has everything in time.
    CatchesUp,
    /// When faults end, all nodes have the same records, byte for byte.
    ReplicasIdentical,
    /// Nothing that a node stores is deleted without an order.
    NoUnrequestedDeletion,
    /// When faults end, journals have free files again in time.
    JournalsReclaimed,
    /// Each acked record of a queue ends accepted, or as a dead letter.
    QueueLosesNothing,
    /// A record whose accept or rejection was answered is never delivered again.
    AcknowledgedNotRedelivered,
    /// No more deliveries are counted than workers got or lost, so no record is given up early.
    DeliveryCountAccurate,
    /// Under one leader a record has one worker at a time.
    OneWorkerPerRecord,
    /// Deliveries are counted, and end at the queue's limit.
    DeliveryLimit,
    /// When all is settled, no disk has anything of the queue.
    EmptyQueueFreesDisk,
    /// First deliveries rise by offset.
    FirstDeliveriesInOrder,
    /// A bug shows as a panic of the simulated process.
    NoPanic,
    /// What was read from the seed alone.
    SameSeedSameTrace,
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// A broken promise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Which.
    pub invariant: Invariant,
    /// What was seen, for a person.
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.detail)
    }
}

/// What was found, in the order of finding.
#[derive(Debug, Default)]
pub struct Findings {
    found: Vec<Violation>,
    /// All that is promised; everything when none.
    only: Option<&'static [Invariant]>,
}

/// What is promised over a disk that lies: says that it has written and has not, or wrote somewhere else, or forgets
/// a durable name. A single node cannot keep what such a disk loses, nor always know of it.
pub(super) const WITH_LYING_DISK: &[Invariant] = &[
    Invariant::NoPhantomRecords,
    Invariant::OffsetsAreDense,
    Invariant::CorruptionNotServed,
    Invariant::CorruptionReported,
    Invariant::NodeServes,
    Invariant::NoPanic,
];

impl Findings {
    /// From now on nothing else is promised.
    pub(super) fn only(&mut self, invariants: &'static [Invariant]) {
        self.only = Some(invariants);
    }

    /// Whether everything is promised.
    pub(super) fn is_all(&self) -> bool {
        self.only.is_none()
    }

    /// A promise is broken.
    pub fn report(&mut self, invariant: Invariant, what: String) {
        let is_checked = self.only.is_none_or(|only| only.contains(&invariant));
        if is_checked && self.found.iter().all(|known| known.invariant != invariant) {
            self.found.push(Violation { invariant, detail: what });
        }
    }

    /// The first one.
    pub fn first(&self) -> Option<&Violation> {
        self.found.first()
    }
}
