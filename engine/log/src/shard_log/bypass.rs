//! Journal bypass: large batches are written durably to their segment file, and the journal then gets only
//! references to them. Until then, later appends of the same Raft group are held in order; other Raft groups
//! are unaffected. The referenced bytes are capped at the journal's size, because recovery reads them back.

use super::ShardLog;
use super::appends::Append;
use crate::journal::{FrameKind, frame_bytes};
use crate::raft_group_log::RaftGroupLog;
use crate::reference::{BatchLocation, Reference};
use crate::segment::{BatchRef, BypassWrite};
use crate::semaphore::Semaphore;
use flumen_io::{IoBackend, Mono};
use flumen_model::node::limits::{BLOCK_BYTES, BYPASS_BYTES_IN_FLIGHT_MAX};
use flumen_model::{Offset, RaftGroupId, Result};
use flumen_replication::{EntryKind, Write};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

/// A batch counts toward the bypass threshold only if it has at least 1/n of it. For smaller batches, the
/// head and tail that stay in the journal would be a large fraction.
const BATCH_MIN_DIVISOR: usize = 4;
/// The referenced partitions are checkpointed each time 1/n of the journal's size has bypassed it.
const CHECKPOINT_INTERVAL_DIVISOR: u64 = 4;
/// With more than this waiting for bypass writes, slices would limit the throughput, so the writes are whole.
const SLICED_BACKLOG_BYTES_MAX: usize = 2 << 20;
const SLICE_BYTES: usize = 128 << 10;
/// How often a deletion polls for the checkpoint that it is waiting for.
const CHECKPOINT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// An append that is waiting for its bypass write, or is queued behind one that is.
struct HeldAppend {
    number: u64,
    append: Append,
    /// The original size of its frames.
    bytes: usize,
    is_waiting: bool,
}

/// The journal-bypass state of one shard.
pub(super) struct Bypass {
    /// The data directory has the journal-bypass feature.
    pub(super) is_enabled: Cell<bool>,
    /// The shard's record bytes after the last write that was large enough.
    pub(super) wanted_at: Cell<u64>,
    held: RefCell<BTreeMap<RaftGroupId, VecDeque<HeldAppend>>>,
    pub(super) held_bytes: Cell<usize>,
    next_number: Cell<u64>,
    device: Semaphore,
    /// The submission times of the bypass writes in flight.
    writing_since: RefCell<BTreeMap<u64, Mono>>,
    /// The end of the last bypass write; `None` while one is in flight.
    idle_since: Cell<Option<Mono>>,
    /// The Raft groups of the writes that are made in slices.
    sliced: RefCell<BTreeMap<u64, RaftGroupId>>,
    /// The Raft groups that may have referenced batches.
    referenced: RefCell<BTreeSet<RaftGroupId>>,
    bytes_since_checkpoints: Cell<u64>,
}

impl Bypass {
    pub(super) fn new(referenced: BTreeSet<RaftGroupId>) -> Bypass {
        Bypass {
            is_enabled: Cell::new(false),
            wanted_at: Cell::new(0),
            held: RefCell::default(),
            held_bytes: Cell::new(0),
            next_number: Cell::new(0),
            device: Semaphore::new(BYPASS_BYTES_IN_FLIGHT_MAX),
            writing_since: RefCell::default(),
            idle_since: Cell::new(None),
            sliced: RefCell::default(),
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

    /// Releases a Raft group's next held append, if it is ready for the journal.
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

    /// Marks an append as ready, and replaces its batches at these locations with references.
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

    /// Drops a Raft group's held appends.
    pub(super) fn forget(&self, raft_group: RaftGroupId) {
        let queue = self.held.borrow_mut().remove(&raft_group);
        let bytes: usize = queue.iter().flatten().map(|one| one.bytes).sum();
        self.held_bytes.set(self.held_bytes.get() - bytes);
    }
}

impl<B: IoBackend> ShardLog<B> {
    /// Enables the journal bypass. The data directory must have the feature.
    pub(crate) fn enable_bypass(&self) {
        self.bypass.is_enabled.set(true);
    }

    /// Plans a bypass write for the batches of a `Ready`, if they qualify.
    pub(super) fn plan_bypass(&self, log: &RaftGroupLog<B>, write: &Write) -> Option<BypassWrite<B>> {
        let segments = log.segments()?;
        let first = write.entries.first()?.index.0;

        // Any write may replace uncommitted entries, so this precedes the checks of its size.
        segments.bypass().replace_from(first);

        let bytes_min = self.spec.limits.journal_bypass_bytes_min;
        let batches = write.entries.iter().filter(|entry| entry.kind == EntryKind::Batch);
        let bytes = batches
            .clone()
            .map(|entry| entry.data.len())
            .filter(|bytes| *bytes >= bytes_min / BATCH_MIN_DIVISOR);
        let is_large = self.bypass.is_enabled.get() && bytes_min > 0 && bytes.sum::<usize>() >= bytes_min;

        // A batch's position depends on all batches before it, so small ones are tracked after a large one
        // too.
        if is_large || segments.bypass().is_tracking_uncommitted() {
            segments.bypass().track_uncommitted(batches.map(BatchRef::of));
        }
        if !is_large || self.closing.get() || self.is_full() {
            return None;
        }
        self.bypass.wanted_at.set(self.stats.get().record_bytes);

        // Recovery reads all referenced bytes back. At the limit, batches take the journal until checkpoints
        // have ended some references.
        if self.referenced_bytes() >= self.journal_bytes() {
            self.checkpoint_referenced();
            return None;
        }
        segments.bypass().plan_bypass(first, bytes_min / BATCH_MIN_DIVISOR)
    }

    /// The total size of the referenced batches. It also drops the Raft groups without references from the
    /// set.
    fn referenced_bytes(&self) -> u64 {
        let mut sum = 0;
        self.bypass.referenced.borrow_mut().retain(|raft_group| {
            let bytes = self
                .raft_group(*raft_group)
                .and_then(|log| log.segments().map(|segments| segments.bypass().referenced_bytes()));
            sum += bytes.unwrap_or(0);
            bytes > Some(0)
        });
        sum
    }

    fn checkpoint_referenced(&self) {
        self.bypass.bytes_since_checkpoints.set(0);
        self.bypass.referenced.borrow().iter().for_each(|raft_group| self.checkpoint_soon(*raft_group));
    }

    /// Starts a bypass write, and holds its append until the write completes.
    pub(super) fn begin_bypass(&self, mut run: BypassWrite<B>, append: Append) {
        let raft_group = append.purpose.raft_group();
        let bypass = &self.bypass;
        let log = self.raft_group(raft_group).expect("a Raft group that is written to exists");
        let this = self.this.upgrade().expect("the log is alive while it is borrowed");
        let number = bypass.hold(append, true);

        // Small appends would wait behind one large write on the device. They can pass between slices.
        if self.open_files.scheduler.has_small_appends(self.backend.recent())
            && bypass.held_bytes.get() <= SLICED_BACKLOG_BYTES_MAX
        {
            let slice_bytes = (run.bytes() / 2).next_multiple_of(BLOCK_BYTES).min(SLICE_BYTES);
            run.slice_bytes = Some(slice_bytes);
            run.slice_pause = self.bypass_delay() / run.bytes().div_ceil(slice_bytes) as u32;
            bypass.sliced.borrow_mut().insert(number, raft_group);
        }

        // These batches hardly fill the journal, so its own checkpoints would end the references too late.
        bypass.idle_since.set(None);
        bypass.referenced.borrow_mut().insert(raft_group);
        bypass.bytes_since_checkpoints.set(bypass.bytes_since_checkpoints.get() + run.bytes() as u64);
        if bypass.bytes_since_checkpoints.get() >= self.journal_bytes() / CHECKPOINT_INTERVAL_DIVISOR {
            self.checkpoint_referenced();
        }

        drop(self.backend.spawn(async move { this.write_bypass(&log, number, run).await }));
    }

    /// The time over which to spread the next write. It is a part of the time without any, so a producer that
    /// waits for each ack loses little, and delays never add up to a backlog.
    fn bypass_delay(&self) -> Duration {
        let idle =
            self.bypass.idle_since.get().map_or(Duration::ZERO, |since| self.backend.now().since(since));
        (idle * 3 / 4).min(Duration::from_millis(self.spec.limits.journal_bypass_delay_ms_max))
    }

    async fn write_bypass(&self, log: &RaftGroupLog<B>, number: u64, run: BypassWrite<B>) {
        let segments = log.segments().expect("only partitions bypass the journal");
        let bypass = &self.bypass;
        let locations = run.locations.clone();
        let bytes = run.bytes() as u64;
        let permit = bypass.device.acquire(run.bytes()).await;
        // The copy takes time, so tasks that were just woken to send acks run first.
        self.backend.yield_now().await;
        bypass.writing_since.borrow_mut().insert(number, self.backend.now());
        let written = segments.bypass().write_bypass(&self.backend, run).await;
        bypass.writing_since.borrow_mut().remove(&number);
        bypass.sliced.borrow_mut().remove(&number);
        drop(permit);
        if bypass.writing_since.borrow().is_empty() {
            bypass.idle_since.set(Some(self.backend.now()));
        }
        match written {
            Ok(Some(buffer)) => {
                let at = |position: u64| (position - locations[0].1.position) as usize;
                let batches = locations
                    .iter()
                    .map(|(index, one)| ((log.raft_group(), *index), at(one.position)..at(one.end())));
                self.journal.written.borrow_mut().add(
                    bytes as usize + BLOCK_BYTES,
                    &Vec::from_iter(batches),
                    || buffer,
                );
                bypass.complete(log.raft_group(), number, &locations);
                self.bump(|stats| {
                    stats.segment_flush_bytes += bytes;
                    stats.bypass_bytes +=
                        locations.iter().map(|(_, location)| location.referenced_bytes()).sum::<u64>();
                });
            }
            // Fall back to the journal, whose space is preallocated.
            Ok(None) => bypass.complete(log.raft_group(), number, &[]),
            Err(error) => return self.journal.fail(log.label().annotate(error)),
        }
        while let Some(append) = bypass.release(log.raft_group()) {
            self.queue(append);
            self.journal.expedite();
        }
        self.close_journal_when_free();
    }

    /// Waits until all currently held appends have been passed to the journal, or the log closes.
    pub(super) async fn wait_released(&self) {
        let next = self.bypass.next_number.get();
        let waits =
            || self.bypass.held.borrow().values().flat_map(VecDeque::front).any(|first| first.number < next);
        while waits() && !self.closing.get() {
            self.capacity_freed.notified().await;
        }
    }

    /// Whether appends of a partition wait for a bypass write.
    pub fn is_bypassing(&self, log: &RaftGroupLog<B>) -> bool {
        self.bypass.holds(log.raft_group())
    }

    /// Whether that write gives way to small appends, so that its duration says nothing about the drive.
    pub fn is_writing_slices(&self, log: &RaftGroupLog<B>) -> bool {
        self.bypass.sliced.borrow().values().any(|raft_group| *raft_group == log.raft_group())
    }

    /// How long the oldest write that acks are waiting for has been in flight.
    pub fn writing_for(&self) -> Duration {
        let since = self.bypass.writing_since.borrow().values().min().copied();
        since.map_or(Duration::ZERO, |since| self.backend.now().since(since)).max(self.journal.writing_for())
    }

    /// Deletes a partition's segments below an offset; see
    /// [`Retention::trim`](crate::segment::Retention::trim). For files that the journal references, it waits
    /// until a checkpoint ends the references.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn trim(&self, log: &Rc<RaftGroupLog<B>>, to: Offset) -> Result<()> {
        let Some(segments) = log.segments() else { return Ok(()) };
        self.trim_unreferenced(log, to).await?;
        while let Some(index) = segments.retention().deferred_delete_index()
            && self.checkpointed_up_to(log, index).await
        {
            segments.retention().trim(&self.backend, to).await?;
        }
        Ok(())
    }

    /// Requests a checkpoint once `index` is applied, and waits until it is durable. Returns false if the log
    /// closes or the Raft group is removed first.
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
