//! A replica that was away for long takes the newest point of another one in place of entries that nobody has in memory any
//! more. From then on it follows like everybody. The records that it passes by so come later.

use super::Shard;
use crate::controller::Controller;
use crate::raft_replica::{CatchUpSource, RaftReplica};
use bytes::{Bytes, BytesMut};
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Mono};
use flumen_log::{LogEvents, RaftGroupLog, RaftGroupState, SnapshotState};
use flumen_model::node::limits::WRITE_GROUP_BYTES_MAX;
use flumen_model::{Code, Error, NodeId, Offset, RaftGroupId, Result, ShardId};
use flumen_replication::{Candidacy, Message, Ready};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// So long an answer is waited for.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A disk that could not take a point is asked again after this long.
const WRITE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How far a replica is that begins anew.
enum SnapshotInstall {
    /// It has asked for a point.
    Requested,
    /// The point is on its way into the journal: nothing else of the group is written or applied.
    Writing,
    /// It is queued as a part of the Ready of this number. Once that is durable, this is the state machine.
    Queued(u64, Bytes),
}

/// What the replicas of a shard take from others beside messages.
#[derive(Default)]
pub(crate) struct CatchUpState {
    pub(super) sources: RefCell<Option<Rc<dyn CatchUpSource>>>,
    installs: RefCell<BTreeMap<RaftGroupId, SnapshotInstall>>,
    installed: Cell<u64>,
    /// Groups without all of their records.
    pub(super) incomplete: RefCell<BTreeSet<RaftGroupId>>,
    /// Groups whose replica here is damaged, and has lately heard from a leader.
    pub(super) led_elsewhere: RefCell<BTreeSet<RaftGroupId>>,
    /// Missing records that nobody has any more, and a person has given up.
    pub(super) abandoned: RefCell<BTreeMap<RaftGroupId, Vec<(Offset, Offset)>>>,
    /// For each [`Lane`](super::fill::Lane) the group that is being filled, or was last; and whether one is.
    pub(super) lanes: [Cell<(RaftGroupId, bool)>; 3],
    /// When the pieces that were fetched so far have had their time.
    pub(super) paced_until: Cell<Mono>,
}

impl CatchUpState {
    /// The state machine that a log has begun anew with, and that is not durable yet.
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

    /// The front of a missing range, as far as it is all given up or all to be had; and whether it is given up.
    pub(super) fn next_chunk(&self, raft_group: RaftGroupId, (from, to): (Offset, Offset)) -> (Offset, bool) {
        let given_up = self.abandoned.borrow();
        match given_up.get(&raft_group).and_then(|ranges| ranges.iter().find(|(_, end)| *end > from)) {
            Some(&(first, end)) if first <= from => (end.min(to), true),
            Some(&(first, _)) => (first.min(to), false),
            None => (to, false),
        }
    }

    /// A group is gone; it may come back as another replica.
    pub(super) fn forget(&self, raft_group: RaftGroupId) {
        self.installs.borrow_mut().remove(&raft_group);
        self.incomplete.borrow_mut().remove(&raft_group);
        self.abandoned.borrow_mut().remove(&raft_group);
    }
}

impl<B: IoBackend> Shard<B> {
    /// Where replicas here ask for what they lack; before, one that lacks much stays behind.
    pub fn connect_sources(&self, sources: Rc<dyn CatchUpSource>) {
        *self.catch_up.sources.borrow_mut() = Some(sources);
    }

    /// How often a replica here began anew with another one's point since the start.
    pub fn snapshots_installed(&self) -> u64 {
        self.catch_up.installed.get()
    }

    /// The applied state of a group, for another replica of it: the bytes of a checkpoint without records, as in
    /// `FORMAT-groups.md`.
    ///
    /// # Errors
    /// [`Code::NotReady`] of a replica that has none to give, or is not here.
    pub async fn snapshot(&self, raft_group: RaftGroupId) -> Result<Bytes> {
        let log = self.with_replica(raft_group, |replica| {
            let is_available = replica.driver().borrow().is_some() && !self.catch_up.is_writing(raft_group);
            is_available.then(|| replica.log().clone())
        });
        let log = log.flatten().ok_or_else(|| {
            Error::new(
                Code::NotReady,
                format!("group {raft_group} has no state to give here: ask another replica"),
            )
        })?;
        // One instant: state and machine belong together.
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

    /// A leader has nothing more in memory of what a replica here lacks, and says so with the point where its log begins. A
    /// newer one is asked for, and takes that one's place.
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
                // The leader says so again.
                tracing::warn!(group = raft_group.0, %error, "a replica stays behind for now");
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
        let snapshot = snapshot.map_err(|_| Error::new(Code::NotReady, "the leader does not answer"))??;
        let bytes = snapshot.len();
        let state = RaftGroupState::decode(snapshot, raft_group)?;
        if !self.admits(bytes.min(WRITE_GROUP_BYTES_MAX)) {
            return Err(Error::new(Code::Busy, "the journal has no room for a new beginning"));
        }
        let stepped = self.with_replica(raft_group, |replica| self.step_snapshot(replica, message, &state));
        match stepped.transpose()?.flatten() {
            Some((log, ready)) => self.write_snapshot(&log, ready, state).await,
            None => Ok(()),
        }
    }

    /// Gives the point to the driver. Nothing comes back when the log reaches there already, or somebody else leads.
    fn step_snapshot(
        &self,
        replica: &dyn RaftReplica<B>,
        message: Message,
        state: &RaftGroupState,
    ) -> Result<Option<(Rc<RaftGroupLog<B>>, Ready)>> {
        let log = replica.log();
        if (log.state().topic, log.state().partition) != (state.topic, state.partition) {
            return Err(Error::new(Code::Corrupt, "the leader gave the state of another partition"));
        }
        // A full disk gets room by what the new log start lets go of, and else no longer log.
        if self.log.is_full() && !log.raft_group().is_state() && state.log_start <= log.log_start() {
            return Err(Error::new(Code::DiskFull, "the disk is full: delete topics, or give it more room"));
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
            // The driver waits for this one write, and for nothing else.
            tracing::error!(group = raft_group.0, %error, "a replica cannot begin anew yet");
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

    /// Whether what is durable of a group may be applied; not while its log begins anew. When that is durable its state machine
    /// begins anew too.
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
        let (raft_group, next) = (log.raft_group().0, log.high_watermark().0);
        tracing::info!(group = raft_group, next, "a replica that was away has begun anew");
        self.log_start_moved(log, log.log_start());
        if log.raft_group() == RaftGroupId::METADATA {
            self.controller.iter().for_each(Controller::publish);
        }
        true
    }
}
