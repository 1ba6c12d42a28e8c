//! Log compaction on a shard: the replicas that it applies to, and the requests of operators and other
//! components. `check` proposes orders and queues work, `scheduler` orders the rounds, and `round` runs one.
//! A shard without compacted partitions has no task for any of this.

mod check;
mod pacer;
mod reader;
mod reclaim;
mod round;
mod scheduler;

use crate::compaction::layout::Layout;
use crate::compaction::planner::Planner;
use crate::compaction::progress::Progress;
use crate::compaction::queue_space::QueueSpace;
use crate::compaction::{
    CleanerSlots, CompactionHold, CompactionHoldReason, CompactionMetrics, CompactionOrder, CompactionStatus,
    PassProgress, PassSummary,
};
use crate::partition::Partition;
use crate::shard::ShardHandle;
use flumen_io::local::Notify;
use flumen_io::{IoBackend, Mono};
use flumen_log::segment::Segments;
use flumen_model::{Code, Error, Offset, RaftGroupId, Result, UnixMillis};
use flumen_replication::{Index, Term};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

/// The interval at which a task polls for something that is about to happen.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A replica of a partition that is or was compacted, or of a queue whose finished jobs may be removed.
struct CompactedReplica<B: IoBackend> {
    partition: Rc<Partition<B>>,
    state: RefCell<ReplicaState>,
}

#[derive(Default)]
struct ReplicaState {
    planner: Planner,
    progress: Progress,
    space: QueueSpace,
    /// The log entry of the last order that this replica proposed.
    proposed: Option<(Index, Term)>,
    /// The offset up to which an operator has requested a pass.
    requested: Offset,
    /// The first offset that no order covers, and the timestamp of its batch.
    first_dirty: Option<(Offset, Option<UnixMillis>)>,
    /// Why the leader does not propose an order that is due.
    order_hold: Option<CompactionHoldReason>,
    /// The stored bytes at the last check.
    bytes: Option<u64>,
    /// The bytes appended until the last check.
    appended: Option<u64>,
    pending_since: Option<Mono>,
    /// The earliest start of the next round.
    not_before: Mono,
    is_queued: bool,
    /// Set while a round runs.
    round: Option<PassProgress>,
    /// The totals and the first bad batch of the unfinished pass.
    pass: (PassSummary, Option<BadBatch>),
    last_pass: Option<PassSummary>,
    bad_batch: Option<BadBatch>,
    /// The error of the last round, and the number of consecutive failures.
    failure: Option<(Error, u32)>,
}

/// A batch that a pass had to keep whole.
#[derive(Clone)]
struct BadBatch {
    offset: Offset,
    error: Error,
}

impl<B: IoBackend> CompactedReplica<B> {
    fn segments(&self) -> &Segments<B> {
        self.partition.log.segments().expect("a partition has segments")
    }

    fn layout(&self) -> Layout {
        let segments = self.segments();
        Layout {
            sealed: segments.sealed_segments(),
            unsealed: segments.unsealed(),
            start: self.partition.log_start(),
            end: segments.end_offset(),
            cleaned: segments.compaction().lowest_cleaned(),
            horizon: segments.compaction().tombstone_horizon(),
        }
    }

    /// The order to carry out. Once the policy has lost `compact`, nothing above the horizon is removed any
    /// more. Below it the replica must catch up, or the others could not repair their records from it.
    fn target(&self) -> CompactionOrder {
        let order = self.partition.compaction_order().unwrap_or_default();
        match self.partition.settings().is_compacted() {
            true => order,
            false => CompactionOrder { up_to: order.horizon, ..order },
        }
    }

    fn is_pending(&self, state: &mut ReplicaState, layout: &Layout) -> bool {
        state.round.is_some() || state.progress.next_round(self.target(), layout).is_some()
    }

    fn has_order_in_flight(&self, state: &ReplicaState) -> bool {
        state.proposed.is_some_and(|(index, term)| {
            term == self.partition.leader_epoch() && self.partition.log.state().start.index < index
        })
    }

    fn status(&self, layout: &Layout) -> CompactionStatus {
        let state = &mut *self.state.borrow_mut();
        let is_pending = self.is_pending(state, layout)
            || self.has_order_in_flight(state)
            || self.segments().compaction().has_files_to_delete();
        let passed = state.progress.passed(layout);
        CompactionStatus {
            order: self.partition.compaction_order().unwrap_or_default(),
            cleaned: layout.first_dirty(),
            horizon: layout.horizon,
            passed,
            bytes: self.partition.bytes(),
            dirty_bytes: layout.bytes_in(passed..layout.end),
            is_pending,
            progress: state.round,
            last_pass: state.last_pass,
            hold: self.hold(state),
        }
    }

    fn hold(&self, state: &ReplicaState) -> Option<CompactionHold> {
        use CompactionHoldReason::{
            Backup, BadBatch, Clock, Corrupt, DiskFull, Failed, Incomplete, Restored, Transaction,
        };
        let (reason, detail) = if let Some(corruption) = self.partition.corruption() {
            (Corrupt, format!("records from offset {} on are corrupt; run `flumen check`", corruption.from))
        } else if !self.partition.log.is_complete() {
            (Incomplete, "the replica is fetching missing records from other replicas".to_owned())
        } else if let Some((error, _)) = &state.failure {
            match error.code {
                Code::DiskFull => {
                    (DiskFull, "no space for a cleaned segment; free or add disk space".to_owned())
                }
                Code::Corrupt => (Corrupt, format!("{}; run `flumen check`", error.message)),
                _ => (Failed, format!("{}; retrying", error.message)),
            }
        } else if let Some(bad) = &state.bad_batch {
            let offset = bad.offset;
            let cause = &bad.error.message;
            let detail = format!(
                "the batch at offset {offset} stays whole, and so do later tombstones ({cause}); trim the \
                 partition past it once its earlier keys are produced again"
            );
            (BadBatch, detail)
        } else {
            let reason = state.order_hold?;
            let detail = match reason {
                Backup => "a backup is copying the partition",
                Clock => "the clocks of a majority of the nodes are unknown; start the offline nodes",
                Transaction => "a transaction is open; see `flumen transaction list`",
                Restored => {
                    "restored records are kept; allow their deletion with `flumen config set \
                     keep_restored_records=false`"
                }
                _ => "the dirty records are younger than min.compaction.lag.ms",
            };
            (reason, detail.to_owned())
        };
        Some(CompactionHold { reason, detail })
    }
}

/// Keeps the cleaner away from a replica until it is dropped.
pub(crate) struct CleanerPause<B: IoBackend> {
    cleaner: Rc<Cleaner<B>>,
    raft_group: RaftGroupId,
}

impl<B: IoBackend> Drop for CleanerPause<B> {
    fn drop(&mut self) {
        let mut paused = self.cleaner.paused.borrow_mut();
        if let Some(at) = paused.iter().position(|one| *one == self.raft_group) {
            paused.swap_remove(at);
        }
        // The segments may now come from a replica that has cleaned less.
        if let Some(replica) = self.cleaner.replicas.borrow().get(&self.raft_group) {
            replica.state.borrow_mut().progress.retry();
        }
    }
}

/// Compacts partitions.
pub struct Cleaner<B: IoBackend> {
    shard: Rc<ShardHandle<B>>,
    /// Set by [`Self::enable`].
    slots: OnceCell<CleanerSlots>,
    replicas: RefCell<BTreeMap<RaftGroupId, Rc<CompactedReplica<B>>>>,
    /// The replicas whose next round is due, in order of arrival.
    queue: RefCell<VecDeque<Rc<CompactedReplica<B>>>>,
    /// Whether the two tasks exist.
    is_checking: Cell<bool>,
    is_cleaning: Cell<bool>,
    running: Cell<Option<RaftGroupId>>,
    round_ended: Notify,
    /// One entry per [`CleanerPause`].
    paused: RefCell<Vec<RaftGroupId>>,
    metrics: RefCell<CompactionMetrics>,
    /// The bytes per second that are appended to the compacted partitions.
    growth: Cell<u64>,
    /// The writes of records at the last report of the load, and whether the shard was busy.
    load: Cell<(u64, bool)>,
}

impl<B: IoBackend> Cleaner<B> {
    pub(crate) fn new(shard: &Rc<ShardHandle<B>>) -> Self {
        Cleaner {
            shard: shard.clone(),
            slots: OnceCell::default(),
            replicas: RefCell::default(),
            queue: RefCell::default(),
            is_checking: Cell::default(),
            is_cleaning: Cell::default(),
            running: Cell::default(),
            round_ended: Notify::default(),
            paused: RefCell::default(),
            metrics: RefCell::default(),
            growth: Cell::default(),
            load: Cell::default(),
        }
    }

    /// Lets this shard compact its partitions, within limits that it shares with the node's other shards.
    /// Call it before the first metadata is applied. Offline tools do not call it.
    pub fn enable(&self, slots: CleanerSlots) {
        self.slots.get_or_init(|| slots);
    }

    /// Requests a pass over a partition that this shard leads, regardless of its dirty ratio. Returns the
    /// offset that the pass will reach: the end of the log, or less under `min.compaction.lag.ms`. A change
    /// of the leader forgets a request whose order is not committed yet.
    ///
    /// # Errors
    /// [`Code::InvalidRequest`] if the topic is not compacted, [`Code::Corrupt`] if the partition is
    /// read-only, or the errors of [`Partition::readable_end`].
    pub fn compact_now(self: &Rc<Self>, raft_group: RaftGroupId) -> Result<Offset> {
        let partition = self.shard.partition(raft_group)?;
        partition.readable_end()?;
        let not_compacted = || {
            partition
                .error(Code::InvalidRequest, "the topic is not compacted; set cleanup.policy=compact first")
        };
        let replica = self.track_compacted(&partition).ok_or_else(not_compacted)?;
        if partition.corruption().is_some() {
            return Err(
                partition.error(Code::Corrupt, "acknowledged records are corrupt; run `flumen check`")
            );
        }
        if !partition.is_serving() {
            return Err(partition.error(Code::NotReady, "the leader is starting; retry"));
        }
        let target = self.request_pass(&replica).ok_or_else(not_compacted)?;
        self.shard.flush();
        Ok(target)
    }

    /// The state of compaction on this shard's replica of a partition; `None` if its topic is not compacted.
    ///
    /// # Errors
    /// As [`crate::Shard::partition`].
    pub fn status(self: &Rc<Self>, raft_group: RaftGroupId) -> Result<Option<CompactionStatus>> {
        let partition = self.shard.partition(raft_group)?;
        let replica = self.track_compacted(&partition).filter(|_| partition.settings().is_compacted());
        Ok(replica.map(|replica| replica.status(&replica.layout())))
    }

    /// The state of compaction on this shard, as of the last check.
    pub fn metrics(&self) -> CompactionMetrics {
        self.metrics.borrow().clone()
    }

    /// Interrupts the cleaner's work on a replica, and waits until it has stopped.
    pub(crate) async fn pause(self: &Rc<Self>, raft_group: RaftGroupId) -> CleanerPause<B> {
        self.paused.borrow_mut().push(raft_group);
        let pause = CleanerPause { cleaner: self.clone(), raft_group };
        while self.running.get() == Some(raft_group) {
            self.round_ended.notified().await;
        }
        pause
    }

    /// Starts the checks of a partition if it is or was compacted.
    pub(crate) fn watch(self: &Rc<Self>, partition: &Rc<Partition<B>>) {
        self.track_compacted(partition);
    }

    /// Checks a queue at its bound without waiting for the next interval. The caller must flush.
    pub(crate) fn check_now(self: &Rc<Self>, partition: &Rc<Partition<B>>) {
        if let Some(replica) = self.track_compacted(partition) {
            self.check_replica(&replica, &replica.layout());
        }
    }

    fn applies_to(&self, partition: &Partition<B>) -> bool {
        partition.is_compacted() || reclaim::pressure_on(&self.shard, partition).is_some()
    }

    fn track_compacted(self: &Rc<Self>, partition: &Rc<Partition<B>>) -> Option<Rc<CompactedReplica<B>>> {
        if !self.applies_to(partition) {
            return None;
        }
        self.slots.get()?;
        let mut replicas = self.replicas.borrow_mut();
        let known = replicas.get(&partition.raft_group()).filter(|one| Rc::ptr_eq(&one.partition, partition));
        if let Some(known) = known {
            return Some(known.clone());
        }
        let replica = Rc::new(CompactedReplica { partition: partition.clone(), state: RefCell::default() });
        replicas.insert(partition.raft_group(), replica.clone());
        if !self.is_checking.replace(true) {
            self.shard.spawn(self.clone().run_compaction_checks());
        }
        Some(replica)
    }

    /// Whether the cleaner may work on a replica's segments now.
    fn may_clean(&self, partition: &Partition<B>) -> bool {
        let raft_group = partition.raft_group();
        partition.log.is_complete()
            && partition.corruption().is_none()
            && !partition.closed.get()
            && !self.shard.is_closing()
            && !self.shard.is_installing_snapshot(raft_group)
            && !self.paused.borrow().contains(&raft_group)
    }

    fn check_interval(&self) -> Duration {
        Duration::from_millis(self.shard.limits.compaction_check_ms)
    }
}
