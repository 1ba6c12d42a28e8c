//! The quarantine of a Kafka worker that prefetches, or fetches from all leaders of an ordered queue at once. Its crash
//! counts as a delivery of every job that it holds, so a job that crashes each worker would take jobs that have never
//! run into the dead letters, and their keys would continue.
//!
//! A job that is delivered alone is *suspect* if its previous delivery ended without an acknowledgement, or if it has
//! only one delivery left. Such a worker gets it only in a quarantine: the job's leader first makes every partition
//! withhold new jobs from the worker, and waits until none has a lock of the worker. If several leaders do so at once,
//! the lowest id goes first.
//!
//! A partition can miss a quarantine, as when its leader changes or is unreachable. The job is delivered anyway, but
//! that delivery does not count; see [`Acquisitions::mark_unconfirmed`].

use super::{Acquisitions, Member, Slot};
use flumen_model::Mono;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The random id of one quarantine.
#[derive(
    rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord,
)]
pub struct QuarantineId(pub u64);

impl QuarantineId {
    /// The quarantine of a worker that is exiting. It precedes all others, and gives the worker no job.
    pub const EXIT: QuarantineId = QuarantineId(0);
}

/// How a request treats suspect jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Suspects {
    /// The worker gets them like any job that is delivered alone, because it holds none from other leaders.
    #[default]
    Deliver,
    /// The request ends before a suspect job. If that is the next job, the result has no jobs and comes at once.
    Report,
    /// The worker gets only a suspect job. No partition has a lock of the worker since this quarantine began.
    InQuarantine(QuarantineId),
    /// The request began before the queue had its order, so nothing would isolate or pace its jobs, or keep their
    /// locks. It gets none.
    Unexpected,
}

/// The ready jobs that a request may get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Offer {
    All,
    UpToSuspect,
    OnlySuspect(QuarantineId),
    Nothing,
}

/// What a quarantine waits for in some partitions.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuarantineStatus {
    /// The worker has a lock.
    pub holds_jobs: bool,
    /// The next job is suspect.
    pub has_suspect: bool,
    /// The partitions whose leaders have responded.
    pub partitions: u32,
    /// Those of them that have given the worker no job for another reason since the previous request.
    pub intact_partitions: u32,
}

impl QuarantineStatus {
    /// The status of both sets of partitions together.
    pub fn merge(self, other: QuarantineStatus) -> QuarantineStatus {
        QuarantineStatus {
            holds_jobs: self.holds_jobs || other.holds_jobs,
            has_suspect: self.has_suspect || other.has_suspect,
            partitions: self.partitions.saturating_add(other.partitions),
            intact_partitions: self.intact_partitions.saturating_add(other.intact_partitions),
        }
    }
}

/// One quarantine in one partition.
#[derive(Clone, Copy, Debug)]
struct Entry {
    until: Mono,
    /// No other quarantine has given the worker a job since the last extension.
    is_intact: bool,
}

/// The quarantines that a partition's leader knows of.
#[derive(Clone, Debug, Default)]
pub(super) struct Quarantines(BTreeMap<(Member, QuarantineId), Entry>);

fn of_member(member: Member) -> RangeInclusive<(Member, QuarantineId)> {
    (member, QuarantineId(0))..=(member, QuarantineId(u64::MAX))
}

impl Quarantines {
    /// The quarantine of a worker that goes first, and its expiry.
    pub(super) fn first(&self, member: Member, now: Mono) -> Option<(QuarantineId, Mono)> {
        let own = self.0.range(of_member(member));
        own.map(|((_, id), entry)| (*id, entry.until)).find(|(_, until)| *until > now)
    }

    /// Notes that a worker has got a job in a quarantine, which breaks its others.
    pub(super) fn record_delivery(&mut self, member: Member, id: QuarantineId) {
        self.0.range_mut(of_member(member)).for_each(|((_, other), entry)| entry.is_intact &= *other == id);
    }

    pub(super) fn offer(&self, member: Member, suspects: Suspects, now: Mono) -> Offer {
        let first = || self.first(member, now).map(|(id, _)| id);
        match suspects {
            Suspects::Deliver => Offer::All,
            Suspects::Report if first().is_none() => Offer::UpToSuspect,
            Suspects::InQuarantine(id) if first() == Some(id) => Offer::OnlySuspect(id),
            Suspects::Report | Suspects::InQuarantine(_) | Suspects::Unexpected => Offer::Nothing,
        }
    }
}

impl Acquisitions {
    /// Starts or extends a quarantine, or ends it if `valid_for` is zero. Returns whether it has been intact since its
    /// last extension.
    pub fn quarantine(&mut self, member: Member, id: QuarantineId, valid_for: Duration, now: Mono) -> bool {
        let entries = &mut self.quarantines.0;
        let previous = entries.insert((member, id), Entry { until: now.plus(valid_for), is_intact: true });
        entries.retain(|_, entry| entry.until > now);
        previous.is_some_and(|entry| entry.is_intact && entry.until > now)
    }

    /// When a worker's quarantine expires, unless its leader extends it.
    pub fn quarantined_until(&self, member: Member, now: Mono) -> Option<Mono> {
        self.quarantines.first(member, now).map(|(_, until)| until)
    }

    /// Whether a worker has a lock, from any connection or leader.
    pub fn holds_jobs(&self, member: Member) -> bool {
        self.slots
            .iter()
            .any(|(_, slot)| matches!(slot, Slot::Acquired { holder, .. } if holder.member == member))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quarantine_with_the_lowest_id_goes_first_until_it_expires() {
        let (member, low, high) = (Member(7), QuarantineId(1), QuarantineId(2));
        let entry = |until| Entry { until: Mono(until), is_intact: true };
        let quarantines =
            Quarantines(BTreeMap::from([((member, low), entry(10)), ((member, high), entry(20))]));
        let offers = |member, now| {
            [Suspects::InQuarantine(low), Suspects::InQuarantine(high), Suspects::Report]
                .map(|suspects| quarantines.offer(member, suspects, Mono(now)))
        };
        assert_eq!(offers(member, 9), [Offer::OnlySuspect(low), Offer::Nothing, Offer::Nothing]);
        assert_eq!(offers(member, 10), [Offer::Nothing, Offer::OnlySuspect(high), Offer::Nothing]);
        assert_eq!(offers(member, 20), [Offer::Nothing, Offer::Nothing, Offer::UpToSuspect]);
        assert_eq!(offers(Member(8), 9), [Offer::Nothing, Offer::Nothing, Offer::UpToSuspect]);
    }
}
