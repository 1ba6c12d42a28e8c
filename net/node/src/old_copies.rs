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
use flumen_log::superblock::{Feature, Superblock};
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
/// A start waits this long to reach a node that exchanges positions, and then this long for its confirmation.
const CONTACT_TIMEOUT: Duration = Duration::from_millis(300);
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);
/// An election, and the proof that its winner has a majority, take less than this.
const DIVERGENCE_TIMEOUT: Duration = Duration::from_secs(8);
/// A drive that hangs must not prevent the stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// A process that was seen longer ago may have stopped.
const RUNNING_WITHIN: Duration = Duration::from_millis(700);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Whether a node that knows these features exchanges positions. The exchange has no bit of its own: it was
/// released together with this one.
fn exchanges_positions(features_known: u64) -> bool {
    Feature::FinishedJobs.is_in(features_known)
}

/// What a shard's core and the check tell each other about the shard's journal.
#[derive(Default)]
pub(crate) struct JournalProgress {
    skipped: OnceLock<Option<Range<Lsn>>>,
    proven_end: AtomicU64,
    has_lost_writes: AtomicBool,
}

impl JournalProgress {
    pub(crate) fn publish<B: IoBackend>(&self, shard: &Shard<B>) {
        self.proven_end.store(shard.log().journal().proven_end().0, Relaxed);
        self.skipped.get_or_init(|| shard.log().journal().skipped());
        shard.log().has_lost_writes.set(self.has_lost_writes.load(Relaxed));
    }
}

pub(crate) struct OldCopyCheck<B: IoBackend> {
    backend: B,
    context: NodeContext,
    superblock: Superblock,
    pub(crate) journals: Arc<[JournalProgress]>,
    /// By shard. The exchange begins once they are known.
    drive_ids: OnceCell<Vec<u32>>,
    start_id: Cell<u32>,
    exchange: RefCell<PositionExchange>,
    wake: Notify,
    /// The exchange has found a shard behind recent positions.
    found_behind: Notify,
    has_ended: Cell<bool>,
    started_at: Mono,
    /// By node: the start id of the process that exchanges heartbeats, and when it has certainly run.
    running: RefCell<BTreeMap<NodeId, (u32, Mono)>>,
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
        let position = |(id, journal): (&u32, &JournalProgress)| Position {
            drive_id: (*id).into(),
            start: self.start_id.get().into(),
            lsn: journal.proven_end.load(Relaxed).into(),
        };
        self.exchange
            .borrow()
            .message_for(node, &Vec::from_iter(ids.iter().zip(&*self.journals).map(position)))
    }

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
        let start = PositionExchange::start_of(message);
        let Some(start) = start.filter(|start| !exchange.superseded(node).contains(start)) else { return };
        let mut running = self.running.borrow_mut();
        match running.get(&node) {
            // A late heartbeat of an earlier process.
            Some(&(_, seen_at)) if at <= seen_at => return,
            // A process reports positions only if it lacks none that this node remembers, so it is a successor.
            Some(&(previous, _)) if previous != start && previous != 0 => exchange.supersede(node, previous),
            _ => {}
        }
        running.insert(node, (start, at));
    }

    /// Whether a process exchanges heartbeats under a node id now.
    pub(crate) fn is_running(&self, node: NodeId) -> bool {
        self.running.borrow().get(&node).is_some_and(|(_, at)| self.backend.now().since(*at) < RUNNING_WITHIN)
    }

    /// The response to an inquiry from a node.
    pub(crate) fn evidence_for(&self, node: NodeId) -> Evidence {
        let running = self.running.borrow().get(&node).map(|&(start, at)| RunningProcess {
            start,
            seen_ms_ago: self.backend.now().since(at).as_millis() as u64 + 1,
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

    /// Takes the response to an inquiry that was sent at `sent_at`, and returns whether this process must stop.
    pub(crate) fn judge(&self, evidence: &Evidence, sent_at: Mono) -> Option<StopReason> {
        self.drive_ids.get()?;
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

    pub(crate) fn must_stop(&self) -> bool {
        self.is_rejected.get() || self.is_outdated()
    }

    pub(crate) fn on_disconnect(&self, node: NodeId) {
        self.exchange.borrow_mut().expect_restart(node);
    }

    /// Delays the start, so that a sole replica on an old copy acknowledges nothing.
    /// It also waits while the metadata conflicts with its leader's: a majority soon agrees, or the node stops.
    pub(crate) async fn wait_for_confirmation(&self, roster: &Roster, has_diverged: impl Fn() -> bool) {
        let has_contact = || {
            roster.peers().into_iter().filter_map(|node| roster.features_of(node)).any(exchanges_positions)
        };
        let began = self.backend.now();
        let until = || began.plus(if has_contact() { CONFIRMATION_TIMEOUT } else { CONTACT_TIMEOUT });
        let is_undecided = || {
            let now = self.backend.now();
            (!self.is_confirmed() && now < until())
                || (has_diverged() && now.since(began) < DIVERGENCE_TIMEOUT)
        };
        while (self.must_stop() || is_undecided()) && !self.context.handle.is_stopped() {
            self.backend.sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until a node that stops has saved the current positions.
    pub(crate) async fn finish(&self) {
        let until = self.backend.now().plus(STOP_TIMEOUT);
        while !self.has_ended.get() && self.backend.now() < until {
            self.wake.notify_one();
            self.backend.sleep(POLL_INTERVAL).await;
        }
    }

    fn is_outdated(&self) -> bool {
        !self.exchange.borrow().outdated.is_empty()
    }

    fn drives_of(&self, shards: &BTreeSet<usize>) -> BTreeSet<usize> {
        shards.iter().map(|shard| self.superblock.layout.directory_of(ShardId(*shard as u16))).collect()
    }

    async fn run(self: Rc<Self>) {
        while self.journals.iter().any(|journal| journal.skipped.get().is_none()) {
            if self.context.handle.is_stopped() {
                return self.has_ended.set(true);
            }
            self.backend.sleep(POLL_INTERVAL).await;
        }
        match self.load().await {
            Ok(()) => drop(select2(self.keep_saving(), Box::pin(RecentPositions::new(&self).run())).await),
            Err(error) => {
                tracing::warn!(%error, "failed to check that the data directory is not an old copy")
            }
        }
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
        self.has_ended.set(true);
    }

    async fn load(&self) -> Result<()> {
        let backend = &self.backend;
        let data = &self.context.config.data;
        let records = DriveRecords::read(backend, data.all()).await?;
        let skipped_by = |shard: usize| self.journals[shard].skipped.get().cloned().flatten();
        let mut ids = vec![0; self.journals.len()];
        for (index, dir) in
            data.all().iter().enumerate().filter(|(index, _)| !records.state(*index).has_failed)
        {
            let shards = || self.superblock.shards_in(index).map(|shard| usize::from(shard.0));
            let generation = records.state(index).generation;
            // The journals of a new drive start again, and corruption can shorten one.
            if shards().any(|shard| skipped_by(shard).is_none())
                || (generation > 0 && drive_ids::read(backend, dir).await? == 0)
            {
                drive_ids::change(backend, dir).await?;
            }
            let id = drive_ids::read(backend, dir).await?
                ^ generation
                ^ self.superblock.directory_id.as_fields().0;
            shards().for_each(|shard| ids[shard] = id);
        }
        let start_id = backend.entropy() as u32;
        let gap = |shard: usize| {
            let Range { start, end } = skipped_by(shard).unwrap_or(Lsn(u64::MAX)..Lsn(u64::MAX));
            Gap {
                after: Position { drive_id: ids[shard].into(), start: start_id.into(), lsn: start.0.into() },
                before: end.0.into(),
            }
        };
        let saved = state_file::read(backend, data, FILE).await;
        let mut exchange = PositionExchange::new((0..ids.len()).map(gap).collect(), &saved);
        exchange.restore_recent(&state_file::read(backend, data, recent::FILE).await);
        // A full drive must not prevent the check.
        if state_file::write(backend, data, FILE, &exchange.save()).await.is_ok() {
            self.start_id.set(start_id);
        }
        self.exchange.replace(exchange);
        self.drive_ids.get_or_init(|| ids);
        Ok(())
    }

    /// Returns when the node stops or is found outdated.
    async fn keep_saving(&self) {
        let mut saved = self.exchange.borrow().save();
        let mut is_last = false;
        while !is_last && !self.is_outdated() {
            let earlier = self.exchange.borrow().save();
            let is_woken = timeout(&self.backend, SAVE_DELAY, self.wake.notified()).await.is_ok();
            is_last = is_woken && !self.is_save_due.take();
            let next = if is_woken { self.exchange.borrow().save() } else { earlier };
            // The shards report a full or failing drive.
            if next != saved
                && !self.is_outdated()
                && state_file::write(&self.backend, &self.context.config.data, FILE, &next).await.is_ok()
            {
                saved = next;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::exchanges_positions;
    use flumen_log::superblock::FEATURES_KNOWN;

    #[test]
    fn a_start_waits_for_the_confirmation_of_every_release_from_0_1_3_on() {
        let release_0_1_2 = (1 << 24) - 1;
        let release_0_1_3 = (1 << 30) - 1;
        let later_release = FEATURES_KNOWN | 1 << 62;
        assert!(!exchanges_positions(release_0_1_2));
        assert!(exchanges_positions(release_0_1_3));
        assert!(exchanges_positions(FEATURES_KNOWN));
        assert!(exchanges_positions(later_release));
    }
}
