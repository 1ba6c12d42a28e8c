//! Snapshot installation. A replica that is too far behind for the entries in the leader's memory installs
//! the leader's latest snapshot, and then replicates normally. The records that it skipped are backfilled
//! later.

use super::CatchUp;
use crate::raft_replica::{CatchUpSource, RaftReplica};
use crate::shard::event_summary::summarize;
use crate::{divergence, partition_snapshot};
use bytes::{Bytes, BytesMut};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_log::{RaftGroupLog, RaftGroupState, SnapshotState};
use flumen_model::node::limits::WRITE_GROUP_BYTES_MAX;
use flumen_model::{Code, Error, NodeId, RaftGroupId, Result, ShardId};
use flumen_replication::{Candidacy, HistoryCheck, Message, Ready};
use std::rc::Rc;
use std::time::Duration;

/// The timeout of a snapshot or backfill request.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The retry interval after a snapshot failed to be written.
const WRITE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The progress of a snapshot installation.
pub(super) enum SnapshotInstall {
    /// The snapshot was requested.
    Requested,
    /// The snapshot is being written to the journal. Nothing else of the Raft group is written or applied.
    Writing,
    /// It is queued as part of the Ready with this number. Once that is durable, these bytes become the state
    /// machine.
    Queued(u64, Bytes),
}

impl<B: IoBackend> CatchUp<B> {
    /// Connects the source of snapshots and records. Until then, a replica that is far behind stays behind.
    pub fn connect_sources(&self, sources: Rc<dyn CatchUpSource>) {
        *self.sources.borrow_mut() = Some(sources);
    }

    /// The number of snapshots installed since the start.
    pub fn snapshots_installed(&self) -> u64 {
        self.installed.get()
    }

    /// A snapshot of a Raft group's applied state, for another replica: the bytes of a checkpoint without
    /// records, as in `FORMAT-groups.md`.
    ///
    /// # Errors
    /// [`Code::NotReady`] if there is no replica here, or it has no usable state.
    pub async fn snapshot(&self, raft_group: RaftGroupId) -> Result<Bytes> {
        let log = self.shard.with_replica(raft_group, |replica| {
            let is_available = replica.driver().borrow().is_some() && !self.is_writing(raft_group);
            is_available.then(|| replica.log().clone())
        });
        let log = log.flatten().ok_or_else(|| {
            self.shard
                .partition_name(raft_group)
                .error(Code::NotReady, "this shard has no snapshot to send; fetch it from another replica")
        })?;
        // Capture both without yielding: the log state and the state machine must match.
        let mut state = RaftGroupState {
            segments: Bytes::new(),
            holes: Vec::new(),
            corrupt_range: None,
            ..log.state().clone()
        };
        state.machine = match self.shard.log_events().large_machine(raft_group) {
            None => self.shard.log_events().machine_snapshot(raft_group).unwrap_or_default(),
            Some(machine) => {
                let mut whole = BytesMut::with_capacity(machine.bytes);
                for piece in machine.pieces {
                    whole.extend_from_slice(&piece);
                    self.shard.backend.yield_now().await;
                }
                whole.freeze()
            }
        };
        Ok(state.encode())
    }

    /// Handles a snapshot message, which the leader sends when the entries that this replica needs have left
    /// its memory. The message only carries the leader's log start, so a newer snapshot is fetched and used
    /// instead.
    pub(crate) fn install_snapshot(self: &Rc<Self>, raft_group: RaftGroupId, message: Message) {
        let place =
            self.shard.with_replica(raft_group, |replica| replica.location_of(message.from())).flatten();
        let sources = self.sources.borrow().clone();
        let (Some(place), Some(sources)) = (place, sources) else { return };
        if self.installs.borrow().contains_key(&raft_group) {
            return;
        }
        self.installs.borrow_mut().insert(raft_group, SnapshotInstall::Requested);
        let this = self.clone();
        self.shard.spawn(async move {
            if let Err(error) = this.install_from(place, &*sources, raft_group, message).await {
                // The leader will send the message again.
                summarize!(
                    this.shard.events,
                    Warn,
                    this.shard.partition_name(raft_group),
                    "failed to install a snapshot; the replica stays behind until the leader retries",
                    error = error
                );
            }
            let mut installs = this.installs.borrow_mut();
            if !matches!(installs.get(&raft_group), Some(SnapshotInstall::Queued(..))) {
                installs.remove(&raft_group);
            }
        });
    }

    async fn install_from(
        self: &Rc<Self>,
        place: (NodeId, ShardId),
        sources: &dyn CatchUpSource,
        raft_group: RaftGroupId,
        message: Message,
    ) -> Result<()> {
        let snapshot =
            timeout(&self.shard.backend, REQUEST_TIMEOUT, sources.snapshot(place, raft_group)).await;
        let snapshot = snapshot.map_err(|_| Error::new(Code::NotReady, "the leader does not respond"))??;
        let bytes = snapshot.len();
        let state = RaftGroupState::decode(snapshot, raft_group)?;
        if !raft_group.is_state() {
            // A snapshot that cannot be restored must not replace the log.
            partition_snapshot::split(&state.machine)?;
        }
        if !self.shard.admits(bytes.min(WRITE_GROUP_BYTES_MAX)) {
            return Err(Error::new(Code::Busy, "the journal has no capacity for the snapshot"));
        }
        let stepped =
            self.shard.with_replica(raft_group, |replica| self.step_snapshot(replica, message, &state));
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
        if let Some(driver) = replica.driver().borrow_mut().as_mut() {
            let mut check = driver.check_history(&message);
            if check == HistoryCheck::Passed && divergence::shows_in_snapshot(&log.state(), state) {
                check = driver.record_conflict(&message);
            }
            if !divergence::admits(replica, check) {
                return Ok(None);
            }
        }
        // On a full disk, install only a snapshot whose log start offset frees space, or without which the
        // leader cannot commit a deletion.
        let helps_to_delete = state.log_start > log.log_start() || message.is_for_quorum();
        if self.shard.log.is_full() && !log.raft_group().is_state() && !helps_to_delete {
            return Err(Error::new(Code::DiskFull, "the disk is full; delete topics or add space"));
        }
        replica.prepare(&state.machine, &self.shard.limits)?;
        let mut driver = replica.driver().borrow_mut();
        let Some(driver) = driver.as_mut() else { return Ok(None) };
        self.shard.take_readys(replica, driver);
        driver.step(message.with_point(&state.start));
        while let Some(mut ready) = driver.take_ready() {
            if ready.write.point.is_some() {
                driver.restore_term_ids(state.term_ids.clone());
                driver.set_candidacy(Candidacy::Never);
                self.installs.borrow_mut().insert(log.raft_group(), SnapshotInstall::Writing);
                self.shard.send(replica, std::mem::take(&mut ready.send));
                return Ok(Some((log.clone(), ready)));
            }
            self.shard.dispatch_ready(replica, ready);
        }
        Ok(None)
    }

    async fn write_snapshot(
        self: &Rc<Self>,
        log: &Rc<RaftGroupLog<B>>,
        ready: Ready,
        state: RaftGroupState,
    ) -> Result<()> {
        let RaftGroupState { log_start, next_offset, epochs, term_ids, machine, .. } = state;
        let raft_group = log.raft_group();
        let snapshot = SnapshotState { log_start, next_offset, epochs, term_ids, machine };
        while let Err(error) = self
            .shard
            .log
            .install(log, ready.number, &ready.write, snapshot.clone(), &*self.shard.log_events())
            .await
        {
            // The driver makes no progress until this write succeeds.
            summarize!(
                self.shard.events,
                Error,
                self.shard.partition_name(raft_group),
                "failed to write a snapshot; retrying",
                error = error
            );
            self.shard.backend.sleep(WRITE_RETRY_INTERVAL).await;
            if self.shard.is_closing() {
                return Err(error);
            }
        }
        if self.shard.log.raft_group(raft_group).is_some_and(|known| Rc::ptr_eq(&known, log)) {
            let written = SnapshotInstall::Queued(ready.number, snapshot.machine);
            self.installs.borrow_mut().insert(raft_group, written);
            self.shard.log.expedite();
        }
        Ok(())
    }

    /// Whether a replica's durable entries may be applied: not while a snapshot is being installed. Once the
    /// snapshot is durable, this also replaces the state machine.
    pub(crate) fn may_apply(&self, replica: &dyn RaftReplica<B>, number: Option<u64>) -> bool {
        if self.installs.borrow().is_empty() {
            return true;
        }
        let log = replica.log();
        match self.installs.borrow().get(&log.raft_group()) {
            None | Some(SnapshotInstall::Requested) => return true,
            Some(SnapshotInstall::Queued(own, _)) if number.is_some_and(|number| number >= *own) => {}
            _ => return false,
        }
        self.installs.borrow_mut().remove(&log.raft_group());
        self.installed.set(self.installed.get() + 1);
        replica.install_prepared();
        summarize!(
            self.shard.events,
            Info,
            replica.name(),
            "installed snapshot; older records will be backfilled",
            next = log.high_watermark().0
        );
        self.shard.snapshot_installed(log);
        true
    }
}
