//! Who has which records of a share group, on its partition's leader and in its memory alone. Whoever leads next begins with
//! what the ledger says: all that was lent is free again then, and may come a second time. Nothing is decided here for good:
//! fates are planned, committed as a command, and noted when that has happened.

use super::{Acknowledge, DeadLetterReason, Ledger, RecordState, Rules};
use crate::groups::Now;
use flumen_model::{Code, Error, Mono, Offset, Result, UnixMillis};
use rangemap::RangeMap;
use std::ops::Range;
use std::time::Duration;

/// The longest wait between two deliveries that nobody asked for.
const RETRY_MS_MAX: u64 = 60_000;
/// Due by every clock, also by one that is set back and by that of the next leader.
const AT_ONCE: UnixMillis = UnixMillis(0);
/// So often delivered, a record is lent alone.
const ALONE_AFTER: u8 = 2;
/// So long a record may be held in all, however often that is renewed: it holds up the deletion of all behind it.
const HELD_MAX: Duration = Duration::from_secs(12 * 3600);
/// The window moves past at most this many ranges of records whose dead letters are unwritten. Each range is in every checkpoint.
pub(super) const DEAD_RANGES_MAX: usize = 5_000;

/// A worker, by a number of its own choice.
#[derive(
    rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord,
)]
pub struct Member(pub u64);

/// Who takes records: a worker, over a line that ends when its connection does.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The worker.
    pub member: Member,
    /// A number that no other connection has: the end of an old one takes nothing that came over a new one.
    pub connection: u64,
}

/// Records that were lent to somebody.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acquired {
    /// The first.
    pub first: Offset,
    /// The one behind the last.
    pub end: Offset,
    /// How often they were delivered, this time counted. At least: a leader that dies forgets some.
    pub deliveries: u8,
}

impl Acquired {
    /// Whether it is lent alone, since it may be what ends its workers.
    pub fn is_alone(&self) -> bool {
        self.deliveries > ALONE_AFTER
    }
}

/// What a worker says of records.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// They are done.
    Accept,
    /// Somebody shall try again, after so many milliseconds or when the topic says.
    Release(Option<u32>),
    /// They can never be done.
    Reject,
    /// They are still worked on.
    Renew,
    /// They were not looked at: that was no delivery.
    Return,
}

/// What there is to lend.
#[derive(Clone, Copy, Debug)]
pub struct PartitionBounds {
    /// Records below are deleted.
    pub log_start: Offset,
    /// The end of what can be read.
    pub end: Offset,
    /// The first unsettled record.
    pub start: Offset,
    /// When.
    pub now: Now,
}

/// How many records are where.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Counts {
    /// Nobody has them.
    pub ready: u64,
    /// Workers have them.
    pub acquired: u64,
    /// They wait for the time of their next delivery.
    pub waiting: u64,
    /// They wait for their dead letters to be written.
    pub dead: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Slot {
    Free {
        deliveries: u8,
        due: UnixMillis,
    },
    Acquired {
        holder: Holder,
        since: Mono,
        until: Mono,
        /// What a renewal gives.
        lock: Duration,
        deliveries: u8,
    },
    /// This is on its way into the log.
    Committing(RecordState),
    Dead {
        deliveries: u8,
        reason: DeadLetterReason,
    },
}

impl Slot {
    fn is_free(&self, now: UnixMillis) -> bool {
        matches!(self, Slot::Free { due, .. } if *due <= now)
    }
}

/// See the head of this file.
#[derive(Clone, Debug)]
pub struct Acquisitions {
    /// All that was lent once and is not settled.
    slots: RangeMap<Offset, Slot>,
    /// From here on nothing was ever lent.
    next: Offset,
    /// The first batch that was found too young to be lent, and its time.
    young: Option<(Offset, UnixMillis)>,
}

impl Acquisitions {
    /// Begins with what is durable.
    pub fn new(ledger: &Ledger) -> Acquisitions {
        let (next, mut slots) = (ledger.acquired_to(), RangeMap::new());
        let acquired = ledger.start()..next;
        if acquired.start < acquired.end {
            // Somebody had them, and may have done something with them.
            let unknown = Slot::Free { deliveries: 1, due: AT_ONCE };
            ledger.runs().gaps(&acquired).for_each(|gap| slots.insert(gap, unknown));
        }
        let mut acquisitions = Acquisitions { slots, next, young: None };
        ledger.runs().iter().for_each(|(range, state)| acquisitions.put(range.clone(), *state));
        acquisitions
    }

    fn put(&mut self, range: Range<Offset>, state: RecordState) {
        match state {
            RecordState::Acknowledged => self.slots.remove(range),
            RecordState::Released { deliveries, due } => {
                self.slots.insert(range, Slot::Free { deliveries, due })
            }
            RecordState::Dead { deliveries, reason } => {
                self.slots.insert(range, Slot::Dead { deliveries, reason })
            }
        }
    }

    /// The end of what was ever lent.
    pub fn acquired_to(&self) -> Offset {
        self.next
    }

    /// The first record that can be lent now.
    pub fn first_free(&self, bounds: &PartitionBounds, rules: &Rules) -> Option<Offset> {
        let returned = self.slots.iter().find(|(range, slot)| {
            range.end > bounds.log_start && range.start < bounds.end && slot.is_free(bounds.now.wall)
        });
        let fresh = || {
            let next = self.next.max(bounds.log_start);
            (next < self.fresh_end(bounds, rules)).then_some(next)
        };
        returned.map(|(range, _)| range.start.max(bounds.log_start)).or_else(fresh)
    }

    fn fresh_end(&self, bounds: &PartitionBounds, rules: &Rules) -> Offset {
        let end = self.delayed(bounds, rules).map_or(bounds.end, |(first, _)| first);
        end.min(self.window_start().max(bounds.start).max(bounds.log_start).plus(rules.window))
    }

    /// The first record that workers still have to process. A dead letter that cannot be written must not stall them.
    fn window_start(&self) -> Offset {
        let mut slots = self.slots.iter().enumerate();
        let first =
            slots.find(|(index, (_, slot))| !matches!(slot, Slot::Dead { .. }) || *index == DEAD_RANGES_MAX);
        first.map_or(self.next, |(_, (range, _))| range.start)
    }

    /// Moves past offsets that have no record, however many. Returns the fates to commit; none if earlier records have not been
    /// acquired yet, because the share group was reset in the meantime.
    pub fn skip_gap(
        &mut self,
        gap: Range<Offset>,
        bounds: &PartitionBounds,
    ) -> Vec<(Range<Offset>, RecordState)> {
        if gap.start > self.next.max(bounds.log_start) {
            return Vec::new();
        }
        self.next = self.next.max(gap.end);
        vec![(gap, RecordState::Acknowledged)]
    }

    /// Learns the times of batches, each with its offsets: nothing is lent from the first one on that must wait yet.
    pub fn note_times(
        &mut self,
        batches: impl Iterator<Item = (Range<Offset>, UnixMillis)>,
        bounds: &PartitionBounds,
        rules: &Rules,
    ) {
        if rules.delay_ms > 0 {
            // The log start can be in the middle of a batch.
            let next = self.next.max(bounds.log_start);
            let mut fresh = batches.filter(|(offsets, _)| offsets.end > next);
            let young = fresh.find(|(_, time)| later(*time, rules.delay_ms) > bounds.now.wall);
            self.young = young.map(|(offsets, time)| (offsets.start.max(next), time)).or(self.young);
        }
    }

    /// From where on records are known to wait for their first delivery, and until when.
    fn delayed(&self, bounds: &PartitionBounds, rules: &Rules) -> Option<(Offset, UnixMillis)> {
        let (first, time) = self.young.filter(|(first, _)| *first >= self.next.max(bounds.log_start))?;
        let due = later(time, rules.delay_ms);
        (rules.delay_ms > 0 && due > bounds.now.wall).then_some((first, due))
    }

    /// Whether a record would be lent alone.
    pub fn comes_alone(&self, offset: Offset) -> bool {
        matches!(self.slots.get(&offset), Some(Slot::Free { deliveries: ALONE_AFTER.., .. }))
    }

    /// Refuses records that a worker does not have at this moment, as Kafka does. Of what is before the start it may say anything.
    ///
    /// # Errors
    /// [`Code::NotLent`].
    pub fn check_held(&self, member: Member, range: &Range<Offset>, bounds: &PartitionBounds) -> Result<()> {
        let open = range.start.max(bounds.start).max(bounds.log_start)..range.end;
        let is_own = |slot: &Slot| matches!(slot, Slot::Acquired { holder, .. } if holder.member == member);
        let is_held = open.is_empty()
            || (self.slots.gaps(&open).next().is_none()
                && self.slots.overlapping(&open).all(|(_, slot)| is_own(slot)));
        if is_held { Ok(()) } else { Err(not_acquired(range)) }
    }

    /// Lends what is free of some records to a worker, `records_max` at most. What has come back twice is lent alone: it may be
    /// what ends its workers, and must not take others along.
    pub fn acquire(
        &mut self,
        holder: Holder,
        within: Range<Offset>,
        records_max: u64,
        bounds: &PartitionBounds,
        rules: &Rules,
    ) -> Vec<Acquired> {
        let (mut left, mut acquired): (u64, Vec<Acquired>) = (records_max, Vec::new());
        for (range, deliveries) in self.free(within, bounds, rules) {
            let is_alone = deliveries >= ALONE_AFTER;
            if left == 0 || (is_alone && !acquired.is_empty()) {
                break;
            }
            let end = range.end.min(range.start.plus(if is_alone { 1 } else { left }));
            left -= end.0 - range.start.0;
            acquired.push(Acquired { first: range.start, end, deliveries: deliveries.saturating_add(1) });
            if is_alone {
                break;
            }
        }
        let (since, until) = (bounds.now.mono, bounds.now.mono.plus(rules.lock));
        for &Acquired { first, end, deliveries } in &acquired {
            self.slots
                .insert(first..end, Slot::Acquired { holder, since, until, lock: rules.lock, deliveries });
            self.next = self.next.max(end);
        }
        acquired
    }

    /// What can be lent now of some records, with its deliveries so far.
    fn free(
        &self,
        within: Range<Offset>,
        bounds: &PartitionBounds,
        rules: &Rules,
    ) -> Vec<(Range<Offset>, u8)> {
        let from = within.start.max(bounds.log_start);
        // Behind a gap it would never be known what has become of the records in it.
        if from >= within.end || from > self.next.max(bounds.log_start) {
            return Vec::new();
        }
        let inner = from..within.end;
        let returned = self.slots.overlapping(&inner).filter_map(|(range, slot)| match slot {
            Slot::Free { deliveries, .. } if slot.is_free(bounds.now.wall) => {
                Some((range.start.max(from)..range.end.min(inner.end), *deliveries))
            }
            _ => None,
        });
        let fresh = self.next.max(from)..inner.end.min(self.fresh_end(bounds, rules));
        returned.chain(Some((fresh, 0))).filter(|(range, _)| range.start < range.end).collect()
    }

    /// What becomes of records of which a worker speaks: all or nothing. What is settled already stays so, and what came back
    /// and nobody has yet can still be settled by whoever had it. [`Verdict::Renew`] is done at once.
    ///
    /// # Errors
    /// [`Code::NotLent`] when somebody else has one of them, or nobody ever had.
    pub fn resolve_acknowledgements(
        &mut self,
        member: Member,
        acknowledgements: &[(Range<Offset>, AcknowledgeType)],
        rules: &Rules,
        now: Now,
    ) -> Result<Vec<(Range<Offset>, RecordState)>> {
        let mut states = Vec::new();
        let mut renewed = Vec::new();
        for (range, ack_type) in acknowledgements.iter().filter(|(range, _)| !range.is_empty()) {
            if range.end > self.next {
                return Err(not_acquired(range));
            }
            for (known, slot) in self.slots.overlapping(range) {
                let part = known.start.max(range.start)..known.end.min(range.end);
                match (*slot, ack_type) {
                    (Slot::Acquired { holder, since, lock, deliveries, .. }, AcknowledgeType::Renew)
                        if holder.member == member =>
                    {
                        let until = now.mono.plus(lock).min(since.plus(HELD_MAX));
                        renewed.push((part, Slot::Acquired { holder, since, until, lock, deliveries }));
                    }
                    (Slot::Acquired { holder, deliveries, .. }, _) if holder.member == member => {
                        states.push((part, state(*ack_type, deliveries, rules, now.wall)));
                    }
                    (Slot::Free { deliveries, .. }, AcknowledgeType::Accept | AcknowledgeType::Reject) => {
                        states.push((part, state(*ack_type, deliveries, rules, now.wall)));
                    }
                    // It was said before, and the answer may have been lost.
                    (Slot::Committing(RecordState::Acknowledged), _)
                    | (
                        Slot::Committing(RecordState::Dead { .. }) | Slot::Dead { .. },
                        AcknowledgeType::Reject,
                    )
                    | (
                        Slot::Committing(_) | Slot::Dead { .. } | Slot::Free { .. },
                        AcknowledgeType::Release(_),
                    )
                    | (
                        Slot::Committing(_) | Slot::Dead { .. } | Slot::Free { .. },
                        AcknowledgeType::Return,
                    ) => {}
                    _ => return Err(not_acquired(range)),
                }
            }
        }
        renewed.into_iter().for_each(|(range, slot)| self.slots.insert(range, slot));
        Ok(states)
    }

    /// What becomes of the records that workers have kept for too long, or that went over a line that has ended.
    pub fn expired(&self, ended: Option<u64>, rules: &Rules, now: Now) -> Vec<(Range<Offset>, RecordState)> {
        let state = |(range, slot): (&Range<Offset>, &Slot)| match *slot {
            Slot::Acquired { holder, deliveries, .. } if ended == Some(holder.connection) => {
                Some((range.clone(), state(AcknowledgeType::Release(Some(0)), deliveries, rules, now.wall)))
            }
            Slot::Acquired { until, deliveries, .. } if until <= now.mono => {
                Some((range.clone(), state(AcknowledgeType::Release(None), deliveries, rules, now.wall)))
            }
            _ => None,
        };
        self.slots.iter().filter_map(state).collect()
    }

    /// These fates are on their way into the log: until then nobody gets the records.
    pub fn mark_committing(&mut self, states: &[(Range<Offset>, RecordState)]) {
        states.iter().for_each(|(range, state)| self.slots.insert(range.clone(), Slot::Committing(*state)));
    }

    /// Fates are committed.
    pub fn apply_committed(&mut self, acknowledge: &Acknowledge) {
        acknowledge.states.iter().for_each(|(range, state)| self.put(range.clone(), *state));
        if acknowledge.log_start > Offset(0) {
            self.slots.remove(Offset(0)..acknowledge.log_start);
        }
    }

    /// When there may be more to lend, or something to give up, without anybody doing anything.
    pub fn next_change(&self, bounds: &PartitionBounds, rules: &Rules) -> Option<Mono> {
        let now = bounds.now;
        // No wait is longer than a request's, and a time may be any that a producer has named.
        let at =
            |due: UnixMillis| now.mono.plus(Duration::from_millis(due.0.abs_diff(now.wall.0)).min(HELD_MAX));
        let turn = |slot: &Slot| match slot {
            Slot::Acquired { until, .. } => Some(*until),
            Slot::Free { due, .. } if *due > now.wall => Some(at(*due)),
            _ => None,
        };
        let delayed = self.delayed(bounds, rules).map(|(_, due)| at(due));
        self.slots.iter().filter_map(|(_, slot)| turn(slot)).chain(delayed).min()
    }

    /// The first records at or after `from` that wait for their dead letters.
    pub fn dead(&self, from: Offset) -> Option<(Range<Offset>, u8, DeadLetterReason)> {
        self.slots.iter().find_map(|(range, slot)| match slot {
            Slot::Dead { deliveries, reason } if range.end > from => {
                Some((range.start.max(from)..range.end, *deliveries, *reason))
            }
            _ => None,
        })
    }

    /// Whether there is nothing that time or a worker may change.
    pub fn is_idle(&self) -> bool {
        self.slots.is_empty()
    }

    /// How many records are where; `end` is that of what can be read.
    pub fn counts(&self, bounds: &PartitionBounds, rules: &Rules) -> Counts {
        let fresh = bounds.end.0.saturating_sub(self.next.max(bounds.log_start).0);
        let waiting =
            self.delayed(bounds, rules).map_or(0, |(first, _)| bounds.end.0.saturating_sub(first.0));
        let mut counts = Counts { ready: fresh - waiting, waiting, ..Counts::default() };
        for (range, slot) in self.slots.iter() {
            let place = match slot {
                slot if slot.is_free(bounds.now.wall) => &mut counts.ready,
                Slot::Free { .. } => &mut counts.waiting,
                Slot::Acquired { .. } | Slot::Committing(_) => &mut counts.acquired,
                Slot::Dead { .. } => &mut counts.dead,
            };
            *place += range.end.0.saturating_sub(range.start.max(bounds.log_start).0);
        }
        counts
    }
}

/// What a verdict makes of records that were delivered so often.
fn state(ack_type: AcknowledgeType, deliveries: u8, rules: &Rules, now: UnixMillis) -> RecordState {
    let given_up = |reason| {
        if rules.has_dead_letters {
            RecordState::Dead { deliveries, reason }
        } else {
            RecordState::Acknowledged
        }
    };
    let after = match ack_type {
        AcknowledgeType::Accept => return RecordState::Acknowledged,
        AcknowledgeType::Reject => return given_up(DeadLetterReason::Rejected),
        AcknowledgeType::Return => {
            return RecordState::Released { deliveries: deliveries.saturating_sub(1), due: AT_ONCE };
        }
        _ if deliveries >= rules.deliveries_max => return given_up(DeadLetterReason::DeliveryLimit),
        AcknowledgeType::Release(Some(after)) => u64::from(after),
        AcknowledgeType::Release(None) | AcknowledgeType::Renew => {
            let doubled = rules.retry_ms.saturating_mul(1 << u32::from(deliveries.clamp(1, 32) - 1));
            doubled.min(RETRY_MS_MAX.max(rules.retry_ms))
        }
    };
    RecordState::Released { deliveries, due: if after == 0 { AT_ONCE } else { later(now, after) } }
}

fn later(time: UnixMillis, ms: u64) -> UnixMillis {
    UnixMillis(time.0.saturating_add_unsigned(ms))
}

fn not_acquired(range: &Range<Offset>) -> Error {
    let message = format!(
        "of the records {} to {} some are not lent to this worker any more: others may have them by now",
        range.start,
        range.end.0 - 1
    );
    Error::new(Code::NotLent, message)
}
