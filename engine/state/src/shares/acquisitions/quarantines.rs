//! The quarantine of a Kafka worker that fetches from all leaders of an ordered queue at once. Its crash counts as a
//! delivery of every job that it holds, so a job that crashes each worker would take jobs that have never run into
//! the dead letters, and their keys would continue.
//!
//! A job that is delivered alone is *suspect* if its previous delivery ended without an acknowledgement, or if it has
//! only one delivery left. Such a worker gets it only in a quarantine: the job's leader first makes every partition
//! withhold new jobs from the worker, and waits until none has a lock of the worker. If several leaders do so at once,
//! the lowest id goes first.

use super::{Acquisitions, Member, Slot};
use flumen_model::Mono;
use std::collections::BTreeMap;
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
}

/// The ready jobs that a request may get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Offer {
    All,
    UpToSuspect,
    OnlySuspect,
    Nothing,
}

/// What a quarantine waits for in some partitions.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuarantineStatus {
    /// The worker has a lock.
    pub holds_jobs: bool,
    /// The next job is suspect.
    pub has_suspect: bool,
}

impl QuarantineStatus {
    /// The status of both sets of partitions together.
    pub fn merge(self, other: QuarantineStatus) -> QuarantineStatus {
        QuarantineStatus {
            holds_jobs: self.holds_jobs || other.holds_jobs,
            has_suspect: self.has_suspect || other.has_suspect,
        }
    }
}

/// The quarantines that a partition's leader knows of, and when each expires.
#[derive(Clone, Debug, Default)]
pub(super) struct Quarantines(BTreeMap<(Member, QuarantineId), Mono>);

impl Quarantines {
    /// The quarantine of a worker that goes first, and its expiry.
    pub(super) fn first(&self, member: Member, now: Mono) -> Option<(QuarantineId, Mono)> {
        let own = self.0.range((member, QuarantineId(0))..=(member, QuarantineId(u64::MAX)));
        own.map(|((_, id), until)| (*id, *until)).find(|(_, until)| *until > now)
    }

    pub(super) fn offer(&self, member: Member, suspects: Suspects, now: Mono) -> Offer {
        let first = || self.first(member, now).map(|(id, _)| id);
        match suspects {
            Suspects::Deliver => Offer::All,
            Suspects::Report if first().is_none() => Offer::UpToSuspect,
            Suspects::InQuarantine(id) if first() == Some(id) => Offer::OnlySuspect,
            Suspects::Report | Suspects::InQuarantine(_) => Offer::Nothing,
        }
    }
}

impl Acquisitions {
    /// Starts or extends a quarantine, or ends it if `valid_for` is zero.
    pub fn quarantine(&mut self, member: Member, id: QuarantineId, valid_for: Duration, now: Mono) {
        self.quarantines.0.insert((member, id), now.plus(valid_for));
        self.quarantines.0.retain(|_, until| *until > now);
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
        let quarantines =
            Quarantines(BTreeMap::from([((member, low), Mono(10)), ((member, high), Mono(20))]));
        let offers = |member, now| {
            [Suspects::InQuarantine(low), Suspects::InQuarantine(high), Suspects::Report]
                .map(|suspects| quarantines.offer(member, suspects, Mono(now)))
        };
        assert_eq!(offers(member, 9), [Offer::OnlySuspect, Offer::Nothing, Offer::Nothing]);
        assert_eq!(offers(member, 10), [Offer::Nothing, Offer::OnlySuspect, Offer::Nothing]);
        assert_eq!(offers(member, 20), [Offer::Nothing, Offer::Nothing, Offer::UpToSuspect]);
        assert_eq!(offers(Member(8), 9), [Offer::Nothing, Offer::Nothing, Offer::UpToSuspect]);
    }
}
