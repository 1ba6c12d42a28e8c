//! One partition on its shard: a Raft group whose log is the partition's log. It gives offsets, remembers who
//! waits for which entry, and says what may be read. It writes nothing itself: Readys go to the shard's log.

mod load;
mod offset_gap;
mod reading;
mod replica;
mod share_groups;
mod timestamps;
mod waiters;

pub use reading::TailRead;
pub(crate) use share_groups::{PartitionState, unknown_share_group};

use crate::ack::{Ack, Acks, Appended, Watcher};
use crate::metadata::Replicas;
use crate::producers::{BatchSequence, Check, ProducerState, Producers};
use crate::raft_replica::{Role, is_sole_replica};
use crate::recent::RecentEntries;
use bytes::{BufMut, Bytes, BytesMut};
use flumen_io::IoBackend;
use flumen_log::{CorruptRange, RaftGroupLog};
use flumen_model::batch::{self, BatchView};
use flumen_model::node::limits::Limits;
use flumen_model::node::topic::{Durability, Timestamps, TopicSettings};
use flumen_model::{
    Code, Error, NodeId, Offset, PartitionNumber, ProducerId, RaftGroupId, Result, ShardId, TopicId,
    UnixMillis,
};
use flumen_replication::{Driver, Entry, EntryKind, Index, ProposeError, ReplicaId, Term};
use load::WriteRate;
use share_groups::ShareState;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use waiters::{Waiters, lost_leadership, not_leader};

/// Kind and version of a partition's own command that moves the log start. See `engine/state/FORMAT.md`.
const MOVE_LOG_START: [u8; 4] = [1, 0, 1, 0];

/// The command that moves the log start.
pub(crate) fn move_log_start_command(to: Offset) -> Bytes {
    let mut out = BytesMut::with_capacity(12);
    out.put_slice(&MOVE_LOG_START);
    out.put_u64_le(to.0);
    out.freeze()
}

/// The new log start that a partition's entry names, if it does.
pub(crate) fn log_start_of(raft_group: RaftGroupId, entry: &Entry) -> Option<Offset> {
    if raft_group.is_state() || entry.kind != EntryKind::Command {
        return None;
    }
    let to = entry.data.strip_prefix(&MOVE_LOG_START)?;
    Some(Offset(u64::from_le_bytes(to.try_into().ok()?)))
}

/// That somebody is told about a partition. It ends with [`Partition::unwatch`], not by itself.
#[must_use = "a partition goes on telling its watchers until it is told to stop"]
pub struct Watch(usize);

/// A watcher, and the key under which it knows the partition.
type WatchEntry = (Rc<dyn Watcher>, u64);

/// One partition.
pub struct Partition<B: IoBackend> {
    pub(crate) log: Rc<RaftGroupLog<B>>,
    pub(crate) topic: TopicId,
    pub(crate) number: PartitionNumber,
    /// `None` while acked data is missing: then it neither leads nor votes.
    pub(crate) driver: RefCell<Option<Driver>>,
    pub(crate) producers: RefCell<Producers>,
    sharing: ShareState,
    /// Another replica's state, to be taken over.
    prepared: RefCell<Option<PartitionState>>,
    settings: RefCell<Rc<TopicSettings>>,
    /// The offset of the next batch proposed; runs ahead of the high watermark by what is in flight.
    next_offset: Cell<Offset>,
    in_flight_bytes: Cell<usize>,
    /// Nothing was committed for long: whoever comes is refused, so that others need not wait behind him.
    stalled: Cell<bool>,
    waiters: Waiters,
    /// What it is to clients, as of the last look.
    role: Cell<Role>,
    /// The last entry that the producers' table knows, and the last that was proposed here.
    producers_index: Cell<Index>,
    proposed: Cell<(Index, Term)>,
    /// Committed entries that are no batches.
    recent: RefCell<RecentEntries>,
    /// The group's replicas, and where they live.
    replicas: RefCell<Replicas>,
    /// Oldest first: of workers that compete for a record, the one that has waited longest gets it.
    watchers: RefCell<BTreeMap<usize, WatchEntry>>,
    pub(crate) dirty: Cell<bool>,
    pub(crate) quiesced: Cell<bool>,
    announced: Cell<(ReplicaId, Term)>,
    /// A log start offset and the leader epoch of its batch, cached because it takes a disk read.
    pub(crate) start_epoch: Cell<Option<(Offset, u32)>>,
    pub(crate) closed: Cell<bool>,
    /// It is closed here, and lives on elsewhere.
    pub(crate) has_left: Cell<bool>,
    pub(crate) load: WriteRate,
}

impl<B: IoBackend> Partition<B> {
    pub(crate) fn new(
        log: Rc<RaftGroupLog<B>>,
        driver: Option<Driver>,
        machine: PartitionState,
        settings: Rc<TopicSettings>,
    ) -> Partition<B> {
        let (topic, number) = (log.state().topic, log.state().partition);
        let next_offset = Cell::new(log.high_watermark());
        let start = driver.as_ref().map_or(log.state().start.index, |driver| driver.start().index);
        let recent = RecentEntries::new(start, log.take_replayed());
        Partition {
            log,
            topic,
            number,
            driver: RefCell::new(driver),
            producers: RefCell::new(machine.producers),
            sharing: ShareState::new(machine.shares),
            prepared: RefCell::new(None),
            settings: RefCell::new(settings),
            next_offset,
            in_flight_bytes: Cell::new(0),
            stalled: Cell::new(false),
            waiters: Waiters::default(),
            role: Cell::default(),
            producers_index: Cell::default(),
            proposed: Cell::default(),
            recent: RefCell::new(recent),
            replicas: RefCell::default(),
            watchers: RefCell::default(),
            dirty: Cell::new(false),
            quiesced: Cell::new(false),
            announced: Cell::default(),
            start_epoch: Cell::default(),
            closed: Cell::new(false),
            has_left: Cell::new(false),
            load: WriteRate::default(),
        }
    }

    /// The group's id.
    pub fn raft_group(&self) -> RaftGroupId {
        self.log.raft_group()
    }

    /// The topic's id.
    pub fn topic(&self) -> TopicId {
        self.topic
    }

    /// The partition's number within its topic.
    pub fn number(&self) -> PartitionNumber {
        self.number
    }

    /// The topic's settings now.
    pub fn settings(&self) -> Rc<TopicSettings> {
        self.settings.borrow().clone()
    }

    pub(crate) fn set_settings(&self, settings: Rc<TopicSettings>) {
        *self.settings.borrow_mut() = settings;
    }

    /// The damage that keeps it read-only.
    pub fn corruption(&self) -> Option<CorruptRange> {
        self.log.corrupt_range()
    }

    /// Readers see records below this offset: what is committed and not damaged. Never below the log start.
    pub fn high_watermark(&self) -> Offset {
        let committed = self.log.high_watermark();
        self.corruption().map_or(committed, |corruption| committed.min(corruption.from).max(self.log_start()))
    }

    /// Notes that stored records from an offset on cannot be served: from now on it is read-only up to there. What
    /// is in flight is still acked when it is durable. True when that is news; durable with the next checkpoint.
    pub(crate) fn mark_corrupt(&self, from: Offset) -> bool {
        let is_news = self.log.note_corruption(from);
        if is_news {
            self.wake_watchers();
        }
        is_news
    }

    /// Records below are deleted.
    pub fn log_start(&self) -> Offset {
        self.log.log_start()
    }

    /// The offset behind everything proposed.
    pub fn log_end(&self) -> Offset {
        self.next_offset.get()
    }

    /// The leader's term, Kafka's leader epoch.
    pub fn leader_epoch(&self) -> Term {
        self.driver.borrow().as_ref().map_or(self.log.state().hard_state.term, Driver::term)
    }

    /// Stored bytes, spread or in memory.
    pub fn bytes(&self) -> u64 {
        self.log.segments().map_or(0, |segments| segments.stored_bytes())
    }

    /// Whether this node leads the partition and has applied everything from before its term: then every acked
    /// record is readable.
    pub fn is_serving(&self) -> bool {
        matches!(self.role.get(), Role::Leader(_))
    }

    /// Notes the producers of entries that were not proposed here, in place of what a truncation takes away. A leader's own
    /// were noted when they were proposed.
    pub(crate) fn track_producers(&self, entries: &[Entry]) {
        let (own_index, own_term) = self.proposed.get();
        let others = entries.iter().filter(|entry| entry.term != own_term || entry.index > own_index);
        for entry in others {
            let mut producers = self.producers.borrow_mut();
            if entry.index <= self.producers_index.replace(entry.index) {
                producers.truncate_from(entry.index.0);
                self.proposed.take();
            }
            if entry.kind != EntryKind::Batch {
                continue;
            }
            let view = BatchView::parse(&entry.data).expect("a batch was validated when it came");
            if let Some(sequence) = sequence_of(&view) {
                producers.prepare(entry.index.0, &sequence, view.base_offset(), view.max_timestamp());
            }
        }
    }

    fn check_open(&self) -> Result<()> {
        if self.has_left.get() {
            return not_leader();
        }
        if self.closed.get() {
            return Err(Error::new(
                Code::UnknownTopic,
                format!("the topic of group {} was deleted", self.raft_group()),
            ));
        }
        Ok(())
    }

    /// The term in which a batch can be appended now; else why not.
    fn check_writable(&self, full: bool) -> Result<Term> {
        self.check_open()?;
        if let Some(corruption) = self.corruption() {
            return Err(Error::new(
                Code::Corrupt,
                format!(
                    "acked records from offset {} on are damaged: the partition is read-only; see `flumen check`, then `flumen repair`",
                    corruption.from
                ),
            ));
        }
        if full {
            return Err(Error::new(
                Code::DiskFull,
                "the disk is full: delete topics, shorten retention or add space; reads go on",
            ));
        }
        match self.role.get() {
            Role::Leader(term) => Ok(term),
            // Its next offset lies behind what the leaders before it have left, and is known once that is applied.
            Role::NewLeader(_) => Err(no_leader_yet()),
            Role::Follower if is_sole_replica(&self.log) => Err(no_leader_yet()),
            Role::Follower => not_leader(),
        }
    }

    /// Whether a batch is worth no wait: so many bytes more may be in flight. One that could never be is let through, to be
    /// refused.
    pub(crate) fn has_capacity(&self, bytes: usize, limits: &Limits) -> bool {
        // Just made or just elected: it takes batches in a moment, and nobody else will. Some of Kafka's clients would look for
        // another leader, and come back after 5 seconds.
        let begins = match self.role.get() {
            Role::Follower => is_sole_replica(&self.log),
            Role::NewLeader(_) => !self.stalled.get(),
            Role::Leader(_) => false,
        };
        if begins && self.corruption().is_none() && !self.closed.get() {
            return false;
        }
        let in_flight = self.in_flight_bytes.get();
        let fits = in_flight + bytes <= limits.uncommitted_bytes_per_group_max
            && self.driver.borrow().as_ref().is_none_or(|driver| driver.has_capacity(bytes));
        in_flight == 0 || self.stalled.get() || fits
    }

    /// Its followers do not answer: nobody waits for it until something is committed.
    pub(crate) fn mark_stalled(&self) {
        self.stalled.set(!is_sole_replica(&self.log));
    }

    /// Whether it has taken batches of an idempotent producer, and judges others by them.
    pub fn knows_producer(&self, producer: ProducerId) -> bool {
        self.producers.borrow().knows(producer)
    }

    /// The idempotent producers that it remembers, by id.
    pub fn producers(&self) -> Vec<ProducerState> {
        self.producers.borrow().describe().collect()
    }

    /// Checks a batch, gives it its offsets and proposes it. The answer comes through `ack`. Returns whether the
    /// shard has a new Ready to write.
    pub(crate) fn produce(
        &self,
        mut batch: BytesMut,
        now: UnixMillis,
        limits: &Limits,
        full: bool,
        share: impl FnOnce(BytesMut) -> Bytes,
        ack: Option<(Acks, Ack)>,
    ) -> Result<bool> {
        let term = self.check_writable(full)?;
        let settings = self.settings.borrow();
        if self.is_full_queue() {
            let message = "the queue is full: its consumers must commit what they have taken, or give it more retention.bytes";
            return Err(Error::new(Code::DiskFull, message));
        }
        let (view, times) = batch::check_produced(&batch, settings.batch_bytes_max(limits))?;
        let count = view.record_count();
        let sequence = sequence_of(&view);
        if self.in_flight_bytes.get() + batch.len() > limits.uncommitted_bytes_per_group_max {
            return Err(backlogged());
        }
        let stamp = (settings.timestamps() == Timestamps::AppendTime).then_some(now);
        let timestamp = stamp.unwrap_or(times.newest);
        if let Some(sequence) = &sequence
            && let Check::Duplicate { base_offset, timestamp, pending } =
                self.producers.borrow().check(sequence)?
        {
            let append_time = stamp.map(|_| timestamp);
            let appended = Appended { base_offset, append_time, log_start: self.log_start() };
            match (ack, pending) {
                (Some(ack), Some(index)) => self.waiters.duplicate((Index(index), term), appended, ack),
                (Some((Acks::Quorum, ack)), None) if self.wants_more_than_majority() => {
                    self.waiters.hold(self.log.state().start.index, appended, ack);
                    self.release_held();
                }
                (Some((_, ack)), None) => ack.complete(Ok(appended)),
                (None, _) => {}
            }
            return Ok(false);
        }
        if stamp.is_none() {
            timestamps::check(times, now, &settings)?;
        }
        let mut driver = self.driver.borrow_mut();
        let driver = driver.as_mut().filter(|driver| driver.term() == term).ok_or_else(no_leader_yet)?;
        if matches!(ack, Some((Acks::Quorum, _))) {
            self.check_min_insync(driver, self.min_insync())?;
        }
        let base_offset = self.next_base_offset(term);
        match stamp {
            Some(now) => batch::stamp_append_time(&mut batch, now),
            None => batch::correct_max_timestamp(&mut batch, times.newest),
        }
        batch::assign(&mut batch, base_offset, term.0);
        let bytes = batch.len();
        let index = driver.propose(EntryKind::Batch, share(batch)).or_else(|why| self.proposal_error(why))?;
        self.producers_index.set(index);
        self.proposed.set((index, term));
        if let Some(sequence) = &sequence {
            self.producers.borrow_mut().prepare(index.0, sequence, base_offset, timestamp);
        }
        self.note_gap(driver, base_offset);
        self.next_offset.set(base_offset.plus(u64::from(count)));
        self.in_flight_bytes.set(self.in_flight_bytes.get() + bytes);
        if let Some(ack) = ack {
            let appended = Appended { base_offset, append_time: stamp, log_start: self.log.log_start() };
            self.waiters.append((index, term), appended, ack);
        }
        Ok(true)
    }

    /// Proposes one of the partition's own commands, and tells its place in the log.
    pub(crate) fn propose_command(&self, command: Bytes) -> Result<(Index, Term)> {
        self.check_open()?;
        let mut driver = self.driver.borrow_mut();
        let driver = driver.as_mut().filter(|_| self.corruption().is_none()).ok_or_else(|| {
            Error::new(
                Code::Corrupt,
                "acked records are damaged: the partition is read-only; see `flumen check`",
            )
        })?;
        let index = driver.propose(EntryKind::Command, command).or_else(|why| self.proposal_error(why))?;
        Ok((index, driver.term()))
    }

    /// The error for a proposal that Raft refused. Nothing was written.
    fn proposal_error<T>(&self, why: ProposeError) -> Result<T> {
        match why {
            ProposeError::Full => Err(backlogged()),
            _ if is_sole_replica(&self.log) => Err(no_leader_yet()),
            _ => not_leader(),
        }
    }

    /// Acks what needs only memory: its Ready is in the journal's queue.
    pub(crate) fn ack_memory(&self) {
        // With others, a majority of memories is not known before a majority of disks is.
        if self.settings.borrow().durability() == Durability::QuorumMemory && is_sole_replica(&self.log) {
            self.waiters.in_memory();
        }
    }

    /// Whether somebody waits for what was appended.
    pub(crate) fn is_awaited(&self) -> bool {
        self.waiters.has_waiters()
    }

    /// The group's replicas, and where they live.
    pub(crate) fn set_replicas(&self, replicas: Replicas) {
        *self.replicas.borrow_mut() = replicas;
    }

    /// Where the other replicas are, the leader last: it has enough to do.
    pub(crate) fn other_replicas(&self) -> Vec<(NodeId, ShardId)> {
        let own = self.log.state().replica;
        let leader = self.driver.borrow().as_ref().and_then(Driver::leader);
        let replicas = self.replicas.borrow();
        let mut others: Vec<_> = replicas.iter().filter(|replica| replica.id != own).collect();
        others.sort_by_key(|replica| Some(replica.id) == leader);
        others.iter().map(|replica| (replica.node, replica.shard)).collect()
    }

    fn wake_watchers(&self) {
        for (watcher, key) in self.watchers.borrow().values() {
            watcher.on_progress(*key);
        }
    }

    /// Tells everybody that the partition is gone.
    pub(crate) fn close(&self, error: &Error) {
        self.closed.set(true);
        // The other replicas of a partition that moved may still commit what was proposed here.
        self.waiters.fail_all(&if error.code == Code::UnknownTopic {
            error.clone()
        } else {
            lost_leadership()
        });
        self.wake_watchers();
    }

    /// Drops whoever waits or watches and tells nobody: nothing runs here any more. They hold connections, and these
    /// the shard.
    pub(crate) fn drop_waiters(&self) {
        self.waiters.clear();
        drop(self.watchers.take());
    }

    /// Tells a watcher, under its own key, whenever there may be more to read; until [`Partition::unwatch`] is called
    /// with what this gives.
    pub fn watch(&self, watcher: Rc<dyn Watcher>, key: u64) -> Watch {
        let mut watchers = self.watchers.borrow_mut();
        let place = watchers.last_key_value().map_or(0, |(last, _)| last + 1);
        watchers.insert(place, (watcher, key));
        Watch(place)
    }

    /// Ends a [`Partition::watch`], however many others there are.
    pub fn unwatch(&self, watch: Watch) {
        let watcher = self.watchers.borrow_mut().remove(&watch.0);
        drop(watcher);
    }
}

fn backlogged() -> Error {
    Error::new(Code::Busy, "the partition has too many uncommitted batches: send again after an ack")
}

fn no_leader_yet() -> Error {
    Error::new(Code::NotReady, "the partition has no leader yet: send again after a moment")
}

/// The place of a batch in its producer's sequence, if it has one.
pub(crate) fn sequence_of(view: &BatchView<'_>) -> Option<BatchSequence> {
    view.producer_id().map(|producer| BatchSequence {
        producer,
        epoch: view.producer_epoch(),
        base_sequence: view.base_sequence(),
        count: view.last_offset_delta() + 1,
    })
}
