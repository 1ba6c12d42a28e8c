//! Snapshot installation. A replica that is too far behind for the entries in the leader's memory installs
//! the leader's latest snapshot, and then replicates normally. The records that it skipped are backfilled
//! later.

use super::Shard;
use super::backup_holds::BackupHolds;
use super::event_summary::summarize;
use crate::partition_snapshot;
use crate::raft_replica::{CatchUpSource, RaftReplica};
use bytes::{Bytes, BytesMut};
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Mono};
use flumen_log::superblock::Feature;
use flumen_log::{LogEvents, RaftGroupLog, RaftGroupState, SnapshotState};
use flumen_model::node::limits::WRITE_GROUP_BYTES_MAX;
use flumen_model::{Code, Error, NodeId, Offset, RaftGroupId, Result, ShardId};
use flumen_replication::{Candidacy, Message, Ready};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The timeout of a snapshot or backfill request.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The retry interval after a snapshot failed to be written.
const WRITE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The progress of a snapshot installation.
enum SnapshotInstall {
    /// The snapshot was requested.
    Requested,
    /// The snapshot is being written to the journal. Nothing else of the Raft group is written or applied.
    Writing,
    /// It is queued as part of the Ready with this number. Once that is durable, these bytes become the state
    /// machine.
    Queued(u64, Bytes),
}

/// The state of a shard's snapshot installs and backfills.
#[derive(Default)]
pub(crate) struct CatchUpState {
    pub(super) sources: RefCell<Option<Rc<dyn CatchUpSource>>>,
    installs: RefCell<BTreeMap<RaftGroupId, SnapshotInstall>>,
    installed: Cell<u64>,
    /// Raft groups whose replica here is missing records.
    pub(super) incomplete: RefCell<BTreeSet<RaftGroupId>>,
    /// Raft groups whose replica here is corrupt and has recently received a message from a leader.
    pub(super) led_elsewhere: RefCell<BTreeSet<RaftGroupId>>,
    /// Missing ranges that no replica has, and whose loss an operator has accepted.
    pub(super) abandoned: RefCell<BTreeMap<RaftGroupId, Vec<(Offset, Offset)>>>,
    /// Per [`BackfillLane`](super::backfill::BackfillLane): the current or last Raft group, and whether a
    /// backfill is running.
    pub(super) lanes: [Cell<(RaftGroupId, bool)>; 3],
    /// When the rate limit allows the next chunk.
    pub(super) paced_until: Cell<Mono>,
    pub(super) backups: RefCell<BackupHolds>,
}

impl CatchUpState {
    /// The state machine of a snapshot that is queued but not durable yet.
    pub(super) fn pending_state_machine(&self, raft_group: RaftGroupId) -> Option<Bytes> {
        match self.installs.borrow().get(&raft_group) {
            Some(SnapshotInstall::Queued(_, machine)) => Some(machine.clone()),
            _ => None,
        }
    }

    pub(super) fn is_writing(&self, raft_group: RaftGroupId) -> bool {
        self.installs
            .borrow()
            .get(&raft_group)
            .is_some_and(|install| !matches!(install, SnapshotInstall::Requested))
    }

    pub(super) fn mark_incomplete(&self, raft_group: RaftGroupId) {
        self.incomplete.borrow_mut().insert(raft_group);
    }

    pub(super) fn is_backfilling(&self, raft_group: RaftGroupId) -> bool {
        self.lanes.iter().any(|lane| lane.get() == (raft_group, true))
    }

    /// The end of the first part of a missing range that is either wholly abandoned or wholly available, and
    /// whether it is abandoned.
    pub(super) fn next_chunk(&self, raft_group: RaftGroupId, (from, to): (Offset, Offset)) -> (Offset, bool) {
        let abandoned = self.abandoned.borrow();
        match abandoned.get(&raft_group).and_then(|ranges| ranges.iter().find(|(_, end)| *end > from)) {
            Some(&(first, end)) if first <= from => (end.min(to), true),
            Some(&(first, _)) => (first.min(to), false),
            None => (to, false),
        }
    }

    /// Forgets a removed replica. Its Raft group may return with a new one.
    pub(super) fn forget(&self, raft_group: RaftGroupId) {
        self.installs.borrow_mut().remove(&raft_group);
        self.incomplete.borrow_mut().remove(&raft_group);
        self.abandoned.borrow_mut().remove(&raft_group);
        self.backups.borrow_mut().forget(raft_group);
    }
}

impl<B: IoBackend> Shard<B> {
    /// Connects the source of snapshots and records. Until then, a replica that is far behind stays behind.
    pub fn connect_sources(&self, sources: Rc<dyn CatchUpSource>) {
        *self.catch_up.sources.borrow_mut() = Some(sources);
    }

    /// The number of snapshots installed since the start.
    pub fn snapshots_installed(&self) -> u64 {
        self.catch_up.installed.get()
    }

    /// A snapshot of a Raft group's applied state, for another replica: the bytes of a checkpoint without
    /// records, as in `FORMAT-groups.md`.
    ///
    /// # Errors
    /// [`Code::NotReady`] if there is no replica here, or it has no usable state.
    pub async fn snapshot(&self, raft_group: RaftGroupId) -> Result<Bytes> {
        let log = self.with_replica(raft_group, |replica| {
            let is_available = replica.driver().borrow().is_some() && !self.catch_up.is_writing(raft_group);
            is_available.then(|| replica.log().clone())
        });
        let log = log.flatten().ok_or_else(|| {
            self.partition_name(raft_group)
                .error(Code::NotReady, "this shard has no snapshot to send; fetch it from another replica")
        })?;
        // Capture both without yielding: the log state and the state machine must match.
        let mut state = RaftGroupState {
            segments: Bytes::new(),
            holes: Vec::new(),
            corrupt_range: None,
            ..log.state().clone()
        };
        state.machine = match self.large_machine(raft_group) {
            None => self.machine_snapshot(raft_group).unwrap_or_default(),
            Some(machine) => {
                let mut whole = BytesMut::with_capacity(machine.bytes);
                for piece in machine.pieces {
                    whole.extend_from_slice(&piece);
                    self.backend.yield_now().await;
                }
                whole.freeze()
            }
        };
        Ok(state.encode())
    }

    /// Handles a snapshot message, which the leader sends when the entries that this replica needs have left
    /// its memory. The message only carries the leader's log start, so a newer snapshot is fetched and used
    /// instead.
    pub(super) fn install_snapshot(self: &Rc<Self>, raft_group: RaftGroupId, message: Message) {
        let place = self.with_replica(raft_group, |replica| replica.location_of(message.from())).flatten();
        let sources = self.catch_up.sources.borrow().clone();
        let (Some(place), Some(sources)) = (place, sources) else { return };
        if self.catch_up.installs.borrow().contains_key(&raft_group) {
            return;
        }
        self.catch_up.installs.borrow_mut().insert(raft_group, SnapshotInstall::Requested);
        let this = self.clone();
        drop(self.backend.spawn(async move {
            if let Err(error) = this.install_from(place, &*sources, raft_group, message).await {
                // The leader will send the message again.
                summarize!(
                    this.events,
                    Warn,
                    this.partition_name(raft_group),
                    "failed to install a snapshot; the replica stays behind until the leader retries",
                    error = error
                );
            }
            let mut installs = this.catch_up.installs.borrow_mut();
            if !matches!(installs.get(&raft_group), Some(SnapshotInstall::Queued(..))) {
                installs.remove(&raft_group);
            }
        }));
    }

    async fn install_from(
        self: &Rc<Self>,
        place: (NodeId, ShardId),
        sources: &dyn CatchUpSource,
        raft_group: RaftGroupId,
        message: Message,
    ) -> Result<()> {
        let snapshot = timeout(&self.backend, REQUEST_TIMEOUT, sources.snapshot(place, raft_group)).await;
        let snapshot = snapshot.map_err(|_| Error::new(Code::NotReady, "the leader does not respond"))??;
        let bytes = snapshot.len();
        let state = RaftGroupState::decode(snapshot, raft_group)?;
        // The snapshot may arrive before the metadata that enables its format.
        if !raft_group.is_state() {
            let parts = partition_snapshot::split(&state.machine)?;
            let features = [
                parts.orders.map(|_| Feature::Compaction),
                parts.transactions.map(|_| Feature::Transactions),
            ];
            for feature in features.into_iter().flatten() {
                self.log.enable_feature(feature).await?;
            }
        }
        if !self.admits(bytes.min(WRITE_GROUP_BYTES_MAX)) {
            return Err(Error::new(Code::Busy, "the journal has no capacity for the snapshot"));
        }
        let stepped = self.with_replica(raft_group, |replica| self.step_snapshot(replica, message, &state));
        match stepped.transpose()?.flatten() {
            Some((log, ready)) => self.write_snapshot(&log, ready, state).await,
            None => Ok(()),
        }
    }

    /// Passes the snapshot to the driver. Returns `None` if the log already reaches that point or the leader
    /// has changed.
    fn step_snapshot(
        &self,
        replica: &dyn RaftReplica<B>,
        message: Message,
        state: &RaftGroupState,
    ) -> Result<Option<(Rc<RaftGroupLog<B>>, Ready)>> {
        let log = replica.log();
        if (log.state().topic, log.state().partition) != (state.topic, state.partition) {
            return Err(Error::new(Code::Corrupt, "the leader sent a snapshot of another partition"));
        }
        // On a full disk, install only a snapshot whose log start offset frees space.
        if self.log.is_full() && !log.raft_group().is_state() && state.log_start <= log.log_start() {
            return Err(Error::new(Code::DiskFull, "the disk is full; delete topics or add space"));
        }
        replica.prepare(&state.machine, &self.limits)?;
        let mut driver = replica.driver().borrow_mut();
        let Some(driver) = driver.as_mut() else { return Ok(None) };
        self.take_readys(replica, driver);
        driver.step(message.with_point(&state.start));
        while let Some(mut ready) = driver.take_ready() {
            if ready.write.point.is_some() {
                driver.set_candidacy(Candidacy::Never);
                self.catch_up.installs.borrow_mut().insert(log.raft_group(), SnapshotInstall::Writing);
                self.send(replica, std::mem::take(&mut ready.send));
                return Ok(Some((log.clone(), ready)));
            }
            self.dispatch_ready(replica, ready);
        }
        Ok(None)
    }

    async fn write_snapshot(
        self: &Rc<Self>,
        log: &Rc<RaftGroupLog<B>>,
        ready: Ready,
        state: RaftGroupState,
    ) -> Result<()> {
        let RaftGroupState { log_start, next_offset, epochs, machine, .. } = state;
        let (raft_group, snapshot) =
            (log.raft_group(), SnapshotState { log_start, next_offset, epochs, machine });
        while let Err(error) =
            self.log.install(log, ready.number, &ready.write, snapshot.clone(), &**self).await
        {
            // The driver makes no progress until this write succeeds.
            summarize!(
                self.events,
                Error,
                self.partition_name(raft_group),
                "failed to write a snapshot; retrying",
                error = error
            );
            self.backend.sleep(WRITE_RETRY_INTERVAL).await;
            if self.closing.get() {
                return Err(error);
            }
        }
        if self.log.raft_group(raft_group).is_some_and(|known| Rc::ptr_eq(&known, log)) {
            let written = SnapshotInstall::Queued(ready.number, snapshot.machine);
            self.catch_up.installs.borrow_mut().insert(raft_group, written);
            self.log.expedite();
        }
        Ok(())
    }

    /// Whether a replica's durable entries may be applied: not while a snapshot is being installed. Once the
    /// snapshot is durable, this also replaces the state machine.
    pub(super) fn may_apply(&self, replica: &dyn RaftReplica<B>, number: Option<u64>) -> bool {
        if self.catch_up.installs.borrow().is_empty() {
            return true;
        }
        let log = replica.log();
        match self.catch_up.installs.borrow().get(&log.raft_group()) {
            None | Some(SnapshotInstall::Requested) => return true,
            Some(SnapshotInstall::Queued(own, _)) if number.is_some_and(|number| number >= *own) => {}
            _ => return false,
        }
        self.catch_up.installs.borrow_mut().remove(&log.raft_group());
        self.catch_up.installed.set(self.catch_up.installed.get() + 1);
        replica.install_prepared();
        summarize!(
            self.events,
            Info,
            replica.name(),
            "installed snapshot; older records will be backfilled",
            next = log.high_watermark().0
        );
        self.catch_up.backups.borrow_mut().forget(log.raft_group());
        self.log_start_moved(log, log.log_start());
        if log.raft_group() == RaftGroupId::METADATA {
            self.publish_metadata();
        }
        true
    }
}
