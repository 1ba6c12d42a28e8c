//! Writing once: a long run of batches goes to its segment file, durably, and then the journal gets references in their place.
//! Until then all appends of that group are held, in order; those of others are not. What the journal refers to is bounded, for
//! a start reads it back.

use super::ShardLog;
use super::appends::Append;
use crate::journal::{FrameKind, frame_bytes};
use crate::raft_group_log::RaftGroupLog;
use crate::reference::{Reference, Spot};
use crate::segment::{BatchRef, Gate, Run, Segments};
use flumen_io::{IoBackend, Mono};
use flumen_model::node::limits::RUN_BYTES_IN_FLIGHT_MAX;
use flumen_model::{Code, Offset, RaftGroupId, Result};
use flumen_replication::{EntryKind, Write};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

/// A batch counts for a run with one part in so many of it: the ends of smaller ones would be much of them.
const BATCH_PART: usize = 4;
/// Groups that are referred to get checkpoints whenever one part in so many of the journal's size was written once.
const CHECKPOINT_PART: u64 = 4;
/// How often a deletion looks whether the checkpoint has come that it waits for.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// An append that waits for its run, or behind one that does.
struct Held {
    number: u64,
    append: Append,
    /// Of its frames as they came.
    bytes: usize,
    is_waiting: bool,
}

/// One shard's runs.
pub(super) struct Once {
    /// The directory has the feature.
    pub(super) is_on: Cell<bool>,
    held: RefCell<BTreeMap<RaftGroupId, VecDeque<Held>>>,
    pub(super) held_bytes: Cell<usize>,
    next_number: Cell<u64>,
    device: Gate,
    /// When the device got the runs that it has not done yet.
    writing_since: RefCell<BTreeMap<u64, Mono>>,
    /// Groups that may be referred to.
    referred: RefCell<BTreeSet<RaftGroupId>>,
    bytes_since_checkpoints: Cell<u64>,
}

impl Once {
    pub(super) fn new(referred: BTreeSet<RaftGroupId>) -> Once {
        Once {
            is_on: Cell::new(false),
            held: RefCell::default(),
            held_bytes: Cell::new(0),
            next_number: Cell::new(0),
            device: Gate::new(RUN_BYTES_IN_FLIGHT_MAX),
            writing_since: RefCell::default(),
            referred: RefCell::new(referred),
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
        held.entry(append.what.raft_group()).or_default().push_back(Held {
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
        let line = held.get_mut(&raft_group)?;
        let first = line.pop_front_if(|first| !first.is_waiting)?;
        if line.is_empty() {
            held.remove(&raft_group);
        }
        self.held_bytes.set(self.held_bytes.get() - first.bytes);
        Some(first.append)
    }

    /// Ends an append's wait; its batches at these spots become references.
    fn landed(&self, raft_group: RaftGroupId, number: u64, spots: &[(u64, Spot)]) {
        let mut held = self.held.borrow_mut();
        let line = held.get_mut(&raft_group).into_iter().flatten();
        let Some(one) = line.into_iter().find(|one| one.number == number) else { return };
        one.is_waiting = false;
        let mut spots = spots.iter().peekable();
        for frame in one.append.frames.iter_mut().filter(|frame| frame.kind == FrameKind::Batch) {
            if let Some((_, spot)) = spots.next_if(|(index, _)| *index == frame.index) {
                (frame.kind, frame.payload) =
                    (FrameKind::Reference, Reference::encode(*spot, &frame.payload));
            }
        }
    }

    /// Drops what is held of a group.
    pub(super) fn forget(&self, raft_group: RaftGroupId) {
        let line = self.held.borrow_mut().remove(&raft_group);
        let bytes: usize = line.iter().flatten().map(|one| one.bytes).sum();
        self.held_bytes.set(self.held_bytes.get() - bytes);
    }
}

impl<B: IoBackend> ShardLog<B> {
    /// Says that the directory has the feature: from now on long runs are written once.
    pub(crate) fn write_once(&self) {
        self.once.is_on.set(true);
    }

    /// The run of a Ready's batches, if they are one.
    pub(super) fn plan_run(&self, log: &RaftGroupLog<B>, write: &Write) -> Option<Run<B>> {
        let (segments, first) = (log.segments()?, write.entries.first()?.index.0);
        segments.replace_from(first);
        let bytes_min = self.spec.limits.write_once_bytes_min;
        let batches = write.entries.iter().filter(|entry| entry.kind == EntryKind::Batch);
        let bytes =
            batches.clone().map(|entry| entry.data.len()).filter(|bytes| *bytes >= bytes_min / BATCH_PART);
        let is_long = self.once.is_on.get() && bytes_min > 0 && bytes.sum::<usize>() >= bytes_min;
        if is_long || segments.is_foreseeing() {
            segments.foresee(batches.map(BatchRef::of));
        }
        if !is_long || self.closing.get() || self.is_full() {
            return None;
        }
        if self.referred_bytes() >= self.journal_bytes() {
            self.checkpoint_referred();
            return None;
        }
        segments.plan_run(first, bytes_min / BATCH_PART)
    }

    /// Bytes of all batches that the journal refers to; groups that have none any more are not asked again.
    fn referred_bytes(&self) -> u64 {
        let mut sum = 0;
        self.once.referred.borrow_mut().retain(|raft_group| {
            let bytes =
                self.raft_group(*raft_group).and_then(|log| log.segments().map(Segments::referred_bytes));
            sum += bytes.unwrap_or(0);
            bytes > Some(0)
        });
        sum
    }

    fn checkpoint_referred(&self) {
        self.once.bytes_since_checkpoints.set(0);
        self.once.referred.borrow().iter().for_each(|raft_group| self.checkpoint_soon(*raft_group));
    }

    /// Writes a run, and its append behind it.
    pub(super) fn begin_run(&self, run: Run<B>, append: Append) {
        let (raft_group, once) = (append.what.raft_group(), &self.once);
        let log = self.raft_group(raft_group).expect("a group that is written to is here");
        let this = self.this.upgrade().expect("it is borrowed");
        let number = once.hold(append, true);
        once.referred.borrow_mut().insert(raft_group);
        once.bytes_since_checkpoints.set(once.bytes_since_checkpoints.get() + run.bytes() as u64);
        if once.bytes_since_checkpoints.get() >= self.journal_bytes() / CHECKPOINT_PART {
            self.checkpoint_referred();
        }
        drop(self.backend.spawn(async move { this.write_run(&log, number, run).await }));
    }

    async fn write_run(&self, log: &RaftGroupLog<B>, number: u64, run: Run<B>) {
        let (segments, once) = (log.segments().expect("only partitions have runs"), &self.once);
        let (spots, bytes) = (run.spots.clone(), run.bytes() as u64);
        let permit = once.device.enter(run.bytes()).await;
        // Copying takes long: whoever was just told of an ack goes first.
        self.backend.yield_now().await;
        once.writing_since.borrow_mut().insert(number, self.backend.now());
        let written = segments.write_run(&self.backend, run).await;
        once.writing_since.borrow_mut().remove(&number);
        drop(permit);
        match written {
            Ok(()) => {
                once.landed(log.raft_group(), number, &spots);
                self.bump(|stats| {
                    stats.segment_flush_bytes += bytes;
                    stats.written_once_bytes +=
                        spots.iter().map(|(_, spot)| spot.referred_bytes()).sum::<u64>();
                });
            }
            // The journal has its room for good.
            Err(error) if error.code == Code::DiskFull => once.landed(log.raft_group(), number, &[]),
            Err(error) => return self.journal.fail(error),
        }
        while let Some(append) = once.release(log.raft_group()) {
            self.queue(append);
            self.journal.hurry();
        }
        self.close_journal_when_free();
    }

    /// Waits until all that is held now has gone to the journal, or the log closes.
    pub(super) async fn released(&self) {
        let next = self.once.next_number.get();
        let waits =
            || self.once.held.borrow().values().flat_map(VecDeque::front).any(|first| first.number < next);
        while waits() && !self.closing.get() {
            self.room.notified().await;
        }
    }

    /// How long the device has been busy with one write that acks wait for.
    pub fn writing_for(&self) -> Duration {
        let since = self.once.writing_since.borrow().values().min().copied();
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
        while let Some(index) = segments.last_spared()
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
            self.backend.sleep(LOOK_AGAIN).await;
        }
        true
    }
}
