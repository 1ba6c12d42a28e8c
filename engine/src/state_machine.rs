//! A replicated state machine: an internal Raft group whose committed commands build the cluster metadata or
//! the committed offsets. It uses the same driver and log as a partition, and its checkpoints hold the whole
//! state.

use crate::PartitionName;
use crate::metadata::{MetadataView, node_of_state_replica};
use crate::oneshot::{Receiver, Sender, oneshot};
use crate::partition::PartitionCommand;
use crate::raft_replica::{RaftReplica, Role, is_sole_replica};
use crate::recent::RecentEntries;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::local::Notify;
use flumen_log::{Pieces, RaftGroupLog};
use flumen_model::node::limits::{Limits, STATE_COMMAND_BYTES_MAX};
use flumen_model::{Code, Error, NodeId, RaftGroupId, Result, ShardId};
use flumen_replication::{Driver, Entry, EntryKind, Index, ReplicaId, Term};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

/// A deterministic state machine: the same commands in the same order produce the same state and outcomes.
pub trait StateMachine {
    /// What the state is, for error messages.
    const CONTENTS: &str;
    /// The role of the node that leads its Raft group, for error messages.
    const LEADER: &str;

    /// The result that a command's proposer receives.
    type Outcome: 'static;

    /// Applies a committed command.
    ///
    /// # Errors
    /// A later release wrote the command, so this replica must stop.
    fn apply(&mut self, index: u64, command: &[u8]) -> Result<Self::Outcome>;

    /// The whole state as versioned bytes.
    fn snapshot(&self) -> Bytes;

    /// Restores the state from the bytes of [`StateMachine::snapshot`].
    fn restored(snapshot: &[u8]) -> Result<Self>
    where
        Self: Sized;

    /// The bytes of [`StateMachine::snapshot`] for a large state, produced in pieces while commands continue;
    /// `None` for a small state.
    fn snapshot_in_pieces(&self) -> Option<Pieces> {
        None
    }
}

/// An ordinary rejection concerns only the proposer. A command that this build does not support would make
/// this replica diverge, and becomes the outer error.
pub(crate) fn reject_unsupported<T>(applied: Result<T>) -> Result<Result<T>> {
    match applied {
        Err(error) if error.code == Code::Unsupported => Err(error),
        outcome => Ok(outcome),
    }
}

struct Waiter<T> {
    index: Index,
    term: Term,
    sender: Sender<Result<T>>,
}

/// One internal Raft group and its state machine.
pub struct ReplicatedStateMachine<B: IoBackend, M: StateMachine> {
    pub(crate) log: Rc<RaftGroupLog<B>>,
    pub(crate) driver: RefCell<Option<Driver>>,
    machine: RefCell<M>,
    /// The decoded state of a snapshot that is being installed.
    prepared: RefCell<Option<M>>,
    waiters: RefCell<VecDeque<Waiter<M::Outcome>>>,
    role: Cell<Role>,
    /// Notified whenever the role changes.
    pub(crate) role_changed: Notify,
    /// The last log entry at startup; `None` if the log is corrupt.
    opened: Option<(Index, Term)>,
    recent: RefCell<RecentEntries>,
    pub(crate) dirty: Cell<bool>,
    pub(crate) quiesced: Cell<bool>,
    announced: Cell<(ReplicaId, Term)>,
}

impl<B: IoBackend, M: StateMachine> ReplicatedStateMachine<B, M> {
    pub(crate) fn new(
        log: Rc<RaftGroupLog<B>>,
        driver: Option<Driver>,
        machine: M,
    ) -> ReplicatedStateMachine<B, M> {
        // Raft's log may start before the applied index. A lagging follower then gets the replayed entries
        // instead of a snapshot.
        let start = driver.as_ref().map_or(log.state().start.index, |driver| driver.start().index);
        let recent = RecentEntries::new(start, log.take_replayed());

        let last = |driver: &Driver| Some((driver.last_index(), driver.term_at(driver.last_index())?));
        ReplicatedStateMachine {
            opened: driver.as_ref().and_then(last),
            log,
            driver: RefCell::new(driver),
            machine: RefCell::new(machine),
            prepared: RefCell::new(None),
            waiters: RefCell::default(),
            role: Cell::default(),
            role_changed: Notify::new(),
            recent: RefCell::new(recent),
            dirty: Cell::new(false),
            quiesced: Cell::new(false),
            announced: Cell::default(),
        }
    }

    /// Whether this replica has committed entries that its leader lacks.
    pub fn has_diverged(&self) -> bool {
        self.log.has_diverged.get()
    }

    /// Whether a majority of the replicas follows another history than this one.
    pub fn is_outvoted(&self) -> bool {
        self.driver.borrow().as_ref().is_some_and(Driver::is_outvoted)
    }

    /// Whether the log is corrupt. The state then ends at the corruption, and nothing more is committed.
    pub fn is_corrupt(&self) -> bool {
        self.driver.borrow().is_none()
    }

    /// Accesses the committed state, for callers that need it complete and current.
    ///
    /// # Errors
    /// [`Code::Corrupt`] if the log is corrupt; [`Code::NotLeader`] or [`Code::NotReady`] if this node is not
    /// the leader.
    pub fn read<T>(&self, access: impl FnOnce(&M) -> T) -> Result<T> {
        self.check_serving().map(|_| self.with(access))
    }

    /// Accesses the committed state, which may be stale.
    pub fn with<T>(&self, access: impl FnOnce(&M) -> T) -> T {
        access(&self.machine.borrow())
    }

    /// Whether this node is the leader and has applied all entries of earlier terms, so that its state is
    /// current.
    pub fn is_serving(&self) -> bool {
        self.serving_term().is_some()
    }

    /// The term in which it is serving.
    pub(crate) fn serving_term(&self) -> Option<Term> {
        match self.role.get() {
            Role::Leader(term) => Some(term),
            _ => None,
        }
    }

    /// The term in which this node is serving, or the reason why it is not. Without a lease its state may be
    /// stale.
    pub(crate) fn check_serving(&self) -> Result<Term> {
        let driver = self.driver.borrow();
        let driver = driver.as_ref().ok_or_else(corrupt_error::<M>)?;
        self.serving_term().filter(|_| driver.members().has_lease()).ok_or_else(|| not_serving::<M>(driver))
    }

    /// Whether the state is at least as new as before the last restart. A restarted replica may know a lower
    /// commit index than before, until a leader updates it.
    pub fn has_caught_up(&self) -> bool {
        let start = &self.log.state().start;
        self.opened.is_some_and(|(index, term)| start.index >= index || start.term > term)
    }

    /// The member nodes, and whether each responds to this node, which must be the leader.
    pub(crate) fn responsive(&self) -> Vec<(NodeId, bool)> {
        let driver = self.driver.borrow();
        let Some(driver) = driver.as_ref() else { return Vec::new() };
        let responsive: Vec<_> = driver.members().responsive().collect();
        let mut nodes = BTreeMap::new();
        for id in driver.conf().members() {
            // A lost replica may still be a member alongside its replacement.
            *nodes.entry(node_of_state_replica(id)).or_default() |= responsive.contains(&id);
        }
        nodes.into_iter().collect()
    }

    /// The last log index and the applied index.
    pub(crate) fn last_and_applied(&self) -> (Index, Index) {
        let driver = self.driver.borrow();
        driver.as_ref().map(|driver| (driver.last_index(), driver.applied_index())).unwrap_or_default()
    }

    /// Proposes a no-op entry.
    pub(crate) fn propose_noop(&self) -> Result<()> {
        let mut driver = self.driver.borrow_mut();
        let driver = driver.as_mut().ok_or_else(corrupt_error::<M>)?;
        let proposed = driver.propose_noop().map(|_| ());
        proposed.map_err(|_| not_serving::<M>(driver))
    }

    /// Proposes a command. The receiver yields its outcome once it is committed and applied.
    ///
    /// # Errors
    /// [`Code::LimitReached`] if the command is too large for the log.
    pub(crate) fn propose(&self, command: Bytes) -> Result<Receiver<Result<M::Outcome>>> {
        if command.len() > STATE_COMMAND_BYTES_MAX {
            let bytes = command.len();
            let message = format!(
                "the change takes {bytes} bytes, and the limit is {STATE_COMMAND_BYTES_MAX}; split it \
                 into smaller requests"
            );
            return Err(Error::new(Code::LimitReached, message));
        }
        let mut driver = self.driver.borrow_mut();
        let driver = driver.as_mut().ok_or_else(corrupt_error::<M>)?;
        let index = driver.propose(EntryKind::Command, command).map_err(|_| not_serving::<M>(driver))?;
        let term = driver.term();
        let (sender, receiver) = oneshot();
        self.waiters.borrow_mut().push_back(Waiter { index, term, sender });
        Ok(receiver)
    }
}

impl<B: IoBackend, M: StateMachine> RaftReplica<B> for ReplicatedStateMachine<B, M> {
    fn name(&self) -> PartitionName {
        PartitionName::in_view(&MetadataView::default(), self.log.raft_group())
    }

    fn log(&self) -> &Rc<RaftGroupLog<B>> {
        &self.log
    }

    fn driver(&self) -> &RefCell<Option<Driver>> {
        &self.driver
    }

    fn dirty(&self) -> &Cell<bool> {
        &self.dirty
    }

    fn quiesced(&self) -> &Cell<bool> {
        &self.quiesced
    }

    fn announced(&self) -> &Cell<(ReplicaId, Term)> {
        &self.announced
    }

    /// The metadata is not applied early, because a node acts on it with other journals and files.
    fn applies_early(&self) -> bool {
        self.log.raft_group() == RaftGroupId::OFFSETS
    }

    fn committed(&self, entry: &Entry, _: Option<&PartitionCommand>) -> Result<()> {
        let outcome = match entry.is_for_state_machine() {
            true => Some(self.machine.borrow_mut().apply(entry.index.0, &entry.data)?),
            false => None,
        };
        match is_sole_replica(&self.log) {
            true => self.recent.borrow_mut().skip(entry),
            false => self.recent.borrow_mut().push(entry),
        }
        let waiter = self.waiters.borrow_mut().pop_front_if(|waiter| waiter.index <= entry.index);
        if let Some(waiter) = waiter {
            let is_own = (waiter.index, waiter.term) == (entry.index, entry.term);
            waiter.sender.send(outcome.filter(|_| is_own).ok_or_else(lost_leadership::<M>));
        }
        Ok(())
    }

    fn update_role(&self, role: Role, _: bool) {
        let old = self.role.replace(role);
        if old.term() != role.term() {
            let waiters = self.waiters.take();
            waiters.into_iter().for_each(|waiter| waiter.sender.send(Err(lost_leadership::<M>())));
        }
        if old != role {
            self.role_changed.notify_all();
        }
    }

    fn entries(&self, range: (Index, Index), bytes_max: usize) -> Vec<Entry> {
        self.recent.borrow().range(range, bytes_max, [])
    }

    fn cached_after(&self) -> Index {
        self.recent.borrow().after()
    }

    fn machine_snapshot(&self) -> Bytes {
        self.machine.borrow().snapshot()
    }

    fn snapshot_in_pieces(&self) -> Option<Pieces> {
        self.machine.borrow().snapshot_in_pieces()
    }

    fn prepare(&self, machine: &Bytes, _: &Limits) -> Result<()> {
        *self.prepared.borrow_mut() = Some(M::restored(machine)?);
        Ok(())
    }

    fn install_prepared(&self) {
        let prepared = self.prepared.take().expect("the snapshot was decoded before it was installed");
        *self.machine.borrow_mut() = prepared;
        *self.recent.borrow_mut() = RecentEntries::new(self.log.state().start.index, Vec::new());
    }

    /// All replicas are on shard 0.
    fn location_of(&self, replica: ReplicaId) -> Option<(NodeId, ShardId)> {
        Some((node_of_state_replica(replica), ShardId(0)))
    }
}

fn corrupt_error<M: StateMachine>() -> Error {
    let message = format!(
        "this node's copy of the {} is corrupt; run `flumen check`, then restore the directory from a backup \
         (docs/recovery.md)",
        M::CONTENTS
    );
    Error::new(Code::Corrupt, message)
}

fn not_serving<M: StateMachine>(driver: &Driver) -> Error {
    match driver.leader().filter(|leader| *leader != driver.id()).map(node_of_state_replica) {
        Some(node) => Error::new(Code::NotLeader, format!("node {node} is the {}; retry there", M::LEADER)),
        None => Error::new(Code::NotReady, ["there is no active ", M::LEADER, "; retry"].concat()),
    }
}

fn lost_leadership<M: StateMachine>() -> Error {
    let message = format!(
        "this node stopped being the {} before the change was committed, so it may or may not have been \
         applied; check, or retry",
        M::LEADER
    );
    Error::new(Code::Timeout, message)
}
