//! The reservations of an ordered queue's locks. A Kafka client leaves its group when a fetch outlasts its
//! `max.poll.interval.ms`, and does not reconnect before it has run the jobs. After a restart, such a worker looks
//! dead. So the leader replicates the time that a long fetch may need, and its locks outlast the contact by that.

use super::{AcknowledgeType, Acquisitions, HELD_MAX, Holder, Slot, state};
use crate::groups::Now;
use crate::shares::{RecordState, Rules};
use flumen_model::Offset;
use std::ops::Range;
use std::time::Duration;

/// Twice this time, for one change of the leader, is still below the default `max.poll.interval.ms`.
const LONG_FETCH_AFTER_MAX: Duration = Duration::from_secs(120);
/// The upper half of a replicated connection id that carries a reservation. Earlier releases take it for any other
/// id. If a random id has it, a dead worker's jobs merely wait longer.
const TAG: u64 = 0xffff_ffff;
const TAG_SHIFT: u32 = 32;
/// The bits below the seconds stay, because they can name a broker.
const SECONDS_SHIFT: u32 = 16;

/// The age from which a fetch is long. A worker that dies during a restart stalls the keys of a long fetch, so an
/// ordinary fetch must stay below it.
pub fn long_fetch_after(lock: Duration) -> Duration {
    lock.min(LONG_FETCH_AFTER_MAX)
}

/// A leader's contact with a worker that holds locks.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Contact {
    /// It sends heartbeats, or has only just stopped.
    #[default]
    InGroup,
    /// It has left its group, but has a connection.
    Departed,
    /// It has no connection, and may be alive or dead.
    Unreachable,
    /// It has exited or frozen while the nodes could see that.
    Exited,
}

/// The time by which a lock outlasts the contact with its worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Reservation {
    seconds: u16,
    /// While the worker is unreachable, only the reservation keeps the lock.
    pub(super) contact: Contact,
}

impl Reservation {
    /// The reservation that a replicated lock has.
    pub(super) fn of(holder: Holder) -> Reservation {
        let is_tagged = holder.connection >> TAG_SHIFT == TAG;
        let seconds = if is_tagged { (holder.connection >> SECONDS_SHIFT) as u16 } else { 0 };
        Reservation { seconds, contact: Contact::InGroup }
    }

    /// The holder of the replicated lock.
    pub(super) fn encode(self, holder: Holder) -> Holder {
        let broker = u64::from(holder.connection as u16);
        let connection = match self.seconds {
            // An inherited holder still has the reservation that has ended.
            0 if holder.connection >> TAG_SHIFT == TAG => TAG << TAG_SHIFT | broker,
            0 => holder.connection,
            seconds => TAG << TAG_SHIFT | u64::from(seconds) << SECONDS_SHIFT | broker,
        };
        Holder { connection, ..holder }
    }

    pub(super) fn time(self) -> Duration {
        Duration::from_secs(self.seconds.into())
    }

    /// Raises the time, or ends the reservation if it is zero. Returns whether that must be replicated.
    pub(super) fn update(&mut self, time: Duration) -> bool {
        let seconds = time.min(HELD_MAX).as_millis().div_ceil(1000) as u16;
        let seconds = if seconds == 0 { 0 } else { seconds.max(self.seconds) };
        std::mem::replace(&mut self.seconds, seconds) != seconds
    }
}

impl Acquisitions {
    /// The states that give the jobs of unreachable workers to others, and `with_departed` also those of connected
    /// workers that have left their group.
    pub fn resolve_unreachable(
        &self,
        with_departed: bool,
        rules: &Rules,
        now: Now,
    ) -> Vec<(Range<Offset>, RecordState)> {
        let release = |(range, slot): (&Range<Offset>, &Slot)| match *slot {
            Slot::Acquired { deliveries, reservation: Reservation { contact, .. }, .. }
                if contact == Contact::Unreachable || contact == Contact::Departed && with_departed =>
            {
                Some((range.clone(), state(AcknowledgeType::Return, deliveries, rules, now.wall)))
            }
            _ => None,
        };
        self.slots.iter().filter_map(release).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shares::Member;

    #[test]
    fn a_reservation_is_replicated_with_its_holders_member_and_broker() {
        let holder = Holder { member: Member(7), connection: 0x1234_5678_9abc_0003 };
        let mut reservation = Reservation::of(holder);
        assert_eq!(reservation.encode(holder), holder);
        assert!(reservation.update(2 * HELD_MAX) && !reservation.update(Duration::from_secs(1)));
        let replicated = reservation.encode(holder);
        assert_eq!((replicated.member, replicated.connection as u16), (Member(7), 3));
        assert_eq!(Reservation::of(replicated).time(), HELD_MAX);
        assert!(reservation.update(Duration::ZERO));
        assert_eq!(Reservation::of(reservation.encode(replicated)), Reservation::default());
    }
}
