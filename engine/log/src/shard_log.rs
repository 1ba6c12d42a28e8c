//! One shard's log at work: what Raft wants written goes to the journal in one append per Ready; what is
//! committed is spread to segments off the ack path, but for long runs, which go there first; checkpoints free the
//! oldest journal file when few are free.
//! It decides no offsets and no acks: durable Readys go up through [`LogEvents`].

mod appends;
mod backfill;
mod bypass;
mod checkpointer;
mod copy;
mod install;
mod large_checkpoint;
mod no_quorum;
mod removal;
mod segment_flusher;
mod space;

use crate::journal::{Journal, Ticket};
use crate::raft_group_log::RaftGroupLog;
use crate::raft_group_state::{CorruptRange, RaftGroupState};
use crate::recovery::LostState;
use crate::segment::{OpenFiles, ReadBudget, Segments, SegmentsSpec};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::local::Notify;
use flumen_model::node::limits::{CHUNK_BYTES, Limits};
use flumen_model::{Offset, PartitionNumber, RaftGroupId, ShardId, TopicId};
use flumen_replication::{Entry, EntryKind, ReplicaId, SnapshotPoint};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::rc::{Rc, Weak};
use uuid::Uuid;

use appends::AppendPurpose;
pub use backfill::Backfill;
use bypass::Bypass;
pub(crate) use checkpointer::join_parts;
pub use flumen_model::Pieces;
pub use install::SnapshotState;
use space::DiskSpace;

/// Where a shard lies and how large it may grow.
#[derive(Clone, Debug)]
pub struct ShardLogSpec {
    /// The shard's own directory.
    pub dir: PathBuf,
    /// The random id of the data directory, which seeds every checksum.
    pub directory_id: Uuid,
    /// The shard.
    pub shard: ShardId,
    /// Journal file bytes, as the superblock says.
    pub journal_file_bytes: u64,
    /// Journal files, as the superblock says.
    pub journal_files: usize,
    /// Bytes of the file that is given back when the disk is full: this shard's part of the node's.
    pub reserve_bytes: u64,
    /// The node's limits.
    pub limits: Limits,
}

impl ShardLogSpec {
    /// Where a partition's segments lie.
    pub fn partition_dir(&self, topic: TopicId, partition: PartitionNumber) -> PathBuf {
        self.topic_dir(topic).join(partition.to_string())
    }

    pub(crate) fn topic_dir(&self, topic: TopicId) -> PathBuf {
        self.dir.join("t").join(topic.to_string())
    }

    pub(crate) fn trash_dir(&self) -> PathBuf {
        self.dir.join("trash")
    }

    /// The seed of a group's segment checksums: the directory's id and the group, never cluster or node.
    pub(crate) fn segment_seed(&self, raft_group: RaftGroupId) -> u32 {
        crc32c::crc32c_append(crc32c::crc32c(self.directory_id.as_bytes()), &raft_group.0.to_le_bytes())
    }
}

/// What the log tells the engine. Called on the shard's core, never re-entrantly.
pub trait LogEvents {
    /// These Readys are durable, in the order they were written.
    fn durable(&self, readys: &[(RaftGroupId, u64)]);
    /// The state machine's own snapshot of a group as of its applied entry; `None` when the group is gone.
    fn machine_snapshot(&self, raft_group: RaftGroupId) -> Option<Bytes>;
    /// The same of a machine that is too large for one piece of memory or work; only groups without segments have such.
    fn large_machine(&self, _: RaftGroupId) -> Option<Pieces> {
        None
    }
    /// All entries of a group behind its applied one that were given to [`ShardLog::write`], in order; `None` when that cannot
    /// be said now.
    fn unapplied_entries(&self, _: RaftGroupId) -> Option<Vec<Entry>> {
        None
    }
    /// A checkpoint is durable: Raft's own log may forget what it covers.
    fn checkpointed(&self, raft_group: RaftGroupId, point: SnapshotPoint);
    /// How large a group's segments may grow and how old, in bytes and milliseconds.
    fn roll_limits(&self, raft_group: RaftGroupId) -> RollLimits;
}

/// When a group's active segment is sealed.
#[derive(Clone, Copy, Debug)]
pub struct RollLimits {
    /// At this size.
    pub segment_bytes: u64,
    /// When its first batch is this old.
    pub segment_ms: u64,
}

/// Counters of what the log did since it was opened.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogStats {
    /// Bytes written to segments.
    pub segment_flush_bytes: u64,
    /// Those of them that the journal only refers to.
    pub bypass_bytes: u64,
    /// Checkpoints written.
    pub checkpoints: u64,
    /// Journal files freed.
    pub files_freed: u64,
    /// Segments sealed.
    pub segments_rolled: u64,
    /// Segments deleted because the log start passed them.
    pub segments_deleted: u64,
    /// Bytes of batches in memory.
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
    /// Groups by the journal file that their frames are in.
    by_file: RefCell<BTreeMap<u64, Vec<RaftGroupId>>>,
    flush_queue: RefCell<VecDeque<Rc<RaftGroupLog<B>>>>,
    cache_order: RefCell<VecDeque<(Rc<RaftGroupLog<B>>, usize)>>,
    cached_bytes: Cell<usize>,
    /// Wakes the spreader, the checkpointer and whoever waits for room.
    flush_wake: Notify,
    checkpoint_wake: Notify,
    capacity_freed: Notify,
    pub(crate) budget: Rc<ReadBudget>,
    pub(crate) open_files: Rc<OpenFiles<B>>,
    space: DiskSpace<B>,
    bypass: Bypass,
    closing: Cell<bool>,
    /// A journal file is not free for entries that are neither applied nor replaced yet.
    awaits_commits: Cell<bool>,
    /// Groups that get a checkpoint at once, however much room the journal has.
    due: RefCell<BTreeSet<RaftGroupId>>,
    /// The directory is known to be a cluster member's.
    pub(crate) is_member: Cell<bool>,
    /// The newest removal of a group, until it is durable.
    removal: Cell<Option<Ticket>>,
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
        let sequence = backend.entropy();
        let is_referenced =
            |log: &&Rc<RaftGroupLog<B>>| log.segments().is_some_and(|one| one.referenced_bytes() > 0);
        let referenced = raft_groups.values().filter(is_referenced).map(|log| log.raft_group()).collect();
        Rc::new_cyclic(|this| ShardLog {
            this: this.clone(),
            backend,
            spec,
            journal,
            raft_groups: RefCell::new(raft_groups),
            in_flight: RefCell::default(),
            by_file: RefCell::new(by_file),
            flush_queue: RefCell::default(),
            cache_order: RefCell::default(),
            cached_bytes: Cell::new(0),
            flush_wake: Notify::new(),
            checkpoint_wake: Notify::new(),
            capacity_freed: Notify::new(),
            budget,
            open_files,
            space: DiskSpace::default(),
            bypass: Bypass::new(referenced),
            closing: Cell::new(false),
            awaits_commits: Cell::new(false),
            due: RefCell::default(),
            is_member: Cell::new(false),
            removal: Cell::new(None),
            stats: Cell::default(),
            checkpoint_sequence: Cell::new(sequence),
        })
    }

    /// The group's log.
    pub fn raft_group(&self, raft_group: RaftGroupId) -> Option<Rc<RaftGroupLog<B>>> {
        self.raft_groups.borrow().get(&raft_group).cloned()
    }

    /// All groups, ascending.
    pub fn raft_groups(&self) -> Vec<Rc<RaftGroupLog<B>>> {
        self.raft_groups.borrow().values().cloned().collect()
    }

    /// Catch-up reads share this budget.
    pub fn budget(&self) -> &ReadBudget {
        &self.budget
    }

    /// The journal, for its figures.
    pub fn journal(&self) -> &Journal<B> {
        &self.journal
    }

    /// What was done so far.
    pub fn stats(&self) -> LogStats {
        LogStats { cached_bytes: self.cached_bytes.get(), ..self.stats.get() }
    }

    /// Bytes of the journal's ring.
    pub fn journal_bytes(&self) -> u64 {
        self.spec.journal_file_bytes * self.spec.journal_files as u64
    }

    /// Whether the journal has room for another append of this size.
    pub fn admits(&self, bytes: usize) -> bool {
        self.journal.admits(bytes + self.bypass.held_bytes.get())
    }

    /// Waits for the journal to free room; may wake early.
    pub async fn wait_for_capacity(&self) {
        self.capacity_freed.notified().await;
    }

    /// Whether the directory belongs to a cluster.
    pub fn is_member(&self) -> bool {
        self.is_member.get()
    }

    /// Starts a group at its birth point. Durable before any Ready that is written after this.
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

    /// A birth is a checkpoint of an empty group: it names the topic, so that `check` needs no metadata. To a cluster's
    /// member the group may come back as another replica.
    fn append_initial_checkpoint(&self, log: &RaftGroupLog<B>) {
        if self.is_member.get() {
            self.append_reset(log.raft_group(), &log.state(), Vec::new(), None);
        } else {
            self.append_state(log.raft_group(), &log.state());
        }
    }

    /// Takes the place of a group whose state is lost: damaged from the first record on, until its loss is accepted.
    /// Its log then goes on behind what was seen of it.
    pub fn create_lost_raft_group(
        &self,
        raft_group: RaftGroupId,
        topic: TopicId,
        partition: PartitionNumber,
        replica: ReplicaId,
        mut start: SnapshotPoint,
        lost: LostState,
    ) -> Rc<RaftGroupLog<B>> {
        start.index = start.index.max(lost.index_max);
        start.term = start.term.max(lost.term_max);
        let mut state = RaftGroupState::initial(topic, partition, replica, start);
        state.corrupt_range = Some(CorruptRange { from: Offset(0), to: lost.end });
        let log = self.register_raft_group(raft_group, topic, partition, state);
        if !raft_group.is_state() && log.state().start.conf.is_sole_voter(replica) {
            log.note_lost_tail();
        }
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
        let segments = (!raft_group.is_state())
            .then(|| Segments::empty(self.segments_spec(raft_group, topic, partition)));
        let log = Rc::new(RaftGroupLog::new(raft_group, state, segments));
        let previous = self.raft_groups.borrow_mut().insert(raft_group, log.clone());
        assert!(previous.is_none(), "group ids are never reused");
        log
    }

    pub(crate) fn segments_spec(
        &self,
        raft_group: RaftGroupId,
        topic: TopicId,
        partition: PartitionNumber,
    ) -> SegmentsSpec<B> {
        SegmentsSpec {
            dir: self.spec.partition_dir(topic, partition),
            seed: self.spec.segment_seed(raft_group),
            open_files: self.open_files.clone(),
        }
    }

    /// Somebody waits for what was written so far.
    pub fn expedite(&self) {
        self.journal.expedite();
    }

    /// Takes a committed entry into the group's log and the cache.
    pub fn apply(&self, log: &Rc<RaftGroupLog<B>>, entry: &Entry) {
        let bytes = log.apply(entry);
        if entry.kind == EntryKind::Conf {
            // A start leaves all that follows it to Raft, and no tool can read that before.
            self.checkpoint_soon(log.raft_group());
        }
        if self.awaits_commits.get() {
            self.checkpoint_wake.notify_all();
        }
        if bytes > 0 {
            self.cache(log, bytes);
        }
    }

    /// Counts what recovery left in a group's memory.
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
        let mut order = self.cache_order.borrow_mut();
        match order.back_mut() {
            Some((last, sum)) if Rc::ptr_eq(last, log) && *sum < CHUNK_BYTES => *sum += bytes,
            _ => order.push_back((log.clone(), bytes)),
        }
        drop(order);
        let unflushed = log.segments().map_or(0, Segments::unflushed_bytes);
        if unflushed >= self.spec.limits.segment_flush_bytes as u64 {
            self.queue_flush(log);
        }
        if total > self.spec.limits.cache_bytes {
            self.flush_wake.notify_one();
        }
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

    /// Ends writer, spreader and checkpointer once the journal has written what it has.
    pub fn close(&self) {
        self.closing.set(true);
        self.close_journal_when_free();
        self.flush_wake.notify_all();
        self.checkpoint_wake.notify_all();
        self.capacity_freed.notify_all();
    }

    /// What is held for runs is written first.
    fn close_journal_when_free(&self) {
        if self.closing.get() && !self.bypass.holds_any() {
            self.journal.close();
        }
    }
}
