//! One shard at work: its partitions, its log and, on shard 0, the control groups. Appends come in, Readys go to
//! the journal, durable Readys come back as commits and acks. It never waits on the way from a batch to its ack.

mod acquire;
mod apply_metadata;
mod backfill;
mod boot;
mod clock;
mod compressed;
mod disk_health;
mod epoch;
mod future_timestamps;
mod housekeeping;
mod large_batches;
mod leadership_transfer;
mod liveness;
mod membership;
mod min_insync;
mod preferred_leader;
mod read;
mod replace;
mod replica_report;
mod replicate;
mod retention;
mod retire;
mod scrub;
mod share_maintenance;
mod snapshot;
mod status;

pub use acquire::{AcquireLimits, AcquireResult};
pub use boot::{Inspected, ShardConfig, batch_bytes_max, inspect};
use clock::RaftTimer;
use disk_health::DiskHealth;
use liveness::PeerLiveness;
use membership::Reconfiguration;
use retention::RetentionState;
pub use retention::{HoldReason, RetentionStatus};
pub use share_maintenance::DeadLetterRange;
use share_maintenance::ShareMaintenance;
use snapshot::CatchUpState;
pub use status::{ReplicaLag, ShardStatus};

use crate::ack::{Ack, Acks};
use crate::controller::{Controller, MetadataUpdate};
use crate::leadership::LeadershipUpdates;
use crate::metadata::{self, MetadataView};
use crate::metrics::ConnectionMetrics;
use crate::partition::{Partition, move_log_start_command};
use crate::raft_replica::{Peers, is_sole_replica};
use crate::table::{RaftGroupTable, sorted_keys};
use bytes::{Bytes, BytesMut};
use flumen_io::IoBackend;
use flumen_io::local::{LocalQueue, Notify};
use flumen_log::journal::frame_bytes;
use flumen_log::recovery::OrphanFrames;
use flumen_log::segment::SegmentCorruption;
use flumen_log::{LogEvents, Pieces, RaftGroupLog, RollLimits, ShardLog};
use flumen_model::node::limits::{BLOCK_BYTES, Limits, ORDINARY_BATCH_BYTES_MAX};
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, Error, NodeId, Offset, RaftGroupId, Result, ShardId, TopicId};
use flumen_replication::{Entry, ReplicaId, SnapshotPoint};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// Batches below this size are copied out of the receive buffer, so that a small one never keeps a large buffer.
const SHARE_BYTES_MIN: usize = 16 * 1024;
/// Small batches are packed into slabs of this size.
const SLAB_BYTES: usize = 64 * 1024;
/// Followers that answer nothing hold up the appends of other partitions for no longer than this.
const FOLLOWER_STALL_TIMEOUT: Duration = Duration::from_secs(1);
/// What one flush hands over at most, beside one batch: a Ready is one atomic append, and those have a limit. Counted with
/// the journal's frames, which are as large as the smallest batches.
pub(crate) const UNFLUSHED_BYTES_MAX: usize = 256 * 1024;

/// One shard. Lives on one core, behind an `Rc`.
pub struct Shard<B: IoBackend> {
    pub(crate) backend: B,
    pub(crate) node: NodeId,
    id: ShardId,
    pub(crate) limits: Limits,
    pub(crate) topic_defaults: TopicSettings,
    pub(crate) log: Rc<ShardLog<B>>,
    /// What recovery saw of groups that it could not put back.
    traces: OrphanFrames,
    /// Batches that its journal refers to and that were not there, until a view says whose topics still live.
    missing_batches: RefCell<BTreeMap<RaftGroupId, SegmentCorruption>>,
    /// The groups of a first view are made: whatever comes now is new.
    has_view: Cell<bool>,
    /// Groups that the metadata did not know when they were first read. Nobody ordered them to go, so they stay as they are.
    unknown_partitions: RefCell<BTreeSet<RaftGroupId>>,
    seed: u64,
    pub(crate) partitions: RefCell<RaftGroupTable<Rc<Partition<B>>>>,
    pub(crate) controller: Option<Controller<B>>,
    pub(crate) view: RefCell<MetadataView>,
    /// Where newer ones come in.
    pub(crate) metadata_inbox: RefCell<Option<LocalQueue<MetadataUpdate>>>,
    /// Where messages for other replicas go.
    peers: RefCell<Option<Rc<dyn Peers>>>,
    /// What replicas here take from others beside messages.
    catch_up: CatchUpState,
    /// Who leads what, to be told.
    leadership_updates: LeadershipUpdates,
    /// The groups that need time, and that there are more.
    timers: RefCell<Vec<RaftTimer>>,
    timers_changed: Notify,
    /// All that are given time, resting or not.
    ticking: RefCell<BTreeSet<RaftGroupId>>,
    /// Groups that are led here and shall have other replicas.
    reconfigurations: RefCell<BTreeMap<RaftGroupId, Reconfiguration>>,
    /// The last tick, while there are any.
    awake_at: Cell<Option<u64>>,
    /// Those of them in which nothing happens.
    quiesced: RefCell<BTreeMap<RaftGroupId, RaftTimer>>,
    /// Signs of life that have left.
    heartbeats: Cell<u64>,
    /// Which shards of other nodes are there.
    liveness: PeerLiveness,
    /// Groups with something for the journal, gathered until [`Shard::flush`].
    dirty: RefCell<Vec<RaftGroupId>>,
    committed: RefCell<Vec<Entry>>,
    slab: RefCell<BytesMut>,
    unflushed_bytes: Cell<usize>,
    /// Groups of deleted topics whose files are not purged yet.
    retiring: RefCell<BTreeMap<TopicId, Vec<Rc<RaftGroupLog<B>>>>>,
    /// Retired replicas whose files are gone, and whether the controller was told; until the metadata have forgotten them.
    discarded: RefCell<BTreeMap<(RaftGroupId, ReplicaId), bool>>,
    /// Deleted topics that a task of this shard is purging.
    pub(crate) purging: RefCell<BTreeSet<TopicId>>,
    /// Woken whenever commits were applied, for those who wait for more than one entry.
    pub(crate) progress: Notify,
    pub(crate) closing: Cell<bool>,
    ended: Cell<bool>,
    metrics: ConnectionMetrics,
    /// Partitions that are queues at work.
    share_maintenance: ShareMaintenance,
    disk_health: DiskHealth,
    retention: RetentionState,
    /// The largest batch that this directory's journal takes.
    batch_bytes_max: usize,
}

impl<B: IoBackend> Shard<B> {
    /// The shard's number.
    pub fn id(&self) -> ShardId {
        self.id
    }

    /// The node that it belongs to.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The node's limits.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// The core's door to the machine.
    pub fn backend(&self) -> &B {
        &self.backend
    }

    /// The shard's log, for its figures.
    pub fn log(&self) -> &ShardLog<B> {
        &self.log
    }

    /// What its connections count.
    pub fn metrics(&self) -> &ConnectionMetrics {
        &self.metrics
    }

    /// The control groups, on shard 0.
    pub fn controller(&self) -> Option<&Controller<B>> {
        self.controller.as_ref()
    }

    /// The metadata as this shard knows it.
    pub fn view(&self) -> MetadataView {
        self.view.borrow().clone()
    }

    /// A partition of this shard.
    ///
    /// # Errors
    /// [`Code::WrongShard`] with the owner's number, [`Code::NotLeader`] where that is another node, or [`Code::UnknownTopic`].
    pub fn partition(&self, raft_group: RaftGroupId) -> Result<Rc<Partition<B>>> {
        if let Some(partition) = self.partitions.borrow().get(&raft_group) {
            return Ok(partition.clone());
        }
        let (view, here) = (self.view.borrow(), (self.node, self.id));
        let shard_of = |placed: &metadata::Partition| {
            placed.at(here).or(placed.on(self.node)).map(|replica| replica.shard)
        };
        Err(match view.partition(raft_group).map(|(_, placed)| shard_of(placed)) {
            Some(None) => Error::new(
                Code::NotLeader,
                format!("group {raft_group} lives on other nodes: refresh the metadata"),
            ),
            Some(Some(shard)) if shard != self.id => Error::new(
                Code::WrongShard,
                format!("group {raft_group} lives on shard {shard}: connect with that shard wanted"),
            ),
            Some(_) => Error::new(
                Code::NotReady,
                format!("group {raft_group} is being made: try again after a moment"),
            ),
            None => Error::new(
                Code::UnknownTopic,
                format!("there is no group {raft_group}: refresh the metadata"),
            ),
        })
    }

    /// All partitions, by group.
    pub fn partitions(&self) -> Vec<Rc<Partition<B>>> {
        let partitions = self.partitions.borrow();
        sorted_keys(&partitions).iter().map(|raft_group| partitions[raft_group].clone()).collect()
    }

    /// Whether the shard takes another append of this size now; else wait with [`Shard::wait_room`].
    pub fn admits(&self, bytes: usize) -> bool {
        self.log.admits(bytes + BLOCK_BYTES)
    }

    /// Waits until appends are durable or the journal has room; may wake early.
    pub async fn wait_for_capacity(&self) {
        self.log.wait_for_capacity().await;
    }

    /// Waits until a batch for a partition would not be refused for want of room, and has the directory take on its format.
    /// Writes what was proposed before. A batch that could never be taken is let through, to be refused.
    pub async fn wait_to_produce(&self, raft_group: RaftGroupId, bytes: usize) {
        if bytes > self.batch_bytes_max {
            return;
        }
        if bytes > ORDINARY_BATCH_BYTES_MAX {
            self.enable_large_batches(raft_group, bytes).await;
        }
        let until = self.backend.now().plus(FOLLOWER_STALL_TIMEOUT);
        loop {
            let is_journal_full = !self.admits(bytes);
            let partition = self.partitions.borrow().get(&raft_group).cloned();
            if self.closing.get()
                || !(is_journal_full
                    || partition
                        .as_ref()
                        .is_some_and(|partition| !partition.has_capacity(bytes, &self.limits)))
            {
                return;
            }
            if !is_journal_full && self.backend.now() > until {
                partition.iter().for_each(|partition| partition.mark_stalled());
            }
            self.flush();
            match is_journal_full {
                true => self.wait_for_capacity().await,
                false => self.progress.notified().await,
            }
        }
    }

    /// Appends a batch: checked, given offsets and proposed at once, so that order is fixed when this returns.
    /// Nothing is written before [`Shard::flush`]. The answer comes through `ack`, unless `acks` is none or this
    /// fails.
    ///
    /// # Errors
    /// What is wrong with the batch, the partition or the moment, with its code.
    pub fn produce(
        &self,
        raft_group: RaftGroupId,
        batch: BytesMut,
        acks: Acks,
        ack: Option<Ack>,
    ) -> Result<()> {
        let partition = self.partition(raft_group)?;
        self.check_size(&partition, batch.len())?;
        if !self.admits(batch.len()) {
            return Err(Error::new(Code::Busy, "the journal is waiting for room: send again after a moment"));
        }
        let ack = ack.filter(|_| acks != Acks::None).map(|ack| (acks, ack));
        let bytes = batch.len();
        let now = self.timestamp();
        let full = self.prepare_append(&partition);
        if partition.produce(batch, now, &self.limits, full, |batch| self.freeze_batch(batch), ack)? {
            self.mark_dirty(&*partition);
            self.unflushed_bytes.set(self.unflushed_bytes.get() + frame_bytes(bytes));
            if self.unflushed_bytes.get() > UNFLUSHED_BYTES_MAX {
                self.flush();
            }
        }
        Ok(())
    }

    /// Freezes a received batch: large ones as they are, small ones packed into a slab of their own kind.
    fn freeze_batch(&self, batch: BytesMut) -> Bytes {
        if batch.len() >= SHARE_BYTES_MIN {
            return batch.freeze();
        }
        let mut slab = self.slab.borrow_mut();
        if slab.capacity() - slab.len() < batch.len() {
            *slab = BytesMut::with_capacity(SLAB_BYTES);
        }
        slab.extend_from_slice(&batch);
        slab.split().freeze()
    }

    /// Hands everything proposed since the last flush to the journal: one append per group.
    pub fn flush(&self) {
        self.unflushed_bytes.set(0);
        let mut dirty = self.dirty.take();
        for raft_group in dirty.drain(..) {
            let is_replicated = self.with_replica(raft_group, |replica| {
                replica.dirty().set(false);
                self.write_ready(replica);
                !is_sole_replica(replica.log())
            });
            // Of a state group somebody always waits, and a replica's answer is waited for elsewhere.
            if raft_group.is_state() || is_replicated == Some(true) {
                self.log.expedite();
            } else if let Some(partition) = self.partitions.borrow().get(&raft_group) {
                partition.ack_memory();
                if partition.is_awaited() {
                    self.log.expedite();
                }
            }
        }
        let mut now = self.dirty.borrow_mut();
        if now.is_empty() {
            *now = dirty;
        }
    }

    /// Moves a partition's log start; the records below are gone for readers once this is committed.
    ///
    /// # Errors
    /// [`Code::OffsetOutOfRange`] above the high watermark, or what a produce would answer.
    pub async fn trim(&self, raft_group: RaftGroupId, before: Offset) -> Result<Offset> {
        let partition = self.partition(raft_group)?;
        let end = partition.readable_end()?;
        if before > end {
            let message = format!("offset {before} is above the high watermark {end}");
            return Err(Error::new(Code::OffsetOutOfRange, message));
        }
        if before > partition.log_start() {
            partition.propose_command(move_log_start_command(before))?;
            self.mark_dirty(&*partition);
            self.flush();
        }
        while partition.log_start() < before {
            if partition.closed.get() || self.closing.get() {
                return Err(Error::new(Code::Closed, "the partition went away while its log start moved"));
            }
            partition.readable_end()?;
            self.progress.notified().await;
        }
        Ok(partition.log_start())
    }

    /// Waits until the journal has written everything that was queued when [`Shard::close`] was called.
    pub async fn ended(&self) {
        while !self.ended.get() {
            self.progress.notified().await;
        }
    }

    /// Lets go of whoever still waits here, when all tasks are gone with the core. Else what points at each other would
    /// keep its memory in a process that goes on.
    pub fn drop_waiters(&self) {
        self.partitions().iter().for_each(|partition| partition.drop_waiters());
    }

    /// Ends the shard's tasks once what is queued is durable.
    pub fn close(&self) {
        self.closing.set(true);
        if let Some(controller) = &self.controller {
            controller.close();
        }
        self.log.close();
        self.timers_changed.notify_one();
        self.leadership_updates.end();
        self.share_maintenance.close();
        self.progress.notify_all();
    }
}

impl<B: IoBackend> LogEvents for Shard<B> {
    fn durable(&self, readys: &[(RaftGroupId, u64)]) {
        for &(raft_group, number) in readys {
            self.with_replica(raft_group, |replica| self.advance(replica, Some(number)));
        }
        self.progress.notify_all();
    }

    fn machine_snapshot(&self, raft_group: RaftGroupId) -> Option<Bytes> {
        if let Some(coming) = self.catch_up.pending_state_machine(raft_group) {
            return Some(coming);
        }
        match (raft_group, &self.controller) {
            (RaftGroupId::METADATA, Some(controller)) => Some(controller.metadata.snapshot()),
            (RaftGroupId::POSITIONS, Some(controller)) => Some(controller.offsets.snapshot()),
            _ => Some(self.partitions.borrow().get(&raft_group)?.machine_snapshot()),
        }
    }

    fn large_machine(&self, raft_group: RaftGroupId) -> Option<Pieces> {
        let controller = self.controller.as_ref().filter(|_| raft_group == RaftGroupId::POSITIONS)?;
        if self.catch_up.pending_state_machine(raft_group).is_some() {
            None
        } else {
            controller.offsets.snapshot_in_pieces()
        }
    }

    fn unapplied_entries(&self, raft_group: RaftGroupId) -> Option<Vec<Entry>> {
        let is_stable = !self.catch_up.is_writing(raft_group);
        self.with_replica(raft_group, |replica| {
            let mut driver = replica.driver().borrow_mut();
            let driver = driver.as_mut().filter(|_| is_stable)?;
            self.take_readys(replica, driver);
            Some(driver.open_entries())
        })?
    }

    fn checkpointed(&self, raft_group: RaftGroupId, point: SnapshotPoint) {
        self.with_replica(raft_group, |replica| {
            // Where others follow, they may still need what lies before it.
            if let Some(driver) =
                replica.driver().borrow_mut().as_mut().filter(|_| is_sole_replica(replica.log()))
            {
                driver.compact(point);
            }
        });
    }

    fn roll_limits(&self, raft_group: RaftGroupId) -> RollLimits {
        match self.partitions.borrow().get(&raft_group) {
            Some(partition) => {
                let settings = partition.settings();
                RollLimits {
                    segment_bytes: settings.segment_bytes(&self.limits),
                    segment_ms: settings.segment_ms(),
                }
            }
            None => RollLimits { segment_bytes: self.limits.segment_bytes, segment_ms: u64::MAX },
        }
    }
}
