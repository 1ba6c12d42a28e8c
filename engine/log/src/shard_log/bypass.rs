//! Writing once: a long run of batches goes to its segment file, durably, and then the journal gets references in their place.
//! Until then all appends of that group are held, in order; those of others are not. What the journal refers to is bounded, for
//! a start reads it back.

use super::ShardLog;
use super::appends::Append;
use crate::journal::{FrameKind, frame_bytes};
use crate::raft_group_log::RaftGroupLog;
use crate::reference::{BatchLocation, Reference};
use crate::segment::{BatchRef, BypassWrite, Segments, Semaphore};
use flumen_io::{IoBackend, Mono};
use flumen_model::node::limits::BYPASS_BYTES_IN_FLIGHT_MAX;
use flumen_model::{Code, Offset, RaftGroupId, Result};
use flumen_replication::{EntryKind, Write};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

/// A batch counts for a run with one part in so many of it: the ends of smaller ones would be much of them.
const BATCH_MIN_DIVISOR: usize = 4;
/// Groups that are referred to get checkpoints whenever one part in so many of the journal's size was written once.
const CHECKPOINT_INTERVAL_DIVISOR: u64 = 4;
/// How often a deletion looks whether the checkpoint has come that it waits for.
const CHECKPOINT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// An append that waits for its run, or behind one that does.
struct HeldAppend {
    number: u64,
    append: Append,
    /// Of its frames as they came.
    bytes: usize,
    is_waiting: bool,
}

/// One shard's runs.
pub(super) struct Bypass {
    /// The directory has the feature.
    pub(super) is_enabled: Cell<bool>,
    held: RefCell<BTreeMap<RaftGroupId, VecDeque<HeldAppend>>>,
    pub(super) held_bytes: Cell<usize>,
    next_number: Cell<u64>,
    device: Semaphore,
    /// When the device got the runs that it has not done yet.
    writing_since: RefCell<BTreeMap<u64, Mono>>,
    /// Groups that may be referred to.
    referenced: RefCell<BTreeSet<RaftGroupId>>,
    bytes_since_checkpoints: Cell<u64>,
}

impl Bypass {
    pub(super) fn new(referenced: BTreeSet<RaftGroupId>) -> Bypass {
        Bypass {
            is_enabled: Cell::new(false),
            held: RefCell::default(),
            held_bytes: Cell::new(0),
            next_number: Cell::new(0),
            device: Semaphore::new(BYPASS_BYTES_IN_FLIGHT_MAX),
            writing_since: RefCell::default(),
            referenced: RefCell::new(referenced),
            bytes_since_checkpoints: Cell::new(0),
        }
    }

    pub(super) fn holds(&self, raft_group: RaftGroupId) -> bool {
        self.held.borrow().contains_key(&raft_group)
    }

    pub(super) fn holds_any(&self) -> bool {
        !self.held.borrow().is_empty()
    }

    pub(super) fn hold(&self, append: Append, is_waiting: bool) -> u64 {
        let number = self.next_number.replace(self.next_number.get() + 1);
        let bytes = append.frames.iter().map(|frame| frame_bytes(frame.payload.len())).sum();
        self.held_bytes.set(self.held_bytes.get() + bytes);
        let mut held = self.held.borrow_mut();
        held.entry(append.purpose.raft_group()).or_default().push_back(HeldAppend {
            number,
            append,
            bytes,
            is_waiting,
        });
        number
    }

    /// The next append of a group that may go to the journal.
    fn release(&self, raft_group: RaftGroupId) -> Option<Append> {
        let mut held = self.held.borrow_mut();
        let queue = held.get_mut(&raft_group)?;
        let first = queue.pop_front_if(|first| !first.is_waiting)?;
        if queue.is_empty() {
            held.remove(&raft_group);
        }
        self.held_bytes.set(self.held_bytes.get() - first.bytes);
        Some(first.append)
    }

    /// Ends an append's wait; its batches at these spots become references.
    fn complete(&self, raft_group: RaftGroupId, number: u64, locations: &[(u64, BatchLocation)]) {
        let mut held = self.held.borrow_mut();
        let queue = held.get_mut(&raft_group).into_iter().flatten();
        let Some(one) = queue.into_iter().find(|one| one.number == number) else { return };
        one.is_waiting = false;
        let mut locations = locations.iter().peekable();
        for frame in one.append.frames.iter_mut().filter(|frame| frame.kind == FrameKind::Batch) {
            if let Some((_, location)) = locations.next_if(|(index, _)| *index == frame.index) {
                (frame.kind, frame.payload) =
                    (FrameKind::Reference, Reference::encode(*location, &frame.payload));
            }
        }
    }

    /// Drops what is held of a group.
    pub(super) fn forget(&self, raft_group: RaftGroupId) {
        let queue = self.held.borrow_mut().remove(&raft_group);
        let bytes: usize = queue.iter().flatten().map(|one| one.bytes).sum();
        self.held_bytes.set(self.held_bytes.get() - bytes);
    }
}

impl<B: IoBackend> ShardLog<B> {
    /// Says that the directory has the feature: from now on long runs are written once.
    pub(crate) fn enable_bypass(&self) {
        self.bypass.is_enabled.set(true);
    }

    /// The run of a Ready's batches, if they are one.
    pub(super) fn plan_bypass(&self, log: &RaftGroupLog<B>, write: &Write) -> Option<BypassWrite<B>> {
        let (segments, first) = (log.segments()?, write.entries.first()?.index.0);
        segments.replace_from(first);
        let bytes_min = self.spec.limits.journal_bypass_bytes_min;
        let batches = write.entries.iter().filter(|entry| entry.kind == EntryKind::Batch);
        let bytes = batches
            .clone()
            .map(|entry| entry.data.len())
            .filter(|bytes| *bytes >= bytes_min / BATCH_MIN_DIVISOR);
        let is_large = self.bypass.is_enabled.get() && bytes_min > 0 && bytes.sum::<usize>() >= bytes_min;
        if is_large || segments.is_tracking_uncommitted() {
            segments.track_uncommitted(batches.map(BatchRef::of));
        }
        if !is_large || self.closing.get() || self.is_full() {
            return None;
        }
        if self.referenced_bytes() >= self.journal_bytes() {
            self.checkpoint_referenced();
            return None;
        }
        segments.plan_bypass(first, bytes_min / BATCH_MIN_DIVISOR)
    }

    /// Bytes of all batches that the journal refers to; groups that have none any more are not asked again.
    fn referenced_bytes(&self) -> u64 {
        let mut sum = 0;
        self.bypass.referenced.borrow_mut().retain(|raft_group| {
            let bytes =
                self.raft_group(*raft_group).and_then(|log| log.segments().map(Segments::referenced_bytes));
            sum += bytes.unwrap_or(0);
            bytes > Some(0)
        });
        sum
    }

    fn checkpoint_referenced(&self) {
        self.bypass.bytes_since_checkpoints.set(0);
        self.bypass.referenced.borrow().iter().for_each(|raft_group| self.checkpoint_soon(*raft_group));
    }

    /// Writes a run, and its append behind it.
    pub(super) fn begin_bypass(&self, run: BypassWrite<B>, append: Append) {
        let (raft_group, bypass) = (append.purpose.raft_group(), &self.bypass);
        let log = self.raft_group(raft_group).expect("a group that is written to is here");
        let this = self.this.upgrade().expect("it is borrowed");
        let number = bypass.hold(append, true);
        bypass.referenced.borrow_mut().insert(raft_group);
        bypass.bytes_since_checkpoints.set(bypass.bytes_since_checkpoints.get() + run.bytes() as u64);
        if bypass.bytes_since_checkpoints.get() >= self.journal_bytes() / CHECKPOINT_INTERVAL_DIVISOR {
            self.checkpoint_referenced();
        }
        drop(self.backend.spawn(async move { this.write_bypass(&log, number, run).await }));
    }

    async fn write_bypass(&self, log: &RaftGroupLog<B>, number: u64, run: BypassWrite<B>) {
        let (segments, bypass) = (log.segments().expect("only partitions have runs"), &self.bypass);
        let (locations, bytes) = (run.locations.clone(), run.bytes() as u64);
        let permit = bypass.device.acquire(run.bytes()).await;
        // Copying takes long: whoever was just told of an ack goes first.
        self.backend.yield_now().await;
        bypass.writing_since.borrow_mut().insert(number, self.backend.now());
        let written = segments.write_bypass(&self.backend, run).await;
        bypass.writing_since.borrow_mut().remove(&number);
        drop(permit);
        match written {
            Ok(()) => {
                bypass.complete(log.raft_group(), number, &locations);
                self.bump(|stats| {
                    stats.segment_flush_bytes += bytes;
                    stats.bypass_bytes +=
                        locations.iter().map(|(_, location)| location.referenced_bytes()).sum::<u64>();
                });
            }
            // The journal has its room for good.
            Err(error) if error.code == Code::DiskFull => bypass.complete(log.raft_group(), number, &[]),
            Err(error) => return self.journal.fail(error),
        }
        while let Some(append) = bypass.release(log.raft_group()) {
            self.queue(append);
            self.journal.expedite();
        }
        self.close_journal_when_free();
    }

    /// Waits until all that is held now has gone to the journal, or the log closes.
    pub(super) async fn wait_released(&self) {
        let next = self.bypass.next_number.get();
        let waits =
            || self.bypass.held.borrow().values().flat_map(VecDeque::front).any(|first| first.number < next);
        while waits() && !self.closing.get() {
            self.capacity_freed.notified().await;
        }
    }

    /// How long the device has been busy with one write that acks wait for.
    pub fn writing_for(&self) -> Duration {
        let since = self.bypass.writing_since.borrow().values().min().copied();
        since.map_or(Duration::ZERO, |since| self.backend.now().since(since)).max(self.journal.writing_for())
    }

    /// Lets go of a group's segments below an offset: see [`Segments::trim`]. Files that the journal refers to go once it does no
    /// more, and this waits for them.
    ///
    /// # Errors
    /// What the filesystem says.
    pub async fn trim(&self, log: &Rc<RaftGroupLog<B>>, to: Offset) -> Result<()> {
        let Some(segments) = log.segments() else { return Ok(()) };
        let before = segments.segments();
        segments.trim(&self.backend, to).await?;
        self.bump(|stats| stats.segments_deleted += before.saturating_sub(segments.segments()) as u64);
        while let Some(index) = segments.deferred_delete_index()
            && self.checkpointed_up_to(log, index).await
        {
            segments.trim(&self.backend, to).await?;
        }
        Ok(())
    }

    /// Has a checkpoint written as soon as an index is applied, and waits until it is durable; false when that will not be.
    pub async fn checkpointed_up_to(&self, log: &RaftGroupLog<B>, index: u64) -> bool {
        while log.checkpoint_index() < index {
            if self.closing.get() || log.is_removed() {
                return false;
            }
            if log.state().start.index.0 >= index {
                self.checkpoint_soon(log.raft_group());
            }
            self.backend.sleep(CHECKPOINT_POLL_INTERVAL).await;
        }
        true
    }
}
