//! The periodic check of a shard's compacted replicas. It queues those that have an order to carry out, and
//! proposes the next order for those that it leads. With nothing due it does no I/O and wakes no Raft group.

use super::Cleaner;
use super::reclaim::Reclamation;
use super::{CompactedReplica, POLL_INTERVAL, ReplicaState};
use crate::compaction::layout::Layout;
use crate::compaction::planner::{Plan, PlanInput};
use crate::compaction::{CompactionHoldReason, CompactionMetrics, CompactionOrders};
use crate::partition::{Partition, QueueSize, UnfinishedBytes};
use flumen_io::IoBackend;
use flumen_model::{Offset, UnixMillis};
use std::rc::Rc;
use std::time::Duration;

/// Replicas between two yields.
const SLICE: usize = 32;
/// Followers start a pass one after the other, so that a quorum has a quiet disk. The delay assumes this
/// speed, and is at most this many check intervals per follower.
const ASSUMED_BYTES_PER_SECOND: u64 = 128 << 20;
const FOLLOWER_DELAY_CHECKS_MAX: u32 = 15;
/// If `delete.retention.ms` is less than this many check intervals, every follower is behind the horizon
/// during an ordinary pass. It must not leave the ISR for that.
const CANDIDACY_RETENTION_CHECKS_MIN: u64 = 60;

impl<B: IoBackend> Cleaner<B> {
    /// Runs while the shard has compacted replicas.
    pub(super) async fn run_compaction_checks(self: Rc<Self>) {
        while !self.shard.is_closing() && !self.replicas.borrow().is_empty() {
            self.check_all().await;
            self.shard.backend.sleep(self.check_interval()).await;
        }
        self.is_checking.set(false);
    }

    async fn check_all(self: &Rc<Self>) {
        let replicas: Vec<_> = self.replicas.borrow().values().cloned().collect();
        let mut gauges = CompactionMetrics::default();
        let mut grown = 0;
        for slice in replicas.chunks(SLICE) {
            for replica in slice {
                self.look_up_first_dirty(replica).await;
                if replica.partition.closed.get() || !self.applies_to(&replica.partition) {
                    QueueSize::of(&replica.partition).set_unfinished_bytes(UnfinishedBytes::All);
                    self.forget_compacted(replica);
                    continue;
                }
                let layout = replica.layout();
                self.check_replica(replica, &layout);
                let settings = replica.partition.settings();
                let appended = replica.partition.load.total();
                let before = replica.state.borrow_mut().appended.replace(appended);
                if settings.is_compacted() {
                    self.add_to_gauges(replica, &layout, &mut gauges);
                }
                if settings.is_compacted() || (settings.names_job_order() && replica.partition.is_compacted())
                {
                    grown += before.map_or(0, |before| appended.wrapping_sub(before));
                }
            }
            self.shard.flush();
            self.shard.backend.yield_now().await;
        }
        self.growth.set(grown * 1000 / self.shard.limits.compaction_check_ms.max(1));
        let CompactionMetrics { partitions, pending, dirty_bytes, pending_for, held, .. } = gauges;
        let mut metrics = self.metrics.borrow_mut();
        *metrics = CompactionMetrics { partitions, pending, dirty_bytes, pending_for, held, ..*metrics };
    }

    fn forget_compacted(&self, replica: &Rc<CompactedReplica<B>>) {
        let mut replicas = self.replicas.borrow_mut();
        let raft_group = replica.partition.raft_group();
        if replicas.get(&raft_group).is_some_and(|known| Rc::ptr_eq(known, replica)) {
            replicas.remove(&raft_group);
        }
    }

    fn add_to_gauges(&self, replica: &CompactedReplica<B>, layout: &Layout, gauges: &mut CompactionMetrics) {
        let status = replica.status(layout);
        let mut state = replica.state.borrow_mut();
        gauges.partitions += 1;
        gauges.pending += usize::from(status.is_pending);
        gauges.dirty_bytes += status.dirty_bytes;
        let pending_for = state.pending_since.map(|since| self.shard.backend.now().since(since));
        gauges.pending_for = gauges.pending_for.max(pending_for.unwrap_or_default());
        if let Some(hold) = status.hold {
            *gauges.held.entry(hold.reason).or_default() += 1;
        }
        state.bytes = Some(status.bytes);
    }

    /// Reads the timestamp from which `max.compaction.lag.ms` counts, once per order.
    async fn look_up_first_dirty(&self, replica: &CompactedReplica<B>) {
        let partition = &replica.partition;
        let segments = replica.segments();
        let from = partition.compaction_order().unwrap_or_default().up_to.max(partition.log_start());
        if from >= segments.end_offset()
            || replica.state.borrow().first_dirty.is_some_and(|(offset, _)| offset == from)
            || !partition.is_serving()
            || partition.settings().compaction().is_none_or(|settings| settings.lag_ms_max.is_none())
        {
            return;
        }
        // Without a timestamp, the lag counts from when this replica first saw the record.
        let found = segments
            .reader()
            .offset_for_time(&self.shard.backend, self.shard.log.budget(), from, UnixMillis(0))
            .await;
        replica.state.borrow_mut().first_dirty = Some((from, found.ok().flatten().map(|(_, time)| time)));
    }

    /// Queues the replica's next round or proposes the next order, if one is due. The caller must flush.
    pub(super) fn check_replica(self: &Rc<Self>, replica: &Rc<CompactedReplica<B>>, layout: &Layout) {
        let partition = &*replica.partition;
        let now = self.shard.backend.now();
        let state = &mut *replica.state.borrow_mut();
        if state.bad_batch.take_if(|bad| bad.offset < layout.start).is_some() {
            state.progress.retry();
        }
        let is_pending = replica.is_pending(state, layout);
        self.update_staleness(partition, state, layout, is_pending);
        let is_reclaiming = Reclamation::due(self, replica, state, layout).is_some();
        if !is_pending && !is_reclaiming && !replica.segments().compaction().has_files_to_delete() {
            state.pending_since = None;
            state.failure = None;
        } else if state.pending_since.is_none() {
            state.pending_since = Some(now);
            state.not_before = if is_reclaiming { now } else { now.plus(self.follower_delay(partition)) };
        }
        let is_due = state.pending_since.is_some() && now >= state.not_before && state.round.is_none();
        if is_due && self.may_clean(partition) && !std::mem::replace(&mut state.is_queued, true) {
            self.queue_round(replica.clone());
        }
        self.order_if_due(replica, state, layout, is_pending);
    }

    /// Handles a replica that has values which the leader removed in a finished pass. A consumer could read
    /// one here, and miss its tombstone later.
    fn update_staleness(
        &self,
        partition: &Partition<B>,
        state: &mut ReplicaState,
        layout: &Layout,
        is_pending: bool,
    ) {
        let (finished, horizon) = match partition.orders.borrow().as_deref() {
            Some(orders) => (orders.finished_to(), orders.latest().horizon),
            None => return,
        };
        let retention_ms =
            partition.settings().compaction().and_then(|settings| settings.delete_retention_ms);
        let retention_ms = retention_ms.unwrap_or(0);
        let dirty = layout.first_dirty();
        let stale_from = (is_pending && dirty < finished && partition.is_serving()).then_some(dirty);
        state.progress.observe_serving(
            stale_from,
            self.shard.backend.now(),
            Duration::from_millis(retention_ms),
        );
        let is_long = retention_ms >= CANDIDACY_RETENTION_CHECKS_MIN * self.shard.limits.compaction_check_ms;
        let is_behind = is_pending && dirty < horizon && is_long;
        if partition.is_behind_horizon.replace(is_behind) != is_behind && partition.quiesced.get() {
            self.shard.wake(partition);
        }
    }

    fn follower_delay(&self, partition: &Partition<B>) -> Duration {
        let driver = partition.driver.borrow();
        let Some(driver) = driver.as_ref().filter(|driver| !driver.is_leader()) else {
            return Duration::ZERO;
        };
        let followers = driver.conf().voters.iter().filter(|voter| Some(**voter) != driver.leader());
        let turn = 1 + followers.take_while(|voter| **voter != driver.id()).count() as u32;
        let pass = Duration::from_millis(partition.bytes() / (ASSUMED_BYTES_PER_SECOND / 1000));
        turn * pass.min(FOLLOWER_DELAY_CHECKS_MAX * self.check_interval())
    }

    fn order_if_due(
        &self,
        replica: &CompactedReplica<B>,
        state: &mut ReplicaState,
        layout: &Layout,
        is_pending: bool,
    ) {
        let partition = &*replica.partition;
        state.order_hold = None;
        if !partition.is_serving() {
            state.requested = Offset(0);
        }
        let orders = partition.orders.borrow();
        let none = CompactionOrders::default();
        let Some(input) = self.plan_input(partition, state, layout, orders.as_deref().unwrap_or(&none))
        else {
            state.requested = Offset(0);
            return;
        };
        state.planner.observe(&input);
        if is_pending
            || !partition.is_serving()
            || !self.may_clean(partition)
            || replica.has_order_in_flight(state)
        {
            return;
        }
        state.order_hold = match state.planner.plan(&input) {
            Plan::Idle => None,
            Plan::OpenTransaction => Some(CompactionHoldReason::Transaction),
            Plan::TooYoung => Some(CompactionHoldReason::MinLag),
            Plan::Order(_) if self.shard.time.expiry_time().is_none() => Some(CompactionHoldReason::Clock),
            Plan::Order(_) if self.shard.has_restored_records(partition) => {
                Some(CompactionHoldReason::Restored)
            }
            Plan::Order(_) if self.shard.is_backup_reading(partition.raft_group()) => {
                Some(CompactionHoldReason::Backup)
            }
            Plan::Order(order) => {
                // The next check repeats a proposal that Raft rejects.
                state.proposed = partition.propose_command(order.encode()).ok();
                self.shard.mark_dirty(partition);
                None
            }
        };
    }

    /// `None` if the topic's policy does not include `compact`.
    fn plan_input<'a>(
        &self,
        partition: &Partition<B>,
        state: &ReplicaState,
        layout: &'a Layout,
        orders: &'a CompactionOrders,
    ) -> Option<PlanInput<'a>> {
        let settings = partition.settings();
        let up_to = orders.latest().up_to;
        let from = up_to.max(layout.start);
        Some(PlanInput {
            settings: settings.compaction()?,
            segment_bytes: settings.segment_bytes(&self.shard.limits),
            segment_ms: settings.segment_ms(),
            grace_ms: self.shard.time.retention_grace_ms(),
            layout,
            orders,
            mono: self.shard.backend.now(),
            now: self.shard.time.expiry_time().unwrap_or_else(|| UnixMillis(self.shard.backend.wall_ms())),
            first_dirty_timestamp: state
                .first_dirty
                .filter(|(offset, _)| *offset == from)
                .and_then(|(_, time)| time),
            last_stable: partition.last_stable_offset(),
            is_urgent: state.requested > from || self.shard.log.is_full(),
            horizon_max: state.progress.horizon_max(layout),
            tombstones_end: state.progress.tombstones_end(up_to),
        })
    }

    /// Handles an operator's request for a pass, and returns the offset that it will reach; `None` if the
    /// topic's policy does not include `compact`.
    pub(super) fn request_pass(self: &Rc<Self>, replica: &Rc<CompactedReplica<B>>) -> Option<Offset> {
        let partition = &replica.partition;
        let layout = replica.layout();
        let (target, is_new) = {
            let orders = partition.orders.borrow();
            let none = CompactionOrders::default();
            let state = &mut *replica.state.borrow_mut();
            let input = self.plan_input(partition, state, &layout, orders.as_deref().unwrap_or(&none))?;
            state.planner.observe(&input);
            let target = state.planner.cleanable_end(&input).max(input.orders.latest().up_to);
            // The request outlasts an open transaction, so that another pass follows its end.
            let requested = state.planner.aged_end(&input).max(target);
            let is_new = std::mem::replace(&mut state.requested, requested) != requested;
            if is_new && state.round.is_none() {
                state.progress.retry();
            }
            state.not_before = input.mono;
            (target, is_new)
        };
        self.check_replica(replica, &layout);
        if is_new {
            self.check_after_commit(replica.clone());
        }
        Some(target)
    }

    /// Starts the pass as soon as the order in flight is committed, without waiting for the next check.
    pub(super) fn check_after_commit(self: &Rc<Self>, replica: Rc<CompactedReplica<B>>) {
        if !replica.has_order_in_flight(&replica.state.borrow()) {
            return;
        }
        let this = self.clone();
        let until = self.shard.backend.now().plus(self.check_interval());
        self.shard.spawn(async move {
            while replica.has_order_in_flight(&replica.state.borrow()) && this.shard.backend.now() < until {
                this.shard.backend.sleep(POLL_INTERVAL).await;
            }
            this.check_replica(&replica, &replica.layout());
            this.shard.flush();
        });
    }
}
