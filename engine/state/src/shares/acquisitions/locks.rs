//! The replicated locks of an ordered queue. The leader commits a lock before it sends the job, so the next
//! leader knows exactly which jobs may be running, and delivers all other keys at once.

use super::reservations::{Contact, Reservation, time_for_full_fetch};
use super::worker_risks::WorkerRisks;
use super::{AT_ONCE, Acquired, Acquisitions, HELD_MAX, Holder, Member, Progress, Slot, not_acquired};
use crate::groups::Now;
use crate::shares::{Ledger, OffsetRanges, RecordState};
use flumen_model::{Mono, Offset, Result};
use rangemap::{RangeMap, RangeSet};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

/// The longest time for which a Kafka worker's locks are extended if it may have dropped their jobs. The status
/// warns of any longer extension. It is Kafka's default `max.poll.interval.ms`.
pub const TIME_FOR_JOBS_MAX: Duration = Duration::from_secs(300);

/// How long the locks of an ordered queue outlast their worker's connection.
pub const DISCONNECT_GRACE: Duration = Duration::from_secs(5);

/// The connection of a lock that waits for its member's next fetch in any session.
pub(super) const NO_SESSION: u64 = 0;

/// What a leader knows of a member that holds a lock from an earlier leader.
#[derive(Clone, Copy, Debug)]
pub struct Liveness {
    /// The time for which it counts as alive.
    pub alive_for: Duration,
    /// The time since its last heartbeat, if it is in its group.
    pub silent_for: Duration,
    /// It is not known to have lost the partition, so its next fetch will get the job again.
    pub will_return: bool,
    /// The leader's contact with it.
    pub contact: Contact,
}

/// What a lock keeper knows of the Kafka worker on one connection. The time of a job starts with its delivery, or
/// with the end of the worker's renewals.
#[derive(Clone, Copy, Debug)]
pub struct LockExtension {
    /// The time for which the worker counts as alive.
    pub by: Duration,
    /// The time after which a job's lock ends anyway.
    pub held_max: Duration,
    /// The time within which a job ends if all are shorter than their lock, and the worker does not pause.
    pub expected: Duration,
    /// The leader's contact with the worker.
    pub contact: Contact,
    /// The time that a long fetch may need after the next leader has lost the contact; zero for any other.
    pub reserved: Duration,
    /// The jobs that the worker has not renewed are still in its Java client's buffer.
    pub is_buffering: bool,
}

/// The locks that a connection holds, other than inherited ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HeldLocks {
    /// It holds none.
    None,
    /// All are within [`LockExtension::expected`].
    InTime,
    /// Only the extension keeps some from expiring.
    Exceeded,
}

/// The locks that an earlier leader has granted. Each of them is an acquired slot too.
#[derive(Clone, Debug)]
pub(super) struct InheritedLocks {
    holders: RangeMap<Offset, Holder>,
    /// The jobs that a Kafka worker has got again in a new session, until it renews or acknowledges them.
    unconfirmed: RangeSet<Offset>,
    /// Some are from before the queue had its order, and so were not in the ledger.
    has_adopted: bool,
}

impl InheritedLocks {
    /// Adds a ledger's locks to the slots. Their leader's lease has ended before `now`, and so have its
    /// renewals.
    pub(super) fn restore(ledger: &Ledger, slots: &mut RangeMap<Offset, Slot>, now: Mono) -> InheritedLocks {
        let mut holders = RangeMap::new();
        for (range, state) in ledger.runs().iter() {
            if let RecordState::Locked { deliveries, holder, lock_ms } = *state {
                let lock = Duration::from_millis(lock_ms.into());
                // The start differs from that of any new lock, so their slots never merge.
                let since = Mono(now.0.saturating_sub(1));
                slots.insert(
                    range.clone(),
                    Slot::Acquired {
                        holder,
                        since,
                        until: now.plus(lock),
                        lock,
                        deliveries,
                        is_disconnected: false,
                        busy_until: Mono(0),
                        progress: Progress::Unknown,
                        reservation: Reservation::of(holder),
                    },
                );
                holders.insert(range.clone(), holder);
            }
        }
        InheritedLocks { holders, unconfirmed: RangeSet::new(), has_adopted: false }
    }

    /// Adds the locks from before a queue had its order. No lock keeper extends them, as after a leader change.
    pub(super) fn adopt_running(&mut self, slots: &RangeMap<Offset, Slot>) {
        for (range, slot) in slots.iter() {
            if let Slot::Acquired { holder, .. } = slot
                && !self.contains(range.start)
            {
                self.holders.insert(range.clone(), *holder);
                self.has_adopted = true;
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.holders.is_empty()
    }

    pub(super) fn contains(&self, offset: Offset) -> bool {
        self.holders.contains_key(&offset)
    }

    #[inline]
    pub(super) fn remove(&mut self, range: &Range<Offset>) {
        if !self.holders.is_empty() {
            self.holders.remove(range.clone());
        }
        self.confirm(range);
    }

    /// Notes that a worker has got its jobs in a new session.
    pub(super) fn mark_sent_again(&mut self, range: Range<Offset>) {
        let is_last_offer = self.holders.get(&range.start).is_some_and(|old| old.connection == NO_SESSION);
        self.remove(&range);
        if !is_last_offer {
            self.unconfirmed.insert(range);
        }
    }

    fn offer_again(&mut self, range: Range<Offset>, member: Member) {
        self.confirm(&range);
        self.holders.insert(range, Holder { member, connection: NO_SESSION });
    }

    #[inline]
    fn confirm(&mut self, range: &Range<Offset>) {
        if !self.unconfirmed.is_empty() {
            self.unconfirmed.remove(range.clone());
        }
    }

    pub(super) fn holder_of(&self, offset: Offset) -> Option<Holder> {
        self.holders.get(&offset).copied()
    }

    pub(super) fn of_member(&self, member: Member) -> impl Iterator<Item = Offset> {
        let own = self.holders.iter().filter(move |(_, old)| old.member == member);
        own.flat_map(|(range, _)| (range.start.0..range.end.0).map(Offset))
    }
}

/// The jobs that a member holds in another session, if the node has extended that session's locks.
pub(super) fn extended_for<'a>(
    slots: &'a RangeMap<Offset, Slot>,
    extended: &[Holder],
    member: Holder,
) -> impl Iterator<Item = Offset> + use<'a> {
    let is_earlier = move |holder: &Holder| holder.member == member.member && *holder != member;
    // The check saves a scan of the slots in almost every request.
    let candidates = extended.iter().any(is_earlier).then(|| slots.iter()).into_iter().flatten();
    let own = candidates
        .filter(move |(_, slot)| matches!(slot, Slot::Acquired { holder, .. } if is_earlier(holder)));
    own.flat_map(|(range, _)| (range.start.0..range.end.0).map(Offset))
}

/// The acquired ranges that begin below an offset.
pub(super) fn running_below(
    slots: &RangeMap<Offset, Slot>,
    end: Offset,
) -> impl Iterator<Item = Range<Offset>> {
    let below = slots.iter().take_while(move |(range, _)| range.start < end);
    below.filter(|(_, slot)| matches!(slot, Slot::Acquired { .. })).map(|(range, _)| range.clone())
}

/// The replicated state of an acquired slot.
fn locked(slot: &Slot) -> Option<RecordState> {
    let Slot::Acquired { holder, lock, deliveries, reservation, .. } = *slot else { return None };
    let lock_ms = u32::try_from(lock.as_millis()).unwrap_or(u32::MAX);
    Some(RecordState::Locked { deliveries, holder: reservation.encode(holder), lock_ms })
}

impl Acquisitions {
    /// The offset below which the ledger can forget deleted jobs. An ordered queue keeps the lock of one that
    /// still runs.
    pub fn forgettable_to(&self, log_start: Offset) -> Offset {
        match &self.index {
            Some(index) if index.order.by_key => {
                running_below(&self.slots, log_start).next().map_or(log_start, |range| range.start)
            }
            _ => log_start,
        }
    }

    /// Lets the locks of a broken connection end at `latest`, unless their worker renews them first. It may be
    /// healthy, and still running their jobs.
    pub fn shorten_locks(&mut self, connection: u64, latest: Mono) {
        let mut shortened = Vec::new();
        for (range, mut slot) in self.slots.iter().map(|(range, slot)| (range, *slot)) {
            if let Slot::Acquired { holder, until, is_disconnected, .. } = &mut slot
                && holder.connection == connection
                && !self.inherited.contains(range.start)
            {
                (*until, *is_disconnected) = (latest.min(*until), true);
                shortened.push((range.clone(), slot));
            }
        }
        self.slots.extend(shortened);
    }

    /// Whether a lock has expired in the buffer of a Java client that keeps polling.
    pub fn has_expired_in_buffer(&self, now: Mono) -> bool {
        let has_expired = |slot: &Slot| matches!(slot, Slot::Acquired { until, progress: Progress::Buffered, .. } if *until <= now);
        self.slots.iter().any(|(_, slot)| has_expired(slot))
    }

    /// Notes whether the jobs which a connection has not renewed are still in its Java client's buffer.
    pub fn record_buffering(&mut self, connection: u64, is_buffering: bool) {
        let mut held = Vec::new();
        for (range, mut slot) in self.slots.iter().map(|(range, slot)| (range, *slot)) {
            if let Slot::Acquired { holder, progress, .. } = &mut slot
                && holder.connection == connection
            {
                progress.record_buffering(is_buffering);
                held.push((range.clone(), slot));
            }
        }
        self.slots.extend(held);
    }

    /// Extends a connection's locks, other than inherited ones.
    ///
    /// `by` ends a grace period after the worker's last heartbeat. While the connection is open, that heartbeat
    /// counts as a renewal instead, so a delay of the next ones does not end the locks.
    pub fn extend_locks(&mut self, connection: u64, now: Mono, extension: LockExtension) -> HeldLocks {
        let LockExtension { by, held_max, expected, contact, reserved, is_buffering } = extension;
        let mut extended = Vec::new();
        let mut owner = None;
        let mut held = HeldLocks::None;
        for (range, mut slot) in self.slots.iter().map(|(range, slot)| (range, *slot)) {
            if let Slot::Acquired {
                holder,
                since,
                until,
                lock,
                is_disconnected,
                busy_until,
                progress,
                reservation,
                ..
            } = &mut slot
                && holder.connection == connection
                && !self.inherited.contains(range.start)
            {
                owner = Some(*holder);
                let is_renewal = !*is_disconnected && !by.is_zero();
                let to = now.plus(if is_renewal { by + lock.saturating_sub(DISCONNECT_GRACE) } else { by });
                let start = (*since).max(*busy_until);
                let to = to.min(start.plus(held_max.max(*lock))).min(since.plus(HELD_MAX));
                self.recent_risks.extend(until, to, (start, *lock), now);
                progress.record_buffering(is_buffering);
                reservation.contact = contact;
                if reservation.update(reserved) {
                    self.changed_reservations.insert(range.clone());
                }
                let is_exceeded = !by.is_zero() && now.since(start) > expected.max(*lock);
                held = held.max(if is_exceeded { HeldLocks::Exceeded } else { HeldLocks::InTime });
                extended.push((range.clone(), slot));
            }
        }
        self.slots.extend(extended);
        if let Some(holder) = owner.filter(|holder| !self.extended.contains(holder)) {
            self.note_extended(holder);
        }
        if owner.is_some() {
            self.recent_risks.record_contact(contact, now);
        }
        held
    }

    /// Notes that a worker has renewed these jobs, and so still has them.
    pub fn confirm_jobs(&mut self, range: &Range<Offset>) {
        self.inherited.confirm(range);
        let mut renewed = Vec::new();
        for (held, mut slot) in self.slots.overlapping(range).map(|(held, slot)| (held, *slot)) {
            if let Slot::Acquired { progress, .. } = &mut slot {
                *progress = Progress::Started;
                renewed.push((held.start.max(range.start)..held.end.min(range.end), slot));
            }
        }
        self.slots.extend(renewed);
    }

    /// Treats a Kafka worker's locks in an ordered queue as inherited, so that it gets the jobs again. Its client
    /// forgets a job whose acknowledgement has failed, even one that still runs.
    pub fn offer_again(&mut self, member: Member, jobs: &Range<Offset>) {
        if !self.index.as_ref().is_some_and(|index| index.order.by_key) {
            return;
        }
        for (held, slot) in self.slots.overlapping(jobs) {
            if matches!(slot, Slot::Acquired { holder, .. } if holder.member == member) {
                self.inherited.offer_again(held.start.max(jobs.start)..held.end.min(jobs.end), member);
            }
        }
    }

    /// Treats the ending locks of unconfirmed jobs as inherited, so that their worker gets them once more. After
    /// a leader change, Java's consumer can fail a renewal by itself, and then forgets a job that still runs.
    pub fn offer_unconfirmed_again(&mut self, now: Mono) {
        let unconfirmed = self.inherited.unconfirmed.iter().flat_map(|range| {
            let slots = self.slots.overlapping(range);
            slots.map(|(held, slot)| (held.start.max(range.start)..held.end.min(range.end), *slot))
        });
        for (range, mut slot) in Vec::from_iter(unconfirmed) {
            if let Slot::Acquired { holder, until, is_disconnected: false, .. } = &mut slot
                && *until <= now
            {
                // The lock lasts until the next check of its holder.
                *until = Mono(now.0 + 1);
                self.inherited.offer_again(range.clone(), holder.member);
                self.slots.insert(range, slot);
            }
        }
    }

    /// Adds a session to the extended ones. Those without locks are removed only once they are the majority,
    /// because that takes a pass over all slots.
    fn note_extended(&mut self, holder: Holder) {
        if self.extended.len() > 2 * self.slots.len() {
            let holding = BTreeSet::from_iter(self.slots.iter().filter_map(|(_, slot)| match slot {
                Slot::Acquired { holder, .. } => Some(holder.connection),
                _ => None,
            }));
            self.extended.retain(|known| holding.contains(&known.connection));
        }
        self.extended.push(holder);
    }

    /// Whether a worker still holds a job from an earlier leader.
    pub fn has_inherited_locks(&self) -> bool {
        !self.inherited.is_empty()
    }

    /// What the extensions of the last seconds have shown.
    pub fn worker_risks(&self, now: Mono) -> WorkerRisks {
        self.recent_risks.at(now)
    }

    /// Extends the locks from an earlier leader by the time for which their members count as alive, or by their
    /// reservation.
    pub fn extend_inherited_locks(&mut self, liveness: impl Fn(Member) -> Liveness, now: Now) {
        let Now { mono: now, wall } = now;
        self.inherited_checked_at = now;
        let mut extended = Vec::new();
        for (range, mut slot) in self.slots.iter().map(|(range, slot)| (range, *slot)) {
            if let Slot::Acquired { holder, since, until, lock, busy_until, reservation, .. } = &mut slot
                && self.inherited.contains(range.start)
            {
                let liveness = liveness(holder.member);
                let start = (*since).max(*busy_until);
                // A renewal shows that the worker has polled since the earlier leaders.
                let earlier = if start == *since { reservation.inherited_for(wall) } else { Duration::ZERO };
                if reservation.update_inherited(&liveness, now.since(start).max(earlier), *lock, wall) {
                    self.changed_reservations.insert(range.clone());
                }
                let was_in_use = reservation.is_in_use();
                let by = reservation.grant(&liveness);
                if was_in_use && !reservation.is_in_use() {
                    *until = since.plus(*lock);
                }
                let for_jobs = if liveness.will_return { time_for_full_fetch(*lock) } else { Duration::ZERO };
                let latest = start.plus(for_jobs.max(TIME_FOR_JOBS_MAX)).min(since.plus(HELD_MAX));
                self.recent_risks.record_contact(reservation.contact, now);
                self.recent_risks.extend(until, now.plus(by).min(latest), (start, *lock), now);
                extended.push((range.clone(), slot));
            }
        }
        self.slots.extend(extended);
    }

    /// The states that replicate the locks from before the queue had its order, or those whose reservation has
    /// changed; `None` once they are proposed.
    pub fn resolve_unreplicated_locks(&self) -> Option<Vec<(Range<Offset>, RecordState)>> {
        if self.has_replicated_locks && self.changed_reservations.first().is_none() {
            return None;
        }
        let is_earlier = |range: &Range<Offset>| {
            !self.has_replicated_locks
                && (self.inherited.has_adopted || !self.inherited.contains(range.start))
        };
        let unreplicated = self.slots.iter().filter(|(range, _)| {
            is_earlier(range) || self.changed_reservations.within((*range).clone()).next().is_some()
        });
        Some(unreplicated.filter_map(|(range, slot)| Some((range.clone(), locked(slot)?))).collect())
    }

    /// Notes that the states of [`Acquisitions::resolve_unreplicated_locks`] are proposed.
    pub fn mark_locks_replicated(&mut self) {
        self.has_replicated_locks = true;
        self.changed_reservations = OffsetRanges::default();
    }

    /// The states that replicate a worker's new locks.
    ///
    /// # Errors
    /// [`flumen_model::Code::NotAcquired`] if it has lost one already.
    pub fn resolve_locks(
        &self,
        owner: Holder,
        acquired: &[Acquired],
    ) -> Result<Vec<(Range<Offset>, RecordState)>> {
        let resolve = |&Acquired { first, end, .. }: &Acquired| {
            let own = self.slots.get_key_value(&first).filter(|(held, slot)| {
                end <= held.end && matches!(slot, Slot::Acquired { holder, .. } if *holder == owner)
            });
            let state = own.and_then(|(_, slot)| locked(slot)).ok_or_else(|| not_acquired(&(first..end)))?;
            Ok((first..end, state))
        };
        acquired.iter().map(resolve).collect()
    }

    /// Takes back jobs that were not sent to their worker. One with a lock in the ledger may be running, and
    /// stays.
    pub fn withdraw(&mut self, owner: Holder, acquired: &[Acquired], ledger: &Ledger) {
        for offset in acquired.iter().flat_map(|one| (one.first.0..one.end.0).map(Offset)) {
            if let Some(&Slot::Acquired { holder, deliveries, .. }) = self.slots.get(&offset)
                && holder == owner
            {
                let range = offset..offset.plus(1);
                if let Some(RecordState::Locked { holder, .. }) = ledger.runs().get(&offset) {
                    self.inherited.holders.insert(range, *holder);
                    continue;
                }
                let state = RecordState::Released { deliveries: deliveries.saturating_sub(1), due: AT_ONCE };
                self.put(range.clone(), state);
                self.apply_to_index(&[(range, state)]);
            }
        }
    }
}
