//! The leader's decision on the next compaction order.
//!
//! Producers' timestamps and wall clocks can be wrong in both directions, so every age is also measured on
//! the monotonic clock, from the time at which this replica first saw the offset. Something has reached an
//! age if the monotonic clock says so, or if its timestamp says so and the retention grace period has passed.
//! A future timestamp therefore delays nothing, and a restart delays by no more than the grace period.

use super::layout::Layout;
use super::{CompactionOrder, CompactionOrders};
use crate::retention::AppendTimes;
use flumen_model::node::topic::CompactionSettings;
use flumen_model::{Mono, Offset, UnixMillis};
use std::time::Duration;

/// Everything that the decision depends on.
#[derive(Clone, Copy)]
pub(crate) struct PlanInput<'a> {
    pub(crate) settings: CompactionSettings,
    pub(crate) segment_bytes: u64,
    pub(crate) segment_ms: u64,
    pub(crate) grace_ms: u64,
    pub(crate) layout: &'a Layout,
    pub(crate) orders: &'a CompactionOrders,
    pub(crate) mono: Mono,
    /// The cluster time.
    pub(crate) now: UnixMillis,
    /// The timestamp of the first batch that no order covers, if it is known.
    pub(crate) first_dirty_timestamp: Option<UnixMillis>,
    /// The last stable offset. An open transaction's records may still be aborted, so they supersede nothing.
    pub(crate) last_stable: Offset,
    /// The dirty ratio does not apply: an operator has requested a pass, or the disk is full.
    pub(crate) is_urgent: bool,
    /// The highest horizon that the leader's own replica could apply.
    pub(crate) horizon_max: Offset,
    /// There is no tombstone from this offset to the end of the last order.
    pub(crate) tombstones_end: Offset,
}

impl PlanInput<'_> {
    fn cutoff(&self, age_ms: u64) -> UnixMillis {
        UnixMillis(self.now.0.saturating_sub_unsigned(age_ms))
    }

    /// The first offset that no order covers.
    fn first_dirty(&self) -> Offset {
        self.orders.latest().up_to.max(self.layout.start)
    }

    /// The offset below which everything has reached an age. `by_timestamp` gets the offset that the
    /// monotonic clock gives, and the cutoff time.
    fn aged_to(
        &self,
        times: &AppendTimes,
        age_ms: u64,
        by_timestamp: impl FnOnce(Offset, UnixMillis) -> Offset,
    ) -> Offset {
        let seen = |ms| times.older_than(self.mono, Duration::from_millis(ms));
        let certain = seen(age_ms);
        certain.max(by_timestamp(certain, self.cutoff(age_ms)).min(seen(age_ms.min(self.grace_ms))))
    }

    /// Whether the record at `offset` has reached an age.
    fn has_age(
        &self,
        times: &AppendTimes,
        age_ms: u64,
        offset: Offset,
        timestamp: Option<UnixMillis>,
    ) -> bool {
        let by_timestamp = |certain, cutoff: UnixMillis| match timestamp {
            Some(timestamp) if (0..=cutoff.0).contains(&timestamp.0) => self.layout.end,
            _ => certain,
        };
        self.aged_to(times, age_ms, by_timestamp) > offset
    }
}

/// The result of a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    /// Nothing is due.
    Idle,
    /// A pass would be due without `min.compaction.lag.ms`.
    TooYoung,
    /// A pass would be due if a transaction had ended.
    OpenTransaction,
    Order(CompactionOrder),
}

/// When a replica first saw offsets, at the resolution that each setting needs. Followers keep it too, so
/// that a failover restarts no period.
#[derive(Default)]
pub(crate) struct Planner {
    lag_min: AppendTimes,
    lag_max: AppendTimes,
    segment_age: AppendTimes,
    finished_passes: AppendTimes,
}

impl Planner {
    /// Samples the end of the log and the finished passes. Call it before each decision.
    pub(crate) fn observe(&mut self, input: &PlanInput<'_>) {
        let settings = &input.settings;
        let end = input.layout.end;
        let record = |times: &mut AppendTimes, offset, window_ms: Option<u64>| {
            times.record(input.mono, offset, Duration::from_millis(window_ms.unwrap_or(0)));
        };
        record(&mut self.lag_min, end, Some(settings.lag_ms_min));
        record(&mut self.lag_max, end, settings.lag_ms_max);
        record(&mut self.segment_age, end, Some(input.segment_ms));
        record(&mut self.finished_passes, input.orders.finished_to(), settings.delete_retention_ms);
    }

    /// The end of the records that are stable, and older than `min.compaction.lag.ms`. It is a batch border.
    pub(crate) fn cleanable_end(&self, input: &PlanInput<'_>) -> Offset {
        self.aged_end(input).min(input.last_stable)
    }

    /// The end of the records that are older than `min.compaction.lag.ms`.
    pub(crate) fn aged_end(&self, input: &PlanInput<'_>) -> Offset {
        input.aged_to(&self.lag_min, input.settings.lag_ms_min, |certain, cutoff| {
            input.layout.stamped_by(certain.max(input.first_dirty()), cutoff)
        })
    }

    /// Decides on the next order. The leader's own pass for the previous one must have finished.
    pub(crate) fn plan(&self, input: &PlanInput<'_>) -> Plan {
        let latest = input.orders.latest();
        let up_to = self.due_end(input, self.cleanable_end(input));
        let has_tombstones = |from: Offset| input.tombstones_end > from.max(input.layout.start);
        let mut horizon = latest.horizon;
        let mut needs_date = false;
        if let Some(retention_ms) = input.settings.delete_retention_ms.filter(|_| has_tombstones(horizon)) {
            let expired = input
                .aged_to(&self.finished_passes, retention_ms, |_, cutoff| input.orders.finished_by(cutoff));
            // The last record stays, so that every consumer reaches the end of the log.
            let last_record = Offset(input.layout.end.0.saturating_sub(1));
            horizon = horizon.max(expired.min(last_record).min(input.horizon_max).min(latest.up_to));
            let finished = input.orders.finished_to();
            needs_date = finished < latest.up_to && has_tombstones(finished);
        }
        if up_to.is_some() || horizon > latest.horizon || needs_date {
            return Plan::Order(CompactionOrder {
                up_to: up_to.unwrap_or(latest.up_to),
                horizon,
                time: input.now,
            });
        }
        match self.due_end(input, input.layout.end) {
            None => Plan::Idle,
            Some(_) if self.cleanable_end(input) == input.last_stable => Plan::OpenTransaction,
            Some(_) => Plan::TooYoung,
        }
    }

    /// The end of the pass that is due, if records up to `cleanable` may be cleaned.
    fn due_end(&self, input: &PlanInput<'_>, cleanable: Offset) -> Option<Offset> {
        let layout = input.layout;
        let from = input.first_dirty();
        let is_overdue = |lag_ms| input.has_age(&self.lag_max, lag_ms, from, input.first_dirty_timestamp);
        if input.is_urgent || input.settings.lag_ms_max.is_some_and(is_overdue) {
            return (cleanable > from).then_some(cleanable);
        }
        // A segment rolls only when a later batch is flushed, which may never happen on a quiet partition.
        let open = layout.unsealed.filter(|open| {
            open.bytes < input.segment_bytes
                && !input.has_age(
                    &self.segment_age,
                    input.segment_ms,
                    open.base_offset,
                    Some(open.first_timestamp),
                )
        });
        let end = open.map_or(layout.end, |open| open.base_offset).min(cleanable);
        let dirty = layout.bytes_in(from..end);
        let total = layout.bytes_in(layout.start..end);
        (dirty > 0 && input.settings.is_dirty_enough(dirty, total)).then_some(end)
    }
}
