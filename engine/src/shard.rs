//! One shard: its partitions, its log and, on shard 0, the controller and the group coordinator. Appends are
//! proposed to Raft. Raft hands back what must be persisted (a `Ready`), which goes to the journal (the
//! write-ahead log); once it is durable, commits and acknowledgements follow. Nothing blocks between a
//! batch's arrival and its acknowledgement.

mod activity;
mod apply_metadata;
mod backpressure;
mod boot;
mod clock;
mod committed_records;
mod compressed;
mod copy_check;
mod disk_health;
mod epoch;
pub(crate) mod event_summary;
mod features;
mod handle;
mod housekeeping;
mod large_batches;
mod leader_events;
mod leadership_transfer;
mod liveness;
mod membership;
mod metadata_follower;
mod min_insync;
mod peer_events;
mod quiescence;
mod read;
mod replace;
mod replica_report;
mod replicate;
mod retire;
mod roles;
mod settings;
mod stalls;
mod status;
mod transactions;
mod warnings;

use crate::activity::Traffic;
use crate::drive_monitor::DriveMonitor;
use crate::stalls::StallRecorder;
pub use boot::{Inspected, ShardConfig, batch_bytes_max, inspect};
use clock::RaftClock;
pub use committed_records::CommittedRecords;
use disk_health::DiskHealth;
use event_summary::EventSummaries;
pub(crate) use handle::ShardHandle;
pub use liveness::NodeContact;
use liveness::PeerLiveness;
use membership::Reconfiguration;
pub use peer_events::PeerEvents;
use roles::Roles;
pub use status::{ReplicaLag, ShardStatus};
pub use transactions::StableRead;
pub use warnings::NodeWarnings;

use crate::PartitionName;
use crate::ack::{Ack, Acks};
use crate::controller::MetadataUpdate;
use crate::jobs::Jobs;
use crate::leadership::LeadershipUpdates;
use crate::metadata::{DriveState, MetadataView, Topic};
use crate::metrics::ConnectionMetrics;
use crate::partition::{
    EarlyAcks, EarlyEviction, Partition, ProducerBudget, WatcherPacer, move_log_start_command,
};
use crate::raft_replica::{Peers, is_sole_replica};
use crate::retention::ShardTime;
use crate::table::{RaftGroupTable, sorted_keys};
use bytes::{Bytes, BytesMut};
use flumen_io::IoBackend;
use flumen_io::local::{LocalQueue, Notify};
use flumen_log::journal::frame_bytes;
use flumen_log::recovery::OrphanFrames;
use flumen_log::segment::SegmentCorruption;
use flumen_log::{LogEvents, Pieces, RaftGroupLog, RollLimits, ShardLog};
use flumen_model::node::limits::{FAILOVER_REPLICAS, Limits, SHARED_BATCH_BYTES_MIN};
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, Error, NodeId, Offset, RaftGroupId, Result, ShardId, TopicId};
use flumen_replication::{Driver, Entry, ReplicaId, SnapshotPoint};
use smallvec::SmallVec;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Small batches are packed into slabs of this size.
const SLAB_BYTES: usize = 64 * 1024;
/// The most bytes in one flush, not counting its last batch: a Ready is one atomic journal append, whose size
/// is limited. Journal frame headers count too, since they are as large as the smallest batches.
pub(crate) const UNFLUSHED_BYTES_MAX: usize = 256 * 1024;

/// One shard. Lives on one core, behind an `Rc`.
pub struct Shard<B: IoBackend> {
    pub(crate) backend: B,
    node: NodeId,
    id: ShardId,
    pub(crate) limits: Limits,
    settings: settings::LiveSettings,
    activity: activity::ActivityState,
    pub(crate) topic_defaults: TopicSettings,
    pub(crate) log: Rc<ShardLog<B>>,
    /// What recovery found of Raft groups that it could not restore.
    orphan_frames: OrphanFrames,
    /// Batches that the journal refers to but that were missing. They are reported once the first view shows
    /// which topics still exist.
    missing_batches: RefCell<BTreeMap<RaftGroupId, SegmentCorruption>>,
    /// The first metadata view has been applied, so any later partition is new.
    has_view: Cell<bool>,
    /// Stored partitions that the first view did not contain. They were never deleted, so they are left
    /// untouched.
    unknown_partitions: RefCell<BTreeSet<RaftGroupId>>,
    seed: u64,
    partitions: RefCell<RaftGroupTable<Rc<Partition<B>>>>,
    /// The controller and the group coordinator, on shard 0.
    roles: Option<Box<Roles<B>>>,
    view: RefCell<MetadataView>,
    /// The queue of newer metadata views.
    metadata_inbox: RefCell<Option<LocalQueue<MetadataUpdate>>>,
    /// The transport for Raft messages.
    peers: RefCell<Option<Rc<dyn Peers>>>,
    /// Raft groups whose replica here is corrupt and has recently received a message from a leader.
    led_elsewhere: RefCell<BTreeSet<RaftGroupId>>,
    /// Pending leadership updates.
    leadership_updates: LeadershipUpdates,
    /// The timers of the Raft groups with remote replicas.
    clock: RaftClock,
    /// Raft groups led here whose membership must change.
    reconfigurations: RefCell<BTreeMap<RaftGroupId, Reconfiguration>>,
    copy_checks: copy_check::CopyChecks,
    warnings: NodeWarnings,
    /// The number of heartbeats and heartbeat responses sent.
    heartbeats: Cell<u64>,
    /// Which remote shards are alive.
    liveness: PeerLiveness,
    /// Raft groups with pending journal writes, collected until [`Shard::flush`].
    dirty: RefCell<Vec<RaftGroupId>>,
    committed: RefCell<Vec<Entry>>,
    early_acks: EarlyAcks<B>,
    pub(crate) watcher_pacer: WatcherPacer,
    pub(crate) producer_budget: Rc<ProducerBudget>,
    slab: RefCell<BytesMut>,
    unflushed_bytes: Cell<usize>,
    /// The logs of deleted topics whose files are not purged yet.
    retiring: RefCell<BTreeMap<TopicId, Vec<Rc<RaftGroupLog<B>>>>>,
    /// Retired replicas whose files are deleted, and whether that was reported to the controller. They stay
    /// listed until the metadata drops them.
    discarded: RefCell<BTreeMap<(RaftGroupId, ReplicaId), bool>>,
    /// Deleted topics that a task of this shard is purging.
    purging: RefCell<BTreeSet<TopicId>>,
    /// Notified whenever commits were applied, for tasks that wait for more than one entry.
    pub(crate) progress: Notify,
    pub(crate) closing: Cell<bool>,
    ended: Cell<bool>,
    metrics: ConnectionMetrics,
    stalls: Rc<StallRecorder>,
    /// Log events that wait for their summary.
    events: Rc<EventSummaries>,
    disk_health: DiskHealth,
    drive: DriveMonitor,
    drive_state: DriveState,
    time: Rc<ShardTime<B>>,
    jobs: Jobs<B>,
    /// The largest batch that this directory's journal accepts.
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

    /// The limits with which the node started. Read a [live setting](flumen_model::node::live) from
    /// [`Shard::live`].
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// The core's I/O backend.
    pub fn backend(&self) -> &B {
        &self.backend
    }

    /// The shard's log, for metrics.
    pub fn log(&self) -> &ShardLog<B> {
        &self.log
    }

    /// Its background jobs.
    pub fn jobs(&self) -> &Jobs<B> {
        &self.jobs
    }

    /// The time for timestamps and expiry.
    pub fn time(&self) -> &ShardTime<B> {
        &self.time
    }

    /// The warnings of the node's own tasks.
    pub fn warnings(&self) -> &NodeWarnings {
        &self.warnings
    }

    /// The metrics of its connections.
    pub fn metrics(&self) -> &ConnectionMetrics {
        &self.metrics
    }

    /// The node's default topic settings.
    pub fn topic_defaults(&self) -> &TopicSettings {
        &self.topic_defaults
    }

    /// A topic's effective settings: its own, with the node's defaults for the rest.
    pub fn settings_of(&self, topic: &Topic) -> TopicSettings {
        topic.settings.over(&self.topic_defaults)
    }

    /// The metadata that this shard has applied.
    pub fn view(&self) -> MetadataView {
        self.view.borrow().clone()
    }

    /// Accesses the metadata that this shard has applied, without touching its shared reference count.
    pub fn with_view<T>(&self, access: impl FnOnce(&MetadataView) -> T) -> T {
        access(&self.view.borrow())
    }

    /// The state of its drive, as the node has recorded it.
    pub fn drive_state(&self) -> DriveState {
        self.drive_state
    }

    /// Whether the shard has no replicas, whatever this view places on it. Its drive has failed, or is a
    /// replacement that the view does not know: empty replicas must never vote under the ids of the lost
    /// ones.
    pub fn is_offline(&self, view: &MetadataView) -> bool {
        self.drive_state.has_failed
            || view.drive((self.node, self.id)).generation != self.drive_state.generation
    }

    /// Looks up a partition on this shard.
    ///
    /// # Errors
    /// [`Code::WrongShard`] with the owning shard's number, [`Code::NotLeader`] if this node has no replica,
    /// or [`Code::UnknownTopic`].
    pub fn partition(&self, raft_group: RaftGroupId) -> Result<Rc<Partition<B>>> {
        if let Some(partition) = self.partitions.borrow().get(&raft_group) {
            return Ok(partition.clone());
        }
        Err(self.not_here(raft_group))
    }

    /// The error for a partition that has no replica on this shard.
    fn not_here(&self, raft_group: RaftGroupId) -> Error {
        let view = self.view.borrow();
        let Some((topic, placed)) = view.partition(raft_group) else {
            let message = format!(
                "unknown partition (Raft group {raft_group}); its topic may have been deleted, so refresh \
                 metadata"
            );
            return Error::new(Code::UnknownTopic, message);
        };

        // A node may have replicas on two shards while one moves between them, so this shard's comes first.
        let topic = topic.name.as_str();
        let number = placed.number.0;
        let replica = placed.at((self.node, self.id)).or(placed.on(self.node));

        let (code, message) = match replica.map(|replica| replica.shard) {
            None => (
                Code::NotLeader,
                format!("this node has no replica of partition {topic}/{number}; refresh metadata and retry"),
            ),
            Some(shard) if shard != self.id => (
                Code::WrongShard,
                format!("partition {topic}/{number} is on shard {shard}; connect to that shard"),
            ),
            Some(_) if self.is_offline(&view) => (
                Code::NotLeader,
                format!(
                    "this node's replica of partition {topic}/{number} is on a failed drive; see `flumen \
                     status`"
                ),
            ),
            Some(_) => (Code::NotReady, format!("partition {topic}/{number} is being created; retry")),
        };
        Error::new(code, message)
    }

    /// The name of any Raft group in logs and errors. It does not allocate for a partition on this shard.
    pub fn partition_name(&self, raft_group: RaftGroupId) -> PartitionName {
        let partitions = self.partitions.borrow();
        let view = self.view.borrow();
        match partitions.get(&raft_group) {
            // A stored partition that the metadata does not contain is named by its topic's id.
            Some(partition) if partition.is_named() || view.topic_by_id(partition.topic()).is_none() => {
                partition.name()
            }
            _ => PartitionName::in_view(&view, raft_group),
        }
    }

    /// All partitions, ordered by Raft group id.
    pub fn partitions(&self) -> Vec<Rc<Partition<B>>> {
        let partitions = self.partitions.borrow();
        sorted_keys(&partitions).iter().map(|raft_group| partitions[raft_group].clone()).collect()
    }

    /// Appends a batch. It is validated, assigned offsets and proposed immediately, so its order is fixed
    /// when this returns. Nothing is written before [`Shard::flush`]. The result is delivered through `ack`,
    /// unless `acks` is none or this call fails.
    ///
    /// # Errors
    /// The batch is invalid, or the partition cannot accept it now.
    pub fn produce(
        &self,
        raft_group: RaftGroupId,
        batch: BytesMut,
        acks: Acks,
        ack: Option<Ack>,
    ) -> Result<()> {
        let partition = self.partition(raft_group)?;
        self.check_size(&partition, batch.len()).map_err(|error| partition.named(error))?;
        if !self.admits(batch.len()) {
            return Err(partition.error(Code::Busy, "the journal is full; retry"));
        }

        let ack = ack.filter(|_| acks != Acks::None).map(|ack| (acks, ack));
        let bytes = batch.len();
        self.jobs.shares.prepare_append(&partition);
        let full = self.is_full_for(raft_group).then(|| self.log.data_dir());
        let traffic = Traffic::produced(&batch);

        // A duplicate or a refused conditional append proposes nothing, and so counts as no traffic.
        if partition.produce(batch, &self.time, &self.limits, full, |batch| self.freeze_batch(batch), ack)? {
            self.count_traffic(raft_group, traffic);
            self.note_proposed(&partition, bytes);
        }
        Ok(())
    }

    /// Includes a partition's proposal in the next flush, and flushes if that is large enough.
    #[inline]
    fn note_proposed(&self, partition: &Partition<B>, bytes: usize) {
        self.mark_dirty(partition);
        self.unflushed_bytes.set(self.unflushed_bytes.get() + frame_bytes(bytes));
        if self.unflushed_bytes.get() > UNFLUSHED_BYTES_MAX {
            self.flush();
        }
    }

    /// Waits until reads of some partitions see every record that was acknowledged as durable before this
    /// call. A request that reads records or end offsets starts with this.
    pub async fn wait_for_acked(&self, is_read: impl Fn(RaftGroupId) -> bool) {
        // Boxed, because few requests wait.
        if let Some(applied) =
            self.early_acks.applied(is_read, &self.progress, || self.closing.get()).map(Box::pin)
        {
            applied.await;
        }
    }

    /// Freezes a received batch. Large ones are kept as they are; small ones are copied into a shared slab.
    fn freeze_batch(&self, batch: BytesMut) -> Bytes {
        if batch.len() >= SHARED_BATCH_BYTES_MIN {
            return batch.freeze();
        }
        let mut slab = self.slab.borrow_mut();
        if slab.capacity() - slab.len() < batch.len() {
            *slab = BytesMut::with_capacity(SLAB_BYTES);
        }
        slab.extend_from_slice(&batch);
        slab.split().freeze()
    }

    /// Passes everything proposed since the last flush to the journal, as one append per Raft group.
    pub fn flush(&self) {
        self.unflushed_bytes.set(0);
        let mut dirty = self.dirty.take();
        for raft_group in dirty.drain(..) {
            let is_replicated = self.with_replica(raft_group, |replica| {
                replica.dirty().set(false);
                self.write_ready(replica);
                !is_sole_replica(replica.log())
            });
            // Flush now if a client may be waiting: always for an internal Raft group, and for a replicated
            // partition, whose leader may be remote.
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

    /// Moves a partition's log start offset. The records below it are unreadable once this is committed. In a
    /// queue it stops at the last stable offset.
    ///
    /// # Errors
    /// [`Code::OffsetOutOfRange`] above the high watermark, or the errors of a produce.
    pub async fn trim(&self, raft_group: RaftGroupId, before: Offset) -> Result<Offset> {
        let partition = self.partition(raft_group)?;
        let end = partition.readable_end()?;
        if before > end {
            let message = format!("offset {before} is above the high watermark {end}");
            return Err(partition.error(Code::OffsetOutOfRange, &message));
        }

        let before = partition.deletable_to(before);
        if before > partition.log_start() {
            partition.propose_command(move_log_start_command(before))?;
            self.mark_dirty(&*partition);
            self.flush();
        }

        // A leader that is deposed may never commit the command, so the wait ends with its leadership.
        while partition.log_start() < before {
            if partition.closed.get() || self.closing.get() {
                return Err(
                    partition.error(Code::Closed, "closed while its log start offset was being moved")
                );
            }
            partition.readable_end()?;
            self.progress.notified().await;
        }

        self.jobs.shares.schedule_if_needed(&partition);
        Ok(partition.log_start())
    }

    /// Waits until the journal has written everything that was queued when [`Shard::close`] was called.
    pub async fn ended(&self) {
        while !self.ended.get() {
            self.progress.notified().await;
        }
    }

    /// The number of producers that were evicted since the start although they might still have retried.
    pub fn early_evictions(&self) -> u64 {
        self.producer_budget.evictions()
    }

    /// The last eviction of a producer that might still have retried, for as long as it may retry.
    pub fn recent_eviction(&self) -> Option<EarlyEviction> {
        self.producer_budget.recent_eviction(self.backend.now())
    }

    /// Drops all remaining waiters after the core's tasks have ended. Otherwise reference cycles would leak
    /// the shard in a process that keeps running.
    pub fn drop_waiters(&self) {
        self.partitions().iter().for_each(|partition| partition.drop_waiters());
    }

    /// Stops the shard's tasks once all queued writes are durable.
    pub fn close(&self) {
        self.closing.set(true);
        self.events.flush();
        self.log_stalls(&mut self.backend.now());
        self.stalls.appended.notify_one();
        if let Some(roles) = &self.roles {
            roles.close();
        }
        self.log.close();
        self.clock.timers_changed.notify_one();
        self.leadership_updates.end();
        self.jobs.shares.close();
        self.watcher_pacer.close();
        self.progress.notify_all();
    }
}

impl<B: IoBackend> LogEvents for Shard<B> {
    fn durable(&self, readys: &[(RaftGroupId, u64)]) {
        // A write often has several Readys of a Raft group, and the last one stands for them all.
        let mut last: SmallVec<_, 64> = readys.iter().rev().copied().collect();
        last.sort_by_key(|(raft_group, _)| *raft_group);
        last.dedup_by_key(|(raft_group, _)| *raft_group);
        for &(raft_group, number) in &last {
            self.with_replica(raft_group, |replica| self.advance(replica, Some(number)));
        }
        self.progress.notify_all();
    }

    fn machine_snapshot(&self, raft_group: RaftGroupId) -> Option<Bytes> {
        self.jobs
            .catch_up
            .pending_state_machine(raft_group)
            .or_else(|| self.with_replica(raft_group, |replica| replica.machine_snapshot()))
    }

    fn large_machine(&self, raft_group: RaftGroupId) -> Option<Pieces> {
        let replica = self.roles.as_ref()?.replica(raft_group)?;
        match self.jobs.catch_up.pending_state_machine(raft_group) {
            Some(_) => None,
            None => replica.snapshot_in_pieces(),
        }
    }

    fn unapplied_entries(&self, raft_group: RaftGroupId) -> Option<Vec<Entry>> {
        let is_stable = !self.jobs.catch_up.is_writing(raft_group);
        self.with_replica(raft_group, |replica| {
            let mut driver = replica.driver().borrow_mut();
            let driver = driver.as_mut().filter(|_| is_stable)?;
            self.take_readys(replica, driver);
            Some(driver.open_entries())
        })?
    }

    fn is_on_all_replicas(&self, raft_group: RaftGroupId) -> bool {
        let holds = |driver: &Driver| {
            driver.members().all_have_log() && driver.conf().voters.len() >= FAILOVER_REPLICAS
        };
        self.with_replica(raft_group, |replica| replica.driver().borrow().as_ref().is_some_and(holds))
            == Some(true)
    }

    fn checkpointed(&self, raft_group: RaftGroupId, point: SnapshotPoint) {
        self.with_replica(raft_group, |replica| {
            // Followers may still need the entries before the checkpoint.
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

/// The error for a request that the node's shutdown interrupts.
pub(crate) fn shutting_down() -> Error {
    Error::new(Code::Closed, "the node is shutting down")
}
