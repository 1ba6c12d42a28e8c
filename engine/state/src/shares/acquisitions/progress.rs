//! The progress of an acquired job inside its worker, and whether its delivery counts.
//!
//! A worker's crash ends the deliveries of all its jobs. A job that waited behind the fatal one must not become a dead
//! letter, because its key would continue without it. So a job is delivered alone from its third delivery on, and such
//! a delivery does not count while the job may be waiting behind another. Nor does a native worker's crash make a dead
//! letter of a job that ran beside others.

use super::{ALONE_AFTER, AcknowledgeType, Acquisitions, Member, Slot, state};
use crate::shares::{RecordState, Rules};
use flumen_model::{Offset, UnixMillis};

/// What the leader knows of an acquired job inside its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Unknown,
    /// Its Java client keeps polling without renewing it, so the application has not got it.
    Buffered,
    /// It is delivered alone, but its worker may hold jobs from other leaders, and has not confirmed its start.
    Unconfirmed,
    /// Its Kafka worker has renewed it, and so has started it, or its native worker runs it alone.
    Started,
    /// Its native worker has started it, and may run others too.
    BesideOthers,
}

impl Progress {
    pub(super) fn record_buffering(&mut self, is_buffering: bool) {
        if matches!(self, Progress::Unknown | Progress::Buffered) {
            *self = if is_buffering { Progress::Buffered } else { Progress::Unknown };
        }
    }

    /// The state of a job that its worker has acknowledged.
    pub(super) fn state_after(
        self,
        ack_type: AcknowledgeType,
        deliveries: u8,
        rules: &Rules,
        now: UnixMillis,
    ) -> RecordState {
        match (self, ack_type) {
            // A Kafka client that closes releases the jobs that its application has not seen.
            (Progress::Unconfirmed, AcknowledgeType::Release(_)) => state(
                ack_type,
                deliveries.saturating_sub(1),
                &Rules { deliveries_max: u8::MAX, ..*rules },
                now,
            ),
            _ => state(ack_type, deliveries, rules, now),
        }
    }

    /// The state of a job whose delivery has ended without an acknowledgement. `retry_ms` replaces the backoff.
    pub(super) fn state_after_expiry(
        self,
        retry_ms: Option<u32>,
        deliveries: u8,
        rules: &Rules,
        now: UnixMillis,
    ) -> RecordState {
        if matches!(self, Progress::Buffered | Progress::Unconfirmed) {
            return state(AcknowledgeType::Return, deliveries, rules, now);
        }
        // A limit of 2 ends before a job is delivered alone. A limit of 1 forbids any repetition.
        let needs_delivery_alone = rules.order.by_key && rules.deliveries_max == ALONE_AFTER;
        let deliveries_max = match self {
            Progress::BesideOthers if rules.order.by_key => u8::MAX,
            _ => rules.deliveries_max + u8::from(needs_delivery_alone),
        };
        state(AcknowledgeType::Release(retry_ms), deliveries, &Rules { deliveries_max, ..*rules }, now)
    }
}

impl Acquisitions {
    /// Lets a worker's deliveries of jobs that are delivered alone count only once it starts them.
    pub fn mark_unconfirmed(&mut self, member: Member) {
        let mut marked = Vec::new();
        for (range, mut slot) in self.slots.iter().map(|(range, slot)| (range, *slot)) {
            if let Slot::Acquired { holder, deliveries, progress, .. } = &mut slot
                && holder.member == member
                && *deliveries > ALONE_AFTER
                && !matches!(progress, Progress::Started | Progress::BesideOthers)
            {
                *progress = Progress::Unconfirmed;
                marked.push((range.clone(), slot));
            }
        }
        self.slots.extend(marked);
    }

    /// Notes that a native worker runs a job, and whether it runs no other.
    pub fn mark_started(&mut self, member: Member, offset: Offset, is_alone: bool) {
        let Some(mut slot) = self.slots.get(&offset).copied() else { return };
        if let Slot::Acquired { holder, progress, .. } = &mut slot
            && holder.member == member
        {
            *progress = if is_alone { Progress::Started } else { Progress::BesideOthers };
            self.slots.insert(offset..offset.plus(1), slot);
        }
    }
}
