//! The append path: queues each append in its Raft group's order, tracks its purpose, and reports it once it
//! is durable.

use super::{LogEvents, ShardLog};
use crate::frames;
use crate::journal::{Durable, Frame};
use crate::raft_group_log::RaftGroupLog;
use flumen_io::IoBackend;
use flumen_model::{Offset, RaftGroupId, Result};
use flumen_replication::{EntryKind, HardState, SnapshotPoint, Write};
use std::rc::Rc;

/// The purpose of one journal append.
pub(super) enum AppendPurpose {
    Ready {
        raft_group: RaftGroupId,
        number: u64,
        /// The indexes of its first and last entry.
        indexes: Option<(u64, u64)>,
        /// It has only batches and the commit index of a partition with other voters.
        is_replicated: bool,
    },
    Part {
        raft_group: RaftGroupId,
    },
    Checkpoint {
        raft_group: RaftGroupId,
        point: SnapshotPoint,
    },
    /// A reset: the Raft group's earlier frames are invalid, and its log starts after this index.
    Reset {
        raft_group: RaftGroupId,
        index: u64,
    },
    /// Uncommitted entries that are written a second time, with their first and last index.
    Rewritten {
        raft_group: RaftGroupId,
        indexes: Option<(u64, u64)>,
    },
}

impl AppendPurpose {
    pub(super) fn raft_group(&self) -> RaftGroupId {
        match self {
            AppendPurpose::Ready { raft_group, .. }
            | AppendPurpose::Part { raft_group }
            | AppendPurpose::Checkpoint { raft_group, .. }
            | AppendPurpose::Reset { raft_group, .. }
            | AppendPurpose::Rewritten { raft_group, .. } => *raft_group,
        }
    }
}

/// The frames of one atomic append, all for one Raft group.
pub(super) struct Append<Frames = Vec<Frame>> {
    pub(super) frames: Frames,
    /// It does not trigger a journal write.
    pub(super) is_lazy: bool,
    pub(super) purpose: AppendPurpose,
    /// A second purpose of the same append.
    pub(super) also: Option<AppendPurpose>,
}

impl Append {
    pub(super) fn new(frames: Vec<Frame>, purpose: AppendPurpose) -> Append {
        Append { frames, is_lazy: false, purpose, also: None }
    }
}

/// The first and the last index of a write's entries.
pub(super) fn indexes(write: &Write) -> Option<(u64, u64)> {
    Some((write.entries.first()?.index.0, write.entries.last()?.index.0))
}

impl<B: IoBackend> ShardLog<B> {
    /// Queues the frames of one `Ready` as one atomic append. If it needs no fsync, it is written with the
    /// next write or the idle mark.
    ///
    /// # Panics
    /// If it has a snapshot point: use [`ShardLog::install`] for that.
    pub fn write(&self, log: &RaftGroupLog<B>, number: u64, write: &Write) {
        assert!(write.point.is_none(), "a write with a snapshot point goes through install");
        let raft_group = log.raft_group();

        // Other replicas can restore batches and a commit index, but not a vote. Only a write without one may
        // wait for a late mark. The comparison needs the hard state from before this write.
        let ballot = |state: HardState| (state.term, state.vote);
        let is_replicated = !raft_group.is_state()
            && Self::has_other_voters(log)
            && write.hard_state.is_none_or(|new| ballot(new) == ballot(log.state().hard_state))
            && write.entries.iter().all(|entry| entry.kind == EntryKind::Batch);
        if let Some(hard_state) = write.hard_state {
            log.set_hard_state(hard_state);
        }

        let batches = write.entries.iter().filter(|entry| entry.kind == EntryKind::Batch);
        if let bytes @ 1.. = batches.map(|entry| entry.data.len() as u64).sum::<u64>() {
            self.bump(|stats| {
                stats.record_writes += 1;
                stats.record_bytes += bytes;
            });
        }

        let ready = AppendPurpose::Ready { raft_group, number, indexes: indexes(write), is_replicated };
        let frames = frames::of_write(raft_group, write);
        let is_lazy = !write.must_sync;
        match self.plan_bypass(log, write) {
            Some(run) => self.begin_bypass(run, Append::new(frames.collect(), ready)),
            // Recovery replays in journal order, so this must not overtake an append that waits for its
            // bypass write.
            None if self.bypass.holds(raft_group) => {
                self.append(Append { is_lazy, ..Append::new(frames.collect(), ready) })
            }
            None => self.queue(Append { frames, is_lazy, purpose: ready, also: None }),
        }
    }

    /// Queues an append after all earlier ones of its Raft group.
    pub(super) fn append(&self, append: Append) {
        if self.bypass.holds(append.purpose.raft_group()) {
            self.bypass.hold(append, false);
        } else {
            self.queue(append);
        }
    }

    /// Passes an append to the journal.
    pub(super) fn queue(
        &self,
        Append { frames, is_lazy, purpose, also }: Append<impl IntoIterator<Item = Frame>>,
    ) {
        let ticket = match purpose {
            _ if !is_lazy => self.journal.append(frames),
            AppendPurpose::Ready { is_replicated: true, .. } => self.journal.append_deferred(frames),
            _ => self.journal.append_lazy(frames),
        };
        let mut in_flight = self.in_flight.borrow_mut();
        debug_assert!(
            in_flight.back().is_none_or(|(last, _)| *last < ticket),
            "appends are tracked in ticket order"
        );
        in_flight.push_back((ticket, purpose));
        if let Some(also) = also {
            in_flight.push_back((ticket, also));
        }
    }

    /// Waits until all currently queued appends are durable, or the log closes.
    pub async fn written(&self) {
        self.wait_released().await;
        self.journal.end_deferral();
        let last = self.in_flight.borrow().back().map(|(ticket, _)| *ticket);
        while self.in_flight.borrow().front().is_some_and(|(first, _)| Some(*first) <= last)
            && !self.closing.get()
        {
            self.capacity_freed.notified().await;
        }
    }

    /// Runs [`Retention::trim`](crate::segment::Retention::trim) once the commit of that log start offset is
    /// durable. After a crash the replica would otherwise miss files that it believes to need, and report
    /// them as corrupt.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn trim_unreferenced(&self, log: &RaftGroupLog<B>, to: Offset) -> Result<()> {
        let (Some(segments), raft_group) = (log.segments(), log.raft_group()) else { return Ok(()) };
        let is_queued =
            || self.in_flight.borrow().iter().any(|(_, purpose)| purpose.raft_group() == raft_group);
        if Self::has_other_voters(log) && (self.bypass.holds(raft_group) || is_queued()) {
            self.written().await;
            if self.closing.get() {
                return Ok(());
            }
        }
        segments.retention().trim(&self.backend, to).await
    }

    /// Runs the journal writer until [`ShardLog::close`]. An error means that a write failed: the log is
    /// poisoned, nothing more is acknowledged, and the process must exit.
    pub async fn run_writer(&self, events: Rc<dyn LogEvents>) -> Result<()> {
        let mut readys = Vec::new();
        let mut record_bytes = 0;
        let on_durable = |durable: Durable| {
            self.on_durable(&durable, &*events, &mut readys);
            events.durable(&readys);
            readys.clear();
            // Only records count, or background work would give way to its own checkpoints.
            let before = std::mem::replace(&mut record_bytes, self.stats.get().record_bytes);
            if record_bytes > before {
                self.open_files.scheduler.on_append(
                    record_bytes - before,
                    durable.took,
                    self.backend.recent(),
                );
            }
            self.removal.set(self.removal.get().filter(|ticket| *ticket > durable.up_to));
            self.capacity_freed.notify_all();
        };
        self.journal.run_writer_with(on_durable, || self.last_write.borrow().is_redundant(&*events)).await
    }

    fn on_durable(&self, durable: &Durable, events: &dyn LogEvents, readys: &mut Vec<(RaftGroupId, u64)>) {
        self.last_write.borrow_mut().begin(self.removal.get().is_some());
        loop {
            // The borrow ends before the callback below, which runs the engine's code.
            let next = {
                let mut in_flight = self.in_flight.borrow_mut();
                if in_flight.front().is_none_or(|&(ticket, _)| ticket > durable.up_to) {
                    break;
                }
                in_flight.pop_front().expect("the front was just checked").1
            };
            self.last_write.borrow_mut().add(&next);

            // Only now is the file of an append known. Its Raft group may have been removed meanwhile.
            match next {
                AppendPurpose::Ready { raft_group, number, indexes, .. } => {
                    self.touch(raft_group, durable.file_seq, indexes);
                    readys.push((raft_group, number));
                }
                AppendPurpose::Part { raft_group } => {
                    self.touch(raft_group, durable.file_seq, None);
                    if let Some(log) = self.raft_group(raft_group) {
                        log.part_durable(durable.file_seq);
                    }
                }
                AppendPurpose::Checkpoint { raft_group, point } => {
                    self.touch(raft_group, durable.file_seq, None);
                    if let Some(log) = self.raft_group(raft_group) {
                        log.checkpointed(durable.file_seq, point.index.0);
                    }
                    self.bump(|stats| stats.checkpoints += 1);
                    events.checkpointed(raft_group, point);
                    self.checkpoint_wake.notify_all();
                }
                // The reset voids all earlier entries, so no file is kept for them. It has a checkpoint in
                // the same append.
                AppendPurpose::Reset { raft_group, index } => {
                    if let Some(log) = self.raft_group(raft_group) {
                        log.replaced_from(0);
                        self.touch(raft_group, durable.file_seq, None);
                        log.checkpointed(durable.file_seq, index);
                    }
                    self.checkpoint_wake.notify_all();
                }
                AppendPurpose::Rewritten { raft_group, indexes } => {
                    self.touch(raft_group, durable.file_seq, indexes)
                }
            }
        }

        // This write may have replaced the entries that pin the oldest file, or have taken a free file.
        if self.awaits_commits.get() || self.journal.free_files() < self.free_files_wanted() {
            self.checkpoint_wake.notify_all();
        }
    }

    fn touch(&self, raft_group: RaftGroupId, file_seq: u64, indexes: Option<(u64, u64)>) {
        let Some(log) = self.raft_group(raft_group) else { return };
        if let Some((first, _)) = indexes {
            log.replaced_from(first);
        }
        if log.touched(file_seq, indexes.map_or(0, |(_, last)| last)) {
            self.by_file.borrow_mut().entry(file_seq).or_default().push(raft_group);
        }
    }
}
