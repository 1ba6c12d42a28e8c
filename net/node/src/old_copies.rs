//! The check that a member does not run on an old copy of its data, which has forgotten records and votes.
//! Each node reports its journals' positions in its heartbeats, and the others return them when it restarts.
//! `docs/development/safety.md` has the argument.

mod evidence;
mod positions;
mod recent;

pub(crate) use evidence::{Evidence, StopReason};

use crate::assembly::NodeContext;
use crate::directory::{DriveRecords, drive_ids};
use crate::state_file;
use bytes::Bytes;
use evidence::RunningProcess;
use flumen_engine::Shard;
use flumen_io::local::{Notify, select2, timeout};
use flumen_io::{IoBackend, Mono};
use flumen_log::superblock::Superblock;
use flumen_model::{Lsn, NodeId, Result, ShardId};
use flumen_peers::Roster;
use positions::{Gap, Position, PositionExchange};
use recent::RecentPositions;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const FILE: &str = "peer-positions.state";
/// A running node saves positions that are this old, so that snapshots of all nodes need not be of the same
/// instant.
const SAVE_DELAY: Duration = Duration::from_secs(60);
/// A start waits this long to reach a node that exchanges positions.
const CONTACT_TIMEOUT: Duration = Duration::from_millis(300);
/// A start that has reached a node that exchanges positions, or has `join`, waits this long for a confirmation.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);
/// An election, and the proof that its winner has a majority, take less than this.
const DIVERGENCE_TIMEOUT: Duration = Duration::from_secs(8);
/// A drive that hangs must not prevent the stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// A process that was seen longer ago may have stopped.
const RUNNING_WITHIN: Duration = Duration::from_millis(700);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What a shard's core and the check tell each other about the shard's journal.
#[derive(Default)]
pub(crate) struct JournalProgress {
    /// The LSNs that the journal has skipped at this start, once the shard runs. The inner `None` means that
    /// the journal was corrupt or is offline.
    skipped: OnceLock<Option<Range<Lsn>>>,
    /// An LSN that every later recovery of the journal reaches.
    proven_end: AtomicU64,
    /// The check has a warning about the journal's drive.
    has_lost_writes: AtomicBool,
}

impl JournalProgress {
    /// Reports the journal's progress to the check, and passes the check's warning to the shard.
    pub(crate) fn publish<B: IoBackend>(&self, shard: &Shard<B>) {
        self.proven_end.store(shard.log().journal().proven_end().0, Relaxed);
        self.skipped.get_or_init(|| shard.log().journal().skipped());
        shard.log().set_lost_writes(self.has_lost_writes.load(Relaxed));
    }
}

/// The process that exchanges heartbeats under another node's id.
#[derive(Clone, Copy)]
struct PeerProcess {
    start_id: u32,
    /// The latest time at which it has certainly run.
    seen_at: Mono,
}

/// One node's part of the check: it judges its own directory, and keeps the evidence about the other nodes.
pub(crate) struct OldCopyCheck<B: IoBackend> {
    backend: B,
    context: NodeContext,
    superblock: Superblock,
    pub(crate) journals: Arc<[JournalProgress]>,
    /// The id of each shard's drive. The exchange begins once they are known.
    drive_ids: OnceCell<Vec<u32>>,
    /// The random id of this start; 0 unless it is saved.
    start_id: Cell<u32>,
    exchange: RefCell<PositionExchange>,
    /// Wakes [`Self::keep_saving`], which then ends unless `is_save_due` is set.
    wake: Notify,
    /// The exchange has found a shard behind recent positions.
    found_behind: Notify,
    has_ended: Cell<bool>,
    started_at: Mono,
    running: RefCell<BTreeMap<NodeId, PeerProcess>>,
    /// Another node has responded to an inquiry, and has shown no other copy.
    is_answered: Cell<bool>,
    /// An inquiry has shown that this process must stop.
    is_rejected: Cell<bool>,
    /// This process is asking a possible copy whether it serves, and stops if it does.
    is_yielding: Cell<bool>,
    /// The current positions must be saved without the usual delay.
    is_save_due: Cell<bool>,
}

impl<B: IoBackend> OldCopyCheck<B> {
    pub(crate) fn start(backend: &B, context: &NodeContext, superblock: &Superblock) -> Rc<Self> {
        let check = Rc::new(OldCopyCheck {
            backend: backend.clone(),
            context: context.clone(),
            superblock: superblock.clone(),
            journals: (0..superblock.shards).map(|_| JournalProgress::default()).collect(),
            drive_ids: OnceCell::new(),
            start_id: Cell::new(0),
            exchange: RefCell::default(),
            wake: Notify::new(),
            found_behind: Notify::new(),
            has_ended: Cell::new(false),
            started_at: backend.now(),
            running: RefCell::default(),
            is_answered: Cell::new(false),
            is_rejected: Cell::new(false),
            is_yielding: Cell::new(false),
            is_save_due: Cell::new(false),
        });
        drop(backend.spawn(check.clone().run()));
        check
    }

    /// The payload of a heartbeat.
    pub(crate) fn message_for(&self, node: NodeId) -> Bytes {
        let Some(ids) = self.drive_ids.get() else { return Bytes::new() };

        let mut positions = Vec::with_capacity(ids.len());
        for (id, journal) in ids.iter().zip(&*self.journals) {
            positions.push(Position {
                drive_id: (*id).into(),
                start: self.start_id.get().into(),
                lsn: journal.proven_end.load(Relaxed).into(),
            });
        }
        self.exchange.borrow().message_for(node, &positions)
    }

    /// Takes the payload of a heartbeat, and wakes the task that acts on what it shows.
    pub(crate) fn receive(&self, node: NodeId, message: &[u8]) {
        if self.drive_ids.get().is_some() {
            self.exchange.borrow_mut().receive(node, message);
        }
        if self.is_outdated() {
            self.wake.notify_one();
        } else if !self.exchange.borrow().behind_recent.is_empty() {
            self.found_behind.notify_one();
        }
    }

    /// Records that the sender of a heartbeat has run at some time. The heartbeat itself may be much older than
    /// its arrival.
    pub(crate) fn note_running(&self, node: NodeId, message: &[u8], at: Mono) {
        let mut exchange = self.exchange.borrow_mut();
        let Some(start_id) = PositionExchange::start_of(message) else { return };

        // A frozen process that resumes does not displace its successor.
        if exchange.superseded(node).contains(&start_id) {
            return;
        }

        let mut running = self.running.borrow_mut();
        if let Some(previous) = running.get(&node) {
            // A late heartbeat of an earlier process.
            if at <= previous.seen_at {
                return;
            }

            // A process reports positions only if it lacks none that this node remembers, so it is a successor.
            // The start id 0 identifies no process.
            if previous.start_id != start_id && previous.start_id != 0 {
                exchange.supersede(node, previous.start_id);
            }
        }
        running.insert(node, PeerProcess { start_id, seen_at: at });
    }

    /// Whether a process exchanges heartbeats under a node id now.
    pub(crate) fn is_running(&self, node: NodeId) -> bool {
        let running = self.running.borrow();
        running.get(&node).is_some_and(|process| self.backend.now().since(process.seen_at) < RUNNING_WITHIN)
    }

    /// The response to an inquiry from a node.
    pub(crate) fn evidence_for(&self, node: NodeId) -> Evidence {
        let running = self.running.borrow().get(&node).map(|process| RunningProcess {
            start: process.start_id,
            // Rounded up, so that the process never seems to have run later than it has.
            seen_ms_ago: self.backend.now().since(process.seen_at).as_millis() as u64 + 1,
        });

        let exchange = self.exchange.borrow();
        let is_serving = self.is_confirmed() && !self.must_stop() && !self.is_yielding.get();
        Evidence {
            positions: exchange.evidence_for(node),
            running,
            superseded: exchange.superseded(node).to_vec(),
            serving: is_serving.then(|| self.start_id.get()),
        }
    }

    /// Takes the response to an inquiry that was sent at `sent_at`, and returns why this process must stop,
    /// if it must.
    pub(crate) fn judge(&self, evidence: &Evidence, sent_at: Mono) -> Option<StopReason> {
        // Until the saved state is loaded, there is nothing to compare the evidence with.
        self.drive_ids.get()?;

        // A confirmed process reports positions, so the ones in the response may be its own. It stops only if
        // a later process has taken over.
        if self.is_confirmed() {
            return evidence.superseded.contains(&self.start_id.get()).then_some(StopReason::Superseded);
        }

        self.exchange.borrow_mut().receive_evidence(&evidence.positions);
        if self.is_outdated() {
            return Some(StopReason::Outdated);
        }

        // A process that has run after this one's start is not this one's predecessor.
        let within = sent_at.since(self.started_at).min(RUNNING_WITHIN);
        if evidence.shows_other_process(self.start_id.get(), within) {
            return Some(StopReason::Duplicate);
        }

        self.is_answered.set(true);
        None
    }

    /// Whether this process must yield to the one that responds to `inquiry` under the same node id. Two copies
    /// never yield to each other: while one waits for a response, it tells the other that it does not serve.
    pub(crate) async fn must_yield_to(&self, inquiry: impl Future<Output = Option<Evidence>>) -> bool {
        // An earlier call is still waiting for its response, or has decided to yield.
        if self.is_yielding.replace(true) {
            return false;
        }

        let serving = inquiry.await.and_then(|evidence| evidence.serving);
        // A predecessor stops by itself, once a node tells it that it is superseded.
        let must_yield = serving.is_some_and(|start| !self.exchange.borrow().descends_from(start));
        self.is_yielding.set(must_yield);
        must_yield
    }

    /// Takes the notice of a process that stops.
    pub(crate) fn on_notice(&self, node: NodeId, reason: StopReason) {
        // The process that stops was a copy, so the processes that it seemed to replace may continue.
        if reason != StopReason::Superseded {
            self.exchange.borrow_mut().forget_superseded(node);
        }
    }

    /// Saves the other nodes' current positions, which would otherwise refuse a copy only after [`SAVE_DELAY`].
    pub(crate) fn save_now(&self) {
        self.is_save_due.set(true);
        self.wake.notify_one();
    }

    /// Keeps the start from completing. Returns false if an earlier call has done that.
    pub(crate) fn reject(&self) -> bool {
        !self.is_rejected.replace(true)
    }

    /// Marks the outdated drives, and stops the node.
    pub(crate) fn stop_outdated(&self) {
        self.wake.notify_one();
    }

    /// Whether a node that sends its heartbeats here has seen no later state of this one.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.exchange.borrow().is_confirmed()
    }

    /// Whether another node has had the chance to object to this process, and has not.
    pub(crate) fn is_accepted(&self) -> bool {
        (self.is_answered.get() || self.is_confirmed()) && !self.must_stop()
    }

    /// Whether a heartbeat or an inquiry has shown that this process must not serve.
    pub(crate) fn must_stop(&self) -> bool {
        self.is_rejected.get() || self.is_outdated()
    }

    /// Handles a lost connection. The node may restart, and then needs the positions that this one remembers.
    pub(crate) fn on_disconnect(&self, node: NodeId) {
        self.exchange.borrow_mut().expect_restart(node);
    }

    /// Delays the start, so that a sole replica on an old copy acknowledges nothing.
    /// It also waits while the metadata conflicts with its leader's: a majority soon agrees, or the node stops.
    pub(crate) async fn wait_for_confirmation(&self, roster: &Roster, has_diverged: impl Fn() -> bool) {
        let began = self.backend.now();

        // A process that must stop never completes its start: it waits here until the node has stopped.
        while (self.must_stop() || self.is_undecided(roster, began, &has_diverged))
            && !self.context.handle.is_stopped()
        {
            self.backend.sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether the configuration names other nodes, of which an old copy's metadata may know none.
    pub(crate) fn has_join(&self) -> bool {
        self.context.config.cluster.as_ref().is_some_and(|cluster| !cluster.join.is_empty())
    }

    /// Whether a start that has waited since `began` may still get a verdict from the other nodes.
    fn is_undecided(&self, roster: &Roster, began: Mono, has_diverged: impl Fn() -> bool) -> bool {
        let now = self.backend.now();

        if !self.is_confirmed() {
            // The wait is bounded, because a node must also start while all others are offline.
            let has_contact = roster.peers().into_iter().any(|node| roster.features_of(node).is_some());
            let wait_max =
                if has_contact || self.has_join() { CONFIRMATION_TIMEOUT } else { CONTACT_TIMEOUT };
            if now < began.plus(wait_max) {
                return true;
            }
        }

        has_diverged() && now.since(began) < DIVERGENCE_TIMEOUT
    }

    /// Waits until a node that stops has saved the current positions.
    pub(crate) async fn finish(&self) {
        let until = self.backend.now().plus(STOP_TIMEOUT);
        while !self.has_ended.get() && self.backend.now() < until {
            self.wake.notify_one();
            self.backend.sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether another node has seen one of the journals in a later state.
    fn is_outdated(&self) -> bool {
        !self.exchange.borrow().outdated.is_empty()
    }

    fn drives_of(&self, shards: &BTreeSet<usize>) -> BTreeSet<usize> {
        shards.iter().map(|shard| self.superblock.layout.directory_of(ShardId(*shard as u16))).collect()
    }

    async fn run(self: Rc<Self>) {
        // The check needs to know where the recovery of each journal has ended.
        while self.journals.iter().any(|journal| journal.skipped.get().is_none()) {
            if self.context.handle.is_stopped() {
                self.has_ended.set(true);
                return;
            }
            self.backend.sleep(POLL_INTERVAL).await;
        }

        match self.load().await {
            Ok(()) => drop(select2(self.keep_saving(), Box::pin(RecentPositions::new(&self).run())).await),
            Err(error) => {
                tracing::warn!(%error, "failed to check that the data directory is not an old copy")
            }
        }

        self.refuse_outdated_drives().await;
        self.has_ended.set(true);
    }

    /// Marks each outdated drive, so that a start that reaches no other node fails too, and then fails the
    /// node.
    async fn refuse_outdated_drives(&self) {
        let outdated = self.drives_of(&self.exchange.borrow().outdated);
        let paths = self.context.config.data.all();
        for index in &outdated {
            if let Err(error) = drive_ids::mark_old(&self.backend, &paths[*index]).await {
                tracing::error!(%error, "failed to mark an old copy, so its next start may succeed");
            }
        }

        if let Some(index) = outdated.first() {
            self.context.observer.failed(drive_ids::old_copy_error(&paths[*index]));
        }
    }

    /// Loads the saved positions, records this start, and begins the exchange.
    async fn load(&self) -> Result<()> {
        let backend = &self.backend;
        let data = &self.context.config.data;
        let ids = self.read_drive_ids().await?;
        let start_id = backend.entropy() as u32;

        let saved = state_file::read(backend, data, FILE).await;
        let mut exchange = PositionExchange::new(self.gaps(&ids, start_id), &saved);
        exchange.restore_recent(&state_file::read(backend, data, recent::FILE).await);

        // A full drive must not prevent the check. But the start id is reported only if it is saved: the next
        // start would take the positions of an unknown start for another history.
        if state_file::write(backend, data, FILE, &exchange.save()).await.is_ok() {
            self.start_id.set(start_id);
        }

        self.exchange.replace(exchange);
        self.drive_ids.get_or_init(|| ids);
        Ok(())
    }

    /// The id of each shard's drive, or 0 for a failed drive. It first changes the id of a drive whose
    /// journals can no longer be compared with their earlier positions.
    async fn read_drive_ids(&self) -> Result<Vec<u32>> {
        let backend = &self.backend;
        let paths = self.context.config.data.all();
        let records = DriveRecords::read(backend, paths).await?;

        let mut ids = vec![0; self.journals.len()];
        for (index, dir) in paths.iter().enumerate() {
            if records.state(index).has_failed {
                continue;
            }

            // Corruption can shorten a journal, and the journals of a new drive start again. Neither is an
            // old copy.
            let generation = records.state(index).generation;
            let has_corrupt_journal =
                self.superblock.shards_in(index).any(|shard| self.skipped_by(usize::from(shard.0)).is_none());
            if has_corrupt_journal || (generation > 0 && drive_ids::read(backend, dir).await? == 0) {
                drive_ids::change(backend, dir).await?;
            }

            let stored_id = drive_ids::read(backend, dir).await?;
            let id = stored_id ^ generation ^ self.superblock.directory_id.as_fields().0;
            for shard in self.superblock.shards_in(index) {
                ids[usize::from(shard.0)] = id;
            }
        }
        Ok(ids)
    }

    /// The LSNs that a shard's journal has skipped at this start; `None` if it was corrupt or is offline.
    fn skipped_by(&self, shard: usize) -> Option<Range<Lsn>> {
        self.journals[shard].skipped.get().cloned().flatten()
    }

    /// The gap of each shard's journal at this start.
    fn gaps(&self, drive_ids: &[u32], start_id: u32) -> Vec<Gap> {
        assert_eq!(drive_ids.len(), self.journals.len(), "each shard has a drive id");

        let mut gaps = Vec::with_capacity(drive_ids.len());
        for (shard, drive_id) in drive_ids.iter().enumerate() {
            // A journal without a known end gets a gap that no position exceeds.
            let skipped = self.skipped_by(shard).unwrap_or(Lsn(u64::MAX)..Lsn(u64::MAX));
            let after = Position {
                drive_id: (*drive_id).into(),
                start: start_id.into(),
                lsn: skipped.start.0.into(),
            };
            gaps.push(Gap { after, before: skipped.end.0.into() });
        }
        gaps
    }

    /// Saves the other nodes' positions. Returns when the node stops or is found outdated.
    async fn keep_saving(&self) {
        let mut saved = self.exchange.borrow().save();
        let mut is_stopping = false;
        while !is_stopping && !self.is_outdated() {
            let before_delay = self.exchange.borrow().save();
            let is_woken = timeout(&self.backend, SAVE_DELAY, self.wake.notified()).await.is_ok();
            is_stopping = is_woken && !self.is_save_due.take();

            // A periodic save has the positions from before the delay. A stop or `save_now` saves the current
            // ones.
            let next = if is_woken { self.exchange.borrow().save() } else { before_delay };
            if next == saved || self.is_outdated() {
                continue;
            }

            // A failure needs no log line, because the shards report a full or failing drive.
            if state_file::write(&self.backend, &self.context.config.data, FILE, &next).await.is_ok() {
                saved = next;
            }
        }
    }
}
