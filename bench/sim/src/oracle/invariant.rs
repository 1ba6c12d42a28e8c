//! The invariants and their violations. Only the first violation of each invariant is kept, because later
//! ones are usually its consequences.

use std::fmt;

/// Flumen's guarantees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Invariant {
    /// An acked record is present, to the durability level of its ack.
    AckedRecordsPresent,
    /// An idempotent producer's record is stored at most once, and no subscriber receives a record twice.
    NoDuplicates,
    /// Every stored record was sent by a client.
    NoPhantomRecords,
    /// A producer's records in a partition are in send order.
    ProducerOrder,
    /// Offsets have no gaps, and no consumer skips a record.
    OffsetsAreDense,
    /// The record at an offset never changes, until the log start passes it.
    OffsetsAreStable,
    /// Only trims and retention move the log start, and it never moves back.
    LogStart,
    /// No read goes beyond the commit index, which never moves back.
    CommitIndex,
    /// A subscription's offset is the one committed last, and is never ahead of the delivered records.
    SubscriptionOffsetKept,
    /// A partition has one owner in a generation of a consumer group.
    OneOwnerPerGeneration,
    /// A former member of a consumer group cannot commit.
    FormerMembersFenced,
    /// A mirror has its source's committed records at their offsets, and no others. After a clean promotion,
    /// each kind of consumer continues where it would have at the source.
    MirrorMatchesSource,
    /// A mirror of a quiet source can be promoted, and then stores what producers send.
    MirrorPromotes,
    /// A read from the object store, or of a restored topic, returns the records that were written.
    TiersMatch,
    /// A quiet partition is uploaded completely, and the store keeps no garbage.
    StoreConverges,
    /// A consumer group's offset is the one committed last.
    GroupOffsetKept,
    /// A consumer group rebalances only for a cause, and a node restart is not one.
    NoSpuriousRebalance,
    /// After faults end, every consumer group becomes stable and consumes to the end.
    GroupStabilizes,
    /// A topic exists from its creation until its deletion, and not afterwards.
    TopicExistence,
    /// A recreated topic has no data of the deleted one.
    NoDataFromDeletedTopic,
    /// Corruption of acked data is reported.
    CorruptionReported,
    /// Corrupt or foreign bytes are never served.
    CorruptionNotServed,
    /// A lookup by timestamp finds the first matching record.
    SeekByTime,
    /// A node serves requests or reports why it cannot, and never fails without a cause.
    NodeServes,
    /// After faults end, every partition accepts records again in time.
    RecoversAfterFaults,
    /// Memory stays within its limits, and recovery is bounded in time and by the journal size.
    BoundedResources,
    /// At the moment of an ack, the record is durable on a majority of replicas.
    DurableOnMajority,
    /// A partition has at most one leader per term.
    OneLeaderPerTerm,
    /// No replica serves as the leader once a later leader has acknowledged a write.
    OneServingLeader,
    /// No node forces an offset reset on a consumer with a valid offset, or reports deleted records as
    /// present.
    NoOffsetReset,
    /// No node reports an end offset below one that was acked, read or reported before.
    EndOffsetMonotonic,
    /// While one node is faulty, the others keep serving.
    AvailableDuringFault,
    /// No record is acked with fewer in-sync replicas than `min.insync.replicas`.
    MinInSync,
    /// After faults end, every replica catches up in time.
    CatchesUp,
    /// After faults end, all replicas are identical byte for byte.
    ReplicasIdentical,
    /// A node deletes no data unless a client requested it.
    NoUnrequestedDeletion,
    /// After faults end, journals have free files again in time.
    JournalsReclaimed,
    /// Every acked record of a queue is eventually accepted or dead-lettered.
    QueueLosesNothing,
    /// A record is never redelivered after a successful accept or reject.
    AcknowledgedNotRedelivered,
    /// The delivery count does not exceed the deliveries that workers received or lost, so no record is
    /// dead-lettered early.
    DeliveryCountAccurate,
    /// Under one leader, at most one worker holds a record at a time.
    OneWorkerPerRecord,
    /// Deliveries are counted, and stop at the queue's limit.
    DeliveryLimit,
    /// Once all records are acknowledged, no disk has files of the queue.
    EmptyQueueFreesDisk,
    /// First deliveries are in offset order.
    FirstDeliveriesInOrder,
    /// With `queue.order=key`, a job is delivered only after all earlier jobs with its key are finished.
    KeysInOrder,
    /// No job is delivered before its due time, while the clocks are right.
    NeverEarly,
    /// Once a node has applied the revocation of a user's rights or its deletion, the user gets no newer
    /// record from that node, and the node accepts no newer record from it.
    RevocationHolds,
    /// A client without rights neither reads nor writes.
    NoAccessWithoutRights,
    /// A compacted partition has the latest value of each key.
    LatestValuePresent,
    /// No disk holds, and no consumer that keeps up is left with, a value whose tombstone is gone.
    NoDeletedKeyReturns,
    /// A replica lacks only records that a compaction order which it has applied removes.
    NoRemovalWithoutOrder,
    /// Records stay for `min.compaction.lag.ms`, and tombstones for `delete.retention.ms`.
    NoEarlyRemoval,
    /// A replica's tombstone horizon and cleaned offsets are true, and the horizon is not above any of them.
    TombstoneHorizonHolds,
    /// A consumer gets from any offset of a compacted partition to its end.
    ConsumersReachTheEnd,
    /// After faults end, every replica holds exactly what the naive model leaves, and no replaced file.
    CompactionCompletes,
    /// A transaction's records and offsets are all visible or all invisible, and visible if its commit was
    /// acked.
    AllOrNothing,
    /// No consumer of committed data sees a record or an offset of an open or aborted transaction.
    NoAbortedRead,
    /// The last stable offset never moves back, waits for no finished transaction, and reaches the end after
    /// faults end.
    LastStableOffsetAdvances,
    /// A conditional append is stored at its offset if it was acked, and nowhere if it or one before it was
    /// refused.
    OneWinnerPerOffset,
    /// The simulated process never panics.
    NoPanic,
    /// The same seed gives the same trace.
    SameSeedSameTrace,
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The violated invariant.
    pub invariant: Invariant,
    /// A description of the observation.
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.detail)
    }
}

/// The violations, in order of detection.
#[derive(Debug, Default)]
pub struct Findings {
    found: Vec<Violation>,
    /// The invariants to check; `None` checks all.
    only: Option<&'static [Invariant]>,
}

/// The invariants that hold with a lying disk: one that acknowledges a write and drops or misplaces it, or
/// loses a durable directory entry. A single node cannot keep the data that such a disk loses, and cannot
/// always detect the loss.
pub(super) const WITH_LYING_DISK: &[Invariant] = &[
    Invariant::NoPhantomRecords,
    Invariant::OffsetsAreDense,
    Invariant::CorruptionNotServed,
    Invariant::CorruptionReported,
    Invariant::NodeServes,
    Invariant::NoPanic,
];

impl Findings {
    /// Checks only these invariants from now on.
    pub(super) fn only(&mut self, invariants: &'static [Invariant]) {
        self.only = Some(invariants);
    }

    /// Whether all invariants are checked.
    pub(super) fn is_all(&self) -> bool {
        self.only.is_none()
    }

    /// Records a violation.
    pub fn report(&mut self, invariant: Invariant, what: String) {
        let is_checked = self.only.is_none_or(|only| only.contains(&invariant));
        if is_checked && self.found.iter().all(|known| known.invariant != invariant) {
            self.found.push(Violation { invariant, detail: what });
        }
    }

    /// The first violation.
    pub fn first(&self) -> Option<&Violation> {
        self.found.first()
    }
}
