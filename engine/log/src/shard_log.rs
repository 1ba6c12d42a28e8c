//! `ShardLog`: the running log of one shard.
//!
//! Each Raft `Ready` becomes one journal append. Committed batches are flushed to segments off the ack path,
//! except large ones, which bypass the journal and go to their segment first. When few journal files are
//! free, checkpoints free the oldest.
//!
//! The log assigns no offsets and sends no acks. It reports durable `Ready`s through [`LogEvents`].

mod appends;
mod backfill;
mod bypass;
mod cache_size;
mod checkpointer;
mod copy;
mod eviction_order;
mod install;
mod large_checkpoint;
mod last_write;
mod no_quorum;
mod removal;
mod replacement;
mod segment_flusher;
mod space;

use crate::journal::{Journal, Ticket};
use crate::raft_group_log::RaftGroupLog;
use crate::raft_group_state::{CorruptRange, RaftGroupState};
use crate::recovery::LostState;
use crate::segment::{OpenFiles, ReadBudget, Segments, SegmentsSpec};
use crate::{BusyPeriods, DeviceLoad, PartitionLabel};
use bytes::Bytes;
use cache_size::CacheSize;
use eviction_order::EvictionOrder;
use flumen_io::IoBackend;
use flumen_io::local::Notify;
use flumen_model::node::limits::Limits;
use flumen_model::{Offset, PartitionNumber, RaftGroupId, ShardId, TopicId};
use flumen_replication::{Entry, EntryKind, ReplicaId, SnapshotPoint};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use uuid::Uuid;

use appends::AppendPurpose;
pub use backfill::Backfill;
use bypass::Bypass;
pub(crate) use checkpointer::join_parts;
pub use flumen_model::Pieces;
pub use install::SnapshotState;
pub use replacement::Replacement;
use space::DiskSpace;

/// The location and size limits of a shard's log.
#[derive(Clone, Debug)]
pub struct ShardLogSpec {
    /// The shard's directory.
    pub dir: PathBuf,
    /// The node's first data directory.
    pub superblock_dir: PathBuf,
    /// The random id of the data directory, which seeds every checksum.
    pub directory_id: Uuid,
    /// The shard.
    pub shard: ShardId,
    /// The size of each journal file, from the superblock.
    pub journal_file_bytes: u64,
    /// The number of journal files, from the superblock.
    pub journal_files: usize,
    /// The size of this shard's reserve file, which is deleted when the disk is full.
    pub reserve_bytes: u64,
    /// The node's limits.
    pub limits: Limits,
}

impl ShardLogSpec {
    /// The data directory that holds the shard.
    pub fn data_dir(&self) -> &std::path::Path {
        self.dir.parent().unwrap_or(&self.dir)
    }

    /// The directory of a partition's segments.
    pub fn partition_dir(&self, topic: TopicId, partition: PartitionNumber) -> PathBuf {
        self.topic_dir(topic).join(partition.to_string())
    }

    pub(crate) fn topic_dir(&self, topic: TopicId) -> PathBuf {
        self.dir.join("t").join(topic.to_string())
    }

    pub(crate) fn trash_dir(&self) -> PathBuf {
        self.dir.join("trash")
    }

    /// The configuration of a partition's segments.
    pub(crate) fn segments_spec<B: IoBackend>(
        &self,
        raft_group: RaftGroupId,
        topic: TopicId,
        partition: PartitionNumber,
        open_files: &Rc<OpenFiles<B>>,
    ) -> SegmentsSpec<B> {
        SegmentsSpec {
            dir: self.partition_dir(topic, partition),
            label: Rc::new(PartitionLabel::new(raft_group, topic, partition)),
            seed: self.segment_seed(raft_group),
            open_files: open_files.clone(),
        }
    }

    /// The seed of a Raft group's segment checksums. It depends on the data directory's id and the Raft group
    /// id, and not on the cluster or node.
    fn segment_seed(&self, raft_group: RaftGroupId) -> u32 {
        crc32c::crc32c_append(crc32c::crc32c(self.directory_id.as_bytes()), &raft_group.0.to_le_bytes())
    }
}

/// The log's callbacks into the engine. They run on the shard's core and are never re-entered.
pub trait LogEvents {
    /// Reports that these `Ready`s are durable, in the order in which they were written.
    fn durable(&self, readys: &[(RaftGroupId, u64)]);
    /// The snapshot of a Raft group's state machine at its applied index; `None` if the Raft group was
    /// removed.
    fn machine_snapshot(&self, raft_group: RaftGroupId) -> Option<Bytes>;
    /// The incremental snapshot of a state machine that is too large to serialize at once. Only Raft groups
    /// without segments have one.
    fn large_machine(&self, _: RaftGroupId) -> Option<Pieces> {
        None
    }
    /// All entries after the applied index that were passed to [`ShardLog::write`], in order; `None` if they
    /// are not available now.
    fn unapplied_entries(&self, _: RaftGroupId) -> Option<Vec<Entry>> {
        None
    }
    /// Whether three or more voters, and all of them, are known to have this replica's whole log on their
    /// disks.
    fn is_on_all_replicas(&self, _: RaftGroupId) -> bool {
        false
    }
    /// Reports that a checkpoint is durable, so that Raft may compact its log up to `point`.
    fn checkpointed(&self, raft_group: RaftGroupId, point: SnapshotPoint);
    /// The size and age at which a partition's segments roll.
    fn roll_limits(&self, raft_group: RaftGroupId) -> RollLimits;
}

/// The limits at which a partition's active segment is sealed.
#[derive(Clone, Copy, Debug)]
pub struct RollLimits {
    /// The size limit in bytes.
    pub segment_bytes: u64,
    /// The age limit in milliseconds, measured from the first batch.
    pub segment_ms: u64,
}

/// The log's counters since it was opened.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogStats {
    /// Bytes written to segments.
    pub segment_flush_bytes: u64,
    /// The bytes written to segments that bypassed the journal.
    pub bypass_bytes: u64,
    /// Writes that had record batches.
    pub record_writes: u64,
    /// The size of the record batches in the journal's writes.
    pub record_bytes: u64,
    /// Checkpoints written.
    pub checkpoints: u64,
    /// Journal files freed.
    pub files_freed: u64,
    /// Segments sealed.
    pub segments_rolled: u64,
    /// Segments deleted because the log start offset passed them.
    pub segments_deleted: u64,
    /// The total size of the cached batches.
    pub cached_bytes: usize,
}

/// One shard's log.
pub struct ShardLog<B: IoBackend> {
    this: Weak<ShardLog<B>>,
    pub(crate) backend: B,
    pub(crate) spec: ShardLogSpec,
    journal: Rc<Journal<B>>,
    raft_groups: RefCell<BTreeMap<RaftGroupId, Rc<RaftGroupLog<B>>>>,
    in_flight: RefCell<VecDeque<(Ticket, AppendPurpose)>>,
    /// The Raft groups that have frames in each journal file.
    by_file: RefCell<BTreeMap<u64, Vec<RaftGroupId>>>,
    flush_queue: RefCell<VecDeque<Rc<RaftGroupLog<B>>>>,
    cache_order: RefCell<EvictionOrder<RaftGroupLog<B>>>,
    cached_bytes: Cell<usize>,
    cache_size: CacheSize,
    /// Wakes the segment flusher.
    flush_wake: Notify,
    /// Wakes the checkpointer.
    checkpoint_wake: Notify,
    /// Wakes the tasks that wait for journal capacity.
    capacity_freed: Notify,
    journal_full: Rc<BusyPeriods>,
    pub(crate) budget: Rc<ReadBudget>,
    pub(crate) open_files: Rc<OpenFiles<B>>,
    space: DiskSpace<B>,
    bypass: Bypass,
    closing: Cell<bool>,
    /// The oldest journal file cannot be freed until some entries are applied or replaced.
    awaits_commits: Cell<bool>,
    /// The Raft groups to checkpoint immediately, however much of the journal is free.
    due: RefCell<BTreeSet<RaftGroupId>>,
    /// The data directory is known to belong to a cluster member.
    pub(crate) is_member: Cell<bool>,
    /// The data directory is known to have the feature for term ids.
    pub(crate) has_term_ids: Cell<bool>,
    /// Another node has seen the journal in a later state than the one that was recovered.
    has_lost_writes: Cell<bool>,
    /// The ticket of the latest Raft group removal, until it is durable.
    removal: Cell<Option<Ticket>>,
    last_write: RefCell<last_write::LastWrite>,
    stats: Cell<LogStats>,
    checkpoint_sequence: Cell<u64>,
}

impl<B: IoBackend> ShardLog<B> {
    pub(crate) fn assemble(
        backend: B,
        spec: ShardLogSpec,
        journal: Rc<Journal<B>>,
        raft_groups: BTreeMap<RaftGroupId, Rc<RaftGroupLog<B>>>,
        by_file: BTreeMap<u64, Vec<RaftGroupId>>,
        budget: Rc<ReadBudget>,
        open_files: Rc<OpenFiles<B>>,
    ) -> Rc<ShardLog<B>> {
        // The journal may still have checkpoint parts of earlier runs. A random start keeps recovery from
        // joining them with new ones.
        let sequence = backend.entropy();

        // Recovered references count toward the limit on what the next recovery reads back.
        let is_referenced = |log: &&Rc<RaftGroupLog<B>>| {
            log.segments().is_some_and(|one| one.bypass().referenced_bytes() > 0)
        };
        let referenced = raft_groups.values().filter(is_referenced).map(|log| log.raft_group()).collect();

        Rc::new_cyclic(|this| ShardLog {
            this: this.clone(),
            cache_size: CacheSize::new(&spec.limits, segment_flusher::postponed_bytes_max(&spec) as usize),
            backend,
            spec,
            journal,
            raft_groups: RefCell::new(raft_groups),
            in_flight: RefCell::default(),
            by_file: RefCell::new(by_file),
            flush_queue: RefCell::default(),
            cache_order: RefCell::new(EvictionOrder::new()),
            cached_bytes: Cell::new(0),
            has_lost_writes: Cell::new(false),
            flush_wake: Notify::new(),
            checkpoint_wake: Notify::new(),
            capacity_freed: Notify::new(),
            journal_full: Rc::default(),
            budget,
            open_files,
            space: DiskSpace::default(),
            bypass: Bypass::new(referenced),
            closing: Cell::new(false),
            awaits_commits: Cell::new(false),
            due: RefCell::default(),
            is_member: Cell::new(false),
            has_term_ids: Cell::new(false),
            removal: Cell::new(None),
            last_write: RefCell::default(),
            stats: Cell::default(),
            checkpoint_sequence: Cell::new(sequence),
        })
    }

    /// The log of a Raft group.
    pub fn raft_group(&self, raft_group: RaftGroupId) -> Option<Rc<RaftGroupLog<B>>> {
        self.raft_groups.borrow().get(&raft_group).cloned()
    }

    /// The logs of all Raft groups, by ascending id.
    pub fn raft_groups(&self) -> Vec<Rc<RaftGroupLog<B>>> {
        self.raft_groups.borrow().values().cloned().collect()
    }

    /// Whether producers write to this device, and their acks have priority over reads.
    pub fn has_producers(&self) -> bool {
        self.open_files.scheduler.limit_beside_acks(self.backend.recent()).is_some()
    }

    /// The read budget that all lagging consumers share.
    pub fn budget(&self) -> &ReadBudget {
        &self.budget
    }

    /// Limits deletions and reads together with the other shards of the device.
    pub fn share_device(&self, device: &Arc<DeviceLoad>) {
        self.open_files.deletions.share(device.clone());
        self.open_files.scheduler.device.replace(device.clone());
        self.open_files.scheduler.rate_min.set(self.spec.limits.read_bytes_per_second_min);
    }

    /// The state that this shard shares with the others of its device.
    pub fn device(&self) -> Arc<DeviceLoad> {
        self.open_files.scheduler.device.borrow().clone()
    }

    /// Changes the rate limits of deletions and reads.
    pub fn set_rate_limits(&self, limits: &Limits) {
        self.space.deletion_rate.set(Some(limits.deletion_bytes_per_second));
        self.open_files.scheduler.rate_min.set(limits.read_bytes_per_second_min);
    }

    /// Whether another node has seen the journal in a later state than the one that was recovered.
    pub fn has_lost_writes(&self) -> bool {
        self.has_lost_writes.get()
    }

    /// Sets or clears the warning that [`Self::has_lost_writes`] reports. The log itself does not act on it.
    pub fn set_lost_writes(&self, has_lost_writes: bool) {
        self.has_lost_writes.set(has_lost_writes);
    }

    /// The journal, for its metrics.
    pub fn journal(&self) -> &Journal<B> {
        &self.journal
    }

    /// The current counters.
    pub fn stats(&self) -> LogStats {
        LogStats {
            cached_bytes: self.cached_bytes.get(),
            segments_deleted: self.open_files.segments_deleted.get(),
            ..self.stats.get()
        }
    }

    /// The data directory that holds this shard.
    pub fn data_dir(&self) -> &std::path::Path {
        self.spec.data_dir()
    }

    /// The configured size of the journal in bytes.
    pub fn journal_bytes(&self) -> u64 {
        self.spec.journal_file_bytes * self.spec.journal_files as u64
    }

    /// Whether the journal has capacity for another append of this size.
    pub fn admits(&self, bytes: usize) -> bool {
        let admits = self.journal.admits(bytes + self.bypass.held_bytes.get());
        match admits {
            true => self.journal_full.end(|| self.backend.now()),
            false => self.journal_full.begin(self.backend.now()),
        }
        admits
    }

    /// When appends waited for checkpoints to free a journal file.
    pub fn journal_full(&self) -> &Rc<BusyPeriods> {
        &self.journal_full
    }

    /// When segment files were being created, allocated, fsynced or deleted.
    pub fn filesystem_work(&self) -> &Rc<BusyPeriods> {
        &self.open_files.filesystem_work
    }

    /// Waits until the journal frees capacity. It may wake spuriously.
    pub async fn wait_for_capacity(&self) {
        self.capacity_freed.notified().await;
    }

    /// Whether the data directory belongs to a cluster.
    pub fn is_member(&self) -> bool {
        self.is_member.get()
    }

    /// Creates a Raft group. Its creation is durable before any `Ready` that is written afterwards.
    pub fn create_raft_group(
        &self,
        raft_group: RaftGroupId,
        topic: TopicId,
        partition: PartitionNumber,
        replica: ReplicaId,
        start: SnapshotPoint,
    ) -> Rc<RaftGroupLog<B>> {
        let log = self.register_raft_group(
            raft_group,
            topic,
            partition,
            RaftGroupState::initial(topic, partition, replica, start),
        );
        self.append_initial_checkpoint(&log);
        log
    }

    /// Writes the checkpoint of an empty Raft group. It includes the topic id, so that `flumen check` needs
    /// no metadata. On a cluster member it also invalidates earlier frames, since the Raft group may have had
    /// another replica here.
    fn append_initial_checkpoint(&self, log: &RaftGroupLog<B>) {
        if self.is_member.get() {
            self.append_reset(log.raft_group(), &log.state(), Vec::new(), None);
        } else {
            self.append_state(log.raft_group(), &log.state());
        }
    }

    /// Creates a placeholder for a Raft group whose state is lost. It is corrupt from the first record until
    /// an operator accepts the loss. Its log then continues after the last entry that recovery saw.
    pub fn create_lost_raft_group(
        &self,
        raft_group: RaftGroupId,
        topic: TopicId,
        partition: PartitionNumber,
        replica: ReplicaId,
        mut start: SnapshotPoint,
        lost: LostState,
    ) -> Rc<RaftGroupLog<B>> {
        // The lost replica's entries may still be in the journal. The next recovery skips those up to this
        // index.
        start.index = start.index.max(lost.index_max);
        start.term = start.term.max(lost.term_max);
        let mut state = RaftGroupState::initial(topic, partition, replica, start);
        state.corrupt_range = Some(CorruptRange { from: Offset(0), to: lost.end });

        let log = self.register_raft_group(raft_group, topic, partition, state);
        if !raft_group.is_state() && log.state().start.conf.is_sole_voter(replica) {
            log.note_lost_tail();
        }

        // This comes last, so that it stores the corrupt range and the term step.
        self.append_initial_checkpoint(&log);
        log
    }

    fn register_raft_group(
        &self,
        raft_group: RaftGroupId,
        topic: TopicId,
        partition: PartitionNumber,
        state: RaftGroupState,
    ) -> Rc<RaftGroupLog<B>> {
        let segments = (!raft_group.is_state()).then(|| {
            Segments::empty(self.spec.segments_spec(raft_group, topic, partition, &self.open_files))
        });
        let log = Rc::new(RaftGroupLog::new(raft_group, state, segments));
        let previous = self.raft_groups.borrow_mut().insert(raft_group, log.clone());
        assert!(previous.is_none(), "Raft group ids are never reused");
        log
    }

    /// Signals that a client is waiting for the writes so far; see [`Journal::expedite`].
    pub fn expedite(&self) {
        self.journal.expedite();
    }

    /// Applies a committed entry to the Raft group's log and the cache.
    pub fn apply(&self, log: &Rc<RaftGroupLog<B>>, entry: &Entry) {
        let bytes = log.apply_relocated(entry, |batch| {
            self.journal.written.borrow_mut().relocate(log.raft_group(), log.is_read.get(), batch)
        });
        if entry.kind == EntryKind::Conf {
            // Recovery leaves all entries after a configuration change to Raft, so offline tools cannot read
            // them until a checkpoint covers the change.
            self.checkpoint_soon(log.raft_group());
        }
        if self.awaits_commits.get() {
            self.checkpoint_wake.notify_all();
        }
        if bytes > 0 {
            self.cache(log, bytes);
        }
    }

    /// Adds the batches that recovery left in a partition's cache to the shard's accounting.
    pub(crate) fn adopt(&self, log: &Rc<RaftGroupLog<B>>) {
        log.flush_queued.set(false);
        let bytes = log.segments().map_or(0, Segments::cached_bytes);
        if bytes > 0 {
            self.cache(log, bytes);
        }
    }

    fn cache(&self, log: &Rc<RaftGroupLog<B>>, bytes: usize) {
        let total = self.cached_bytes.get() + bytes;
        self.cached_bytes.set(total);
        self.cache_order.borrow_mut().push(log, bytes, log.is_read.get());
        let unflushed = log.segments().map_or(0, Segments::unflushed_bytes);
        if !log.flush_queued.get() && self.is_worth_flushing(unflushed as usize) {
            self.queue_flush(log);
        }
        if total > self.cache_size.get() {
            self.cache_size.on_overflow(bytes);
            self.flush_wake.notify_one();
        }
    }

    /// Lets the cache grow to its full size, because a consumer or a replica needed records that it had
    /// evicted.
    pub fn note_cache_miss(&self) {
        self.cache_size.on_miss();
        self.journal.written.borrow_mut().on_cache_miss();
    }

    pub(crate) fn queue_flush(&self, log: &Rc<RaftGroupLog<B>>) {
        if !log.flush_queued.replace(true) {
            self.flush_queue.borrow_mut().push_back(log.clone());
            self.flush_wake.notify_one();
        }
    }

    fn bump(&self, change: impl FnOnce(&mut LogStats)) {
        let mut stats = self.stats.get();
        change(&mut stats);
        self.stats.set(stats);
    }

    /// Stops the journal writer, the segment flusher and the checkpointer, once all queued appends are
    /// written.
    pub fn close(&self) {
        self.closing.set(true);
        self.close_journal_when_free();
        self.flush_wake.notify_all();
        self.checkpoint_wake.notify_all();
        self.capacity_freed.notify_all();
    }

    /// Closes the journal, unless appends are still held for bypass writes.
    fn close_journal_when_free(&self) {
        if self.closing.get() && !self.bypass.holds_any() {
            self.journal.close();
        }
    }
}
