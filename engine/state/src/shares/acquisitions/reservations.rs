//! The reservations of an ordered queue's locks. A Kafka client leaves its group when a fetch outlasts its
//! `max.poll.interval.ms`, and does not reconnect before it has run the jobs. After a restart, such a worker looks
//! dead. So the leader replicates the time that a long fetch may need, and its locks outlast the contact by that.

use super::{AcknowledgeType, Acquisitions, DISCONNECT_GRACE, HELD_MAX, Holder, Liveness, Slot, state};
use crate::groups::Now;
use crate::shares::{RecordState, Rules};
use flumen_model::{Offset, UnixMillis};
use std::num::NonZeroU16;
use std::ops::Range;
use std::time::Duration;

/// Twice this time, for the first leader and for all later ones, is still below the default `max.poll.interval.ms`.
const LONG_FETCH_AFTER_MAX: Duration = Duration::from_secs(120);
/// The upper half of a replicated connection id that carries a reservation. Earlier releases take it for any other
/// id. If a random id has it, a dead worker's jobs merely wait longer.
const RESERVED_TAG: u64 = 0xffff_ffff;
/// The same for an id that carries [`Reservation::inherited_at`] instead.
const INHERITED_TAG: u64 = 0xffff_fffe;
const TAG_SHIFT: u32 = 32;
/// The bits below the seconds stay, because they can name a broker.
const SECONDS_SHIFT: u32 = 16;
/// The jobs that a new leader assumes in a worker's fetch. It is Kafka's default `max.poll.records`.
const JOBS_PER_FETCH: u32 = 500;
/// A reserved lock lasts at least this long, because a contact can run out before the next check finds it lost.
const UNTIL_NEXT_CHECK: Duration = Duration::from_secs(1);

/// The age from which a fetch is long. A worker that dies during a restart stalls the keys of a long fetch, so an
/// ordinary fetch must stay below it.
pub fn long_fetch_after(lock: Duration) -> Duration {
    lock.min(LONG_FETCH_AFTER_MAX)
}

/// The time for an inherited fetch. A new leader cannot know how many jobs its worker holds in other partitions.
pub(super) fn time_for_full_fetch(lock: Duration) -> Duration {
    lock * JOBS_PER_FETCH
}

/// The wall clock in seconds. It wraps around after 18 hours, which no lock lasts.
fn wall_second(wall: UnixMillis) -> NonZeroU16 {
    NonZeroU16::new((wall.0 / 1000) as u16).unwrap_or(NonZeroU16::MAX)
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
    /// When a new leader first saw the worker of this inherited lock. Later leaders count the age of its fetch
    /// from then.
    inherited_at: Option<NonZeroU16>,
    /// [`Contact::Unreachable`] only while the reservation alone keeps the lock.
    pub(super) contact: Contact,
}

impl Reservation {
    /// The reservation that a replicated lock has.
    pub(super) fn of(holder: Holder) -> Reservation {
        let seconds = (holder.connection >> SECONDS_SHIFT) as u16;
        match holder.connection >> TAG_SHIFT {
            RESERVED_TAG => Reservation { seconds, ..Reservation::default() },
            INHERITED_TAG => Reservation { inherited_at: NonZeroU16::new(seconds), ..Reservation::default() },
            _ => Reservation::default(),
        }
    }

    /// The reservation of a new lock, whose leader cannot know the size of the whole fetch.
    pub(super) fn for_full_fetch(lock: Duration) -> Reservation {
        let mut reservation = Reservation::default();
        reservation.update(time_for_full_fetch(lock));
        reservation
    }

    /// The holder of the replicated lock.
    pub(super) fn encode(self, holder: Holder) -> Holder {
        let (tag, seconds) = match (self.seconds, self.inherited_at) {
            (1.., _) => (RESERVED_TAG, self.seconds),
            (0, Some(at)) => (INHERITED_TAG, at.get()),
            // An inherited holder still has the reservation that has ended.
            (0, None) if holder.connection >> TAG_SHIFT == RESERVED_TAG => (RESERVED_TAG, 0),
            (0, None) => return holder,
        };
        let broker = u64::from(holder.connection as u16);
        Holder { connection: tag << TAG_SHIFT | u64::from(seconds) << SECONDS_SHIFT | broker, ..holder }
    }

    pub(super) fn is_in_use(self) -> bool {
        self.contact == Contact::Unreachable
    }

    /// The time since the worker was first seen with this lock from an earlier leader.
    pub(super) fn inherited_for(self, wall: UnixMillis) -> Duration {
        let seconds = self.inherited_at.map_or(0, |at| wall_second(wall).get().wrapping_sub(at.get()));
        // A longer time means that this leader's clock is behind that of the earlier one.
        Some(Duration::from_secs(seconds.into())).filter(|time| *time <= HELD_MAX).unwrap_or_default()
    }

    /// Reserves an inherited lock once its fetch of this `age` is long, and ends the reservation after the worker's
    /// exit. Returns whether a change must be replicated.
    pub(super) fn update_inherited(
        &mut self,
        liveness: &Liveness,
        age: Duration,
        lock: Duration,
        wall: UnixMillis,
    ) -> bool {
        let is_long = age > long_fetch_after(lock) + liveness.silent_for;
        match liveness.contact {
            Contact::Exited => self.update(Duration::ZERO),
            Contact::Unreachable => false,
            _ if self.seconds > 0 => false,
            Contact::InGroup if !is_long => {
                let is_first = self.inherited_at.is_none();
                self.inherited_at.get_or_insert(wall_second(wall));
                is_first
            }
            Contact::InGroup | Contact::Departed => self.update(time_for_full_fetch(lock)),
        }
    }

    /// Notes the contact with the worker of an inherited lock, and returns the time by which to extend the lock.
    /// That is the reserved time once, when the contact is lost.
    pub(super) fn grant(&mut self, liveness: &Liveness) -> Duration {
        let Liveness { alive_for, contact, .. } = *liveness;
        let was_in_use = self.is_in_use();
        let is_lost = contact == Contact::Unreachable && (was_in_use || alive_for < DISCONNECT_GRACE);
        self.contact = match contact {
            _ if is_lost && self.seconds > 0 => Contact::Unreachable,
            Contact::Departed => Contact::Departed,
            _ => Contact::InGroup,
        };
        if self.seconds == 0 || was_in_use && self.is_in_use() {
            alive_for
        } else if self.is_in_use() {
            alive_for.max(self.time())
        } else {
            alive_for.max(UNTIL_NEXT_CHECK)
        }
    }

    fn time(self) -> Duration {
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
