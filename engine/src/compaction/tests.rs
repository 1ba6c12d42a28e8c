//! Tests of the leader's decision, a replica's progress, joins and the node's slots.

use super::layout::{JoinLimits, Layout};
use super::planner::{Plan, PlanInput, Planner};
use super::progress::{Progress, RoundPlan};
use super::{CleanerSlots, CompactionOrder, CompactionOrders};
use flumen_log::{SegmentInfo, UnsealedInfo};
use flumen_model::node::topic::CompactionSettings;
use flumen_model::{Mono, Offset, UnixMillis};
use std::time::Duration;

const SECOND: u64 = 1_000;
const HOUR: u64 = 3_600 * SECOND;
const GRACE: u64 = 300 * SECOND;
/// The wall clock at the start of a test.
const EPOCH: i64 = 1_000_000 * HOUR as i64;

/// A segment with 1,000 bytes per offset that no pass has visited.
fn segment(base: u64, end: u64, timestamp: i64) -> SegmentInfo {
    SegmentInfo {
        base_offset: Offset(base),
        end_offset: Offset(end),
        bytes: 1_000 * (end - base),
        max_timestamp: UnixMillis(timestamp),
        generation: 0,
        cleaned: Offset(base),
        purged: Offset(base),
    }
}

/// A leader whose passes take no time.
struct Leader {
    settings: CompactionSettings,
    layout: Layout,
    orders: CompactionOrders,
    planner: Planner,
    elapsed_ms: u64,
    clock_error_ms: i64,
    first_dirty_timestamp: Option<UnixMillis>,
    tombstones_end: Offset,
}

impl Leader {
    fn new() -> Leader {
        Leader {
            settings: CompactionSettings {
                dirty_ratio_millionths: 500_000,
                lag_ms_min: 0,
                lag_ms_max: None,
                delete_retention_ms: Some(24 * HOUR),
            },
            layout: Layout::default(),
            orders: CompactionOrders::default(),
            planner: Planner::default(),
            elapsed_ms: 0,
            clock_error_ms: 0,
            first_dirty_timestamp: None,
            tombstones_end: Offset(0),
        }
    }

    fn append_sealed(&mut self, offsets: u64, timestamp: i64) {
        let base = self.layout.end.0;
        self.layout.sealed.push(segment(base, base + offsets, timestamp));
        self.layout.end = Offset(base + offsets);
    }

    fn append_unsealed(&mut self, offsets: u64, timestamp: i64) {
        let base_offset = self.layout.end;
        let time = UnixMillis(timestamp);
        let bytes = 1_000 * offsets;
        self.layout.unsealed =
            Some(UnsealedInfo { base_offset, bytes, first_timestamp: time, max_timestamp: time });
        self.layout.end = base_offset.plus(offsets);
    }

    fn restart(&mut self) {
        self.planner = Planner::default();
    }

    /// Decides after some time, and applies the order.
    fn plan_after(&mut self, ms: u64) -> Plan {
        self.elapsed_ms += ms;
        let input = PlanInput {
            last_stable: Offset(u64::MAX),
            settings: self.settings,
            segment_bytes: 1 << 20,
            segment_ms: 168 * HOUR,
            grace_ms: GRACE,
            layout: &self.layout,
            orders: &self.orders,
            mono: Mono(self.elapsed_ms * 1_000_000),
            now: UnixMillis(EPOCH + self.elapsed_ms as i64 + self.clock_error_ms),
            first_dirty_timestamp: self.first_dirty_timestamp,
            is_urgent: false,
            horizon_max: self.orders.latest().up_to,
            tombstones_end: self.tombstones_end,
        };
        self.planner.observe(&input);
        let plan = self.planner.plan(&input);
        if let Plan::Order(order) = plan {
            self.orders.apply(order);
        }
        plan
    }

    /// The `up_to` and the horizon of the order that is due after some time.
    fn order_after(&mut self, ms: u64) -> Option<(u64, u64)> {
        let Plan::Order(order) = self.plan_after(ms) else { return None };
        Some((order.up_to.0, order.horizon.0))
    }

    /// A leader that has compacted ten offsets with tombstones, and has dated that pass.
    fn with_tombstones(clock_error_ms: i64) -> Leader {
        let mut leader = Leader { tombstones_end: Offset(10), clock_error_ms, ..Leader::new() };
        leader.append_sealed(10, EPOCH);
        let orders = [0, SECOND, SECOND].map(|ms| leader.order_after(ms));
        assert_eq!(orders, [Some((10, 0)), Some((10, 0)), None]);
        leader
    }
}

#[test]
fn the_ratio_counts_closed_segments_that_no_order_covers() {
    let mut leader = Leader::new();
    leader.append_sealed(10, EPOCH);
    assert_eq!(leader.order_after(0), Some((10, 0)));
    leader.append_sealed(10, EPOCH);
    assert_eq!(leader.plan_after(HOUR), Plan::Idle);
    leader.append_sealed(1, EPOCH);
    leader.append_unsealed(100, EPOCH);
    assert_eq!(leader.order_after(0), Some((21, 0)));
    assert_eq!(leader.plan_after(166 * HOUR), Plan::Idle);
    assert_eq!(leader.order_after(HOUR), Some((121, 0)), "a quiet active segment is closed by segment.ms");
}

#[test]
fn the_maximum_lag_overrides_the_ratio_despite_a_restart_or_a_future_timestamp() {
    for (timestamp, restarts) in [(EPOCH, true), (2 * EPOCH, false), (-1, false)] {
        let mut leader = Leader { first_dirty_timestamp: Some(UnixMillis(timestamp)), ..Leader::new() };
        leader.settings.lag_ms_max = Some(2 * HOUR);
        leader.append_unsealed(5, timestamp);
        assert_eq!(leader.order_after(0), None);
        if restarts {
            leader.restart();
        }
        assert_eq!([HOUR, HOUR - 1, 1].map(|ms| leader.order_after(ms)), [None, None, Some((5, 0))]);
    }
}

#[test]
fn the_minimum_lag_holds_young_segments_and_old_timestamps_for_the_grace_period() {
    let mut leader = Leader::new();
    leader.settings.lag_ms_min = HOUR;
    leader.append_sealed(10, EPOCH - 2 * HOUR as i64);
    leader.append_sealed(30, 2 * EPOCH);
    assert_eq!([0, GRACE - 1].map(|ms| leader.plan_after(ms)), [Plan::TooYoung; 2]);
    assert_eq!(leader.order_after(1), Some((10, 0)));
    assert_eq!(leader.plan_after(HOUR - GRACE - 1), Plan::TooYoung);
    assert_eq!(leader.order_after(1), Some((40, 0)));
}

#[test]
fn the_horizon_follows_a_finished_pass_after_the_retention_and_spares_the_last_record() {
    let mut leader = Leader::with_tombstones(0);
    leader.restart();
    let orders = [HOUR, 22 * HOUR, HOUR, 100 * HOUR].map(|ms| leader.order_after(ms));
    assert_eq!(orders, [None, None, Some((10, 9)), None]);
    leader.append_unsealed(1, 2 * EPOCH);
    assert_eq!([0, HOUR].map(|ms| leader.order_after(ms)), [Some((10, 10)), None]);
}

#[test]
fn a_clock_that_jumps_neither_removes_tombstones_at_once_nor_keeps_them_forever() {
    let mut behind = Leader { clock_error_ms: 0, ..Leader::with_tombstones(-EPOCH) };
    assert_eq!([GRACE - 1, 1].map(|ms| behind.order_after(ms)), [None, Some((10, 9))]);
    let mut ahead = Leader { clock_error_ms: 0, ..Leader::with_tombstones(EPOCH) };
    assert_eq!([23 * HOUR, HOUR].map(|ms| ahead.order_after(ms)), [None, Some((10, 9))]);
}

#[test]
fn without_tombstones_or_their_expiry_one_order_is_all() {
    for (tombstones_end, delete_retention_ms) in [(Offset(0), Some(0)), (Offset(10), None)] {
        let mut leader = Leader { tombstones_end, ..Leader::new() };
        leader.settings.delete_retention_ms = delete_retention_ms;
        leader.append_sealed(10, EPOCH);
        assert_eq!([0, SECOND, 1_000 * HOUR].map(|ms| leader.order_after(ms)), [Some((10, 0)), None, None]);
    }
}

fn order(up_to: u64, horizon: u64) -> CompactionOrder {
    CompactionOrder { up_to: Offset(up_to), horizon: Offset(horizon), time: UnixMillis(0) }
}

fn round(from: u64, to: u64, horizon: u64) -> RoundPlan {
    RoundPlan { dirty: Offset(from)..Offset(to), horizon: Offset(horizon) }
}

/// One segment of 100 offsets.
fn cleaned_to(cleaned: u64) -> Layout {
    let sealed = vec![SegmentInfo { cleaned: Offset(cleaned), ..segment(0, 100, EPOCH) }];
    Layout { sealed, end: Offset(100), cleaned: Offset(cleaned), ..Layout::default() }
}

#[test]
fn a_replica_removes_tombstones_only_where_it_has_removed_their_values() {
    let mut progress = Progress::default();
    assert_eq!(progress.next_round(order(100, 90), &cleaned_to(30)), Some(round(30, 100, 30)));
    progress.finish_round(&round(30, 100, 30), Offset(0), None);
    assert_eq!(progress.next_round(order(100, 90), &cleaned_to(100)), Some(round(100, 100, 90)));
    assert_eq!(progress.tombstones_end(Offset(100)), Offset(30), "the cleaned part was not surveyed");
}

#[test]
fn a_bad_batch_makes_no_pass_repeat_and_is_tried_again_with_the_next_order() {
    let mut progress = Progress::default();
    let held = cleaned_to(30);
    for (from, to) in [(30, 60), (60, 80)] {
        assert_eq!(progress.next_round(order(80, 0), &held), Some(round(from, 80, 0)));
        progress.finish_round(&round(from, to, 0), Offset(0), None);
    }
    assert_eq!(progress.next_round(order(80, 0), &held), None);
    assert_eq!(progress.next_round(order(100, 0), &held), Some(round(30, 100, 0)));
}

#[test]
fn a_replica_that_has_served_deleted_values_keeps_their_tombstones_for_the_retention() {
    let mut progress = Progress::default();
    let retention = Duration::from_nanos(100);
    progress.observe_serving(Some(Offset(30)), Mono(5), retention);
    let horizons = [104, 105].map(|now| {
        progress.observe_serving(None, Mono(now), retention);
        progress.next_round(order(100, 90), &cleaned_to(100)).map(|round| round.horizon.0)
    });
    assert_eq!(horizons, [Some(30), Some(90)]);
}

#[test]
fn joins_respect_the_segment_size_and_the_periods_of_retention() {
    let limits = JoinLimits { segment_bytes: 100_000_000, period_ms: None };
    let joins = |limits: JoinLimits, border, end, later_ms| {
        let first = segment(0, border, EPOCH);
        limits.joins(&first, first.bytes, &segment(border, end, EPOCH + later_ms))
    };
    assert!(joins(limits, 1_000, 1_001, i64::from(i32::MAX)) && joins(limits, 50_000, 100_000, 0));
    assert!(!joins(limits, 50_000, 100_001, 0) && !joins(limits, 50_000, 50_001, 0));
    let timed = JoinLimits { period_ms: Some(HOUR), ..limits };
    assert!(joins(timed, 1, 2, HOUR as i64 - 1) && !joins(timed, 1, 2, HOUR as i64));
}

#[test]
fn two_rounds_run_at_a_time_in_the_order_of_their_requests() {
    let slots = CleanerSlots::default();
    let [first, second, third, fourth] = [(); 4].map(|()| slots.request());
    assert_eq!([&first, &second, &third].map(|ticket| ticket.is_granted()), [true, true, false]);
    drop(second);
    assert_eq!([&third, &fourth, &slots.request()].map(|ticket| ticket.is_granted()), [true, false, false]);
}
