//! The extension of locks for Kafka workers of ordered queues.
//!
//! Such a worker runs a fetch's jobs one after another, and most cannot renew. It also keeps running them after
//! its connection has broken. If their locks ended, their keys would continue elsewhere while the jobs still wait
//! inside the worker. So the node extends the locks for as long as the worker's heartbeats reach the coordinator.

use flumen_engine::groups::ShareMemberLiveness;
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Mono};
use flumen_model::{Code, RaftGroupId, ShardId};
use flumen_rpc::{ExtendLocks, Router};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

const TICK: Duration = Duration::from_millis(250);
/// The time between two extensions of a worker's locks, and the longest wait for the coordinator.
const INTERVAL: Duration = Duration::from_secs(1);
/// The extension while the coordinator does not respond.
const WITHOUT_COORDINATOR: Duration = Duration::from_secs(5);
/// A session is forgotten after this many failed extensions in a row. A leader without a lease refuses them, and
/// by then has either got it back or stepped down. The next leader inherits the locks.
const FAILURES_MAX: u8 = 5;

/// The unfinished jobs of one share session.
#[derive(Clone, Debug)]
pub(crate) struct HeldJobs {
    pub(crate) member: ShareMemberLiveness,
    pub(crate) partitions: BTreeSet<(ShardId, RaftGroupId)>,
    /// The longest time from a job's delivery to the end of its lock.
    pub(crate) time_max: Duration,
    /// When the locks need their next extension.
    pub(crate) due: Mono,
    pub(crate) is_connected: bool,
    /// The failed extensions since the last one that has succeeded.
    pub(crate) failures: u8,
}

/// The sessions of one core that hold jobs of an ordered queue, by connection id.
pub(crate) struct LockKeeper<B: IoBackend> {
    backend: B,
    router: Rc<Router<B>>,
    sessions: RefCell<BTreeMap<u64, HeldJobs>>,
    is_running: Cell<bool>,
}

impl<B: IoBackend> LockKeeper<B> {
    pub(crate) fn new(backend: B, router: Rc<Router<B>>) -> Rc<Self> {
        Rc::new(LockKeeper { backend, router, sessions: RefCell::default(), is_running: Cell::new(false) })
    }

    /// Keeps a session's locks until they have ended, or until [`Self::forget`].
    pub(crate) fn keep(self: &Rc<Self>, connection: u64, jobs: HeldJobs) {
        self.sessions.borrow_mut().insert(connection, jobs);
        if !self.is_running.replace(true) {
            drop(self.backend.spawn(self.clone().run()));
        }
    }

    /// Whether a session held locks at their last extension.
    pub(crate) fn keeps(&self, connection: u64) -> bool {
        self.sessions.borrow().contains_key(&connection)
    }

    pub(crate) fn forget(&self, connection: u64) {
        self.sessions.borrow_mut().remove(&connection);
    }

    /// Runs only while there are sessions, so that an idle core has no timer.
    async fn run(self: Rc<Self>) {
        while !self.sessions.borrow().is_empty() {
            self.backend.sleep(TICK).await;
            for (connection, jobs) in self.take_due() {
                drop(self.backend.spawn(self.clone().extend(connection, jobs)));
            }
        }
        self.is_running.set(false);
    }

    fn take_due(&self) -> Vec<(u64, HeldJobs)> {
        let now = self.backend.now();
        let mut due = Vec::new();
        for (connection, jobs) in self.sessions.borrow_mut().iter_mut().filter(|(_, jobs)| jobs.due <= now) {
            jobs.due = now.plus(INTERVAL);
            due.push((*connection, jobs.clone()));
        }
        due
    }

    async fn extend(self: Rc<Self>, connection: u64, jobs: HeldJobs) {
        let by = self.extension_for(&jobs).await;
        let (mut holds_locks, mut has_failed) = (false, false);
        for &(shard, raft_group) in &jobs.partitions {
            let request = ExtendLocks {
                raft_group,
                connection,
                by_ms: by.as_millis() as u64,
                held_ms_max: jobs.time_max.as_millis() as u64,
            };
            let result = self.router.call(shard, request).await;
            holds_locks |= result == Ok(true);
            has_failed |= result.is_err();
        }
        let mut sessions = self.sessions.borrow_mut();
        // The session may have got new jobs during the requests.
        let Some(kept) = sessions.get_mut(&connection).filter(|kept| kept.due == jobs.due) else { return };
        kept.failures = if has_failed && !holds_locks { kept.failures + 1 } else { 0 };
        if !holds_locks && (!has_failed || kept.failures >= FAILURES_MAX) {
            sessions.remove(&connection);
        }
    }

    /// How long the worker counts as alive from now.
    async fn extension_for(&self, jobs: &HeldJobs) -> Duration {
        let request = self.backend.spawn(self.router.call_coordinator(jobs.member.clone()));
        match timeout(&self.backend, INTERVAL, request).await {
            Ok(Ok(alive_ms)) => Duration::from_millis(alive_ms),
            // A coordinator of an earlier release never responds, so a dead worker would keep its locks.
            Ok(Err(error)) if error.code == Code::Unsupported && !jobs.is_connected => Duration::ZERO,
            _ => WITHOUT_COORDINATOR,
        }
    }
}
