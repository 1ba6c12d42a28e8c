//! The extension of locks for Kafka workers of ordered queues.
//!
//! Such a worker runs a fetch's jobs one after another, and most cannot renew. It also keeps running them after
//! its connection has broken. If their locks ended, their keys would continue elsewhere while the jobs still wait
//! inside the worker. So the node extends the locks for as long as the worker shows that it is alive.

use crate::held_jobs::HeldJobs;
use flumen_engine::groups::{HeartbeatOutage, ShareMemberStatus};
use flumen_engine::shares::Contact;
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Mono};
use flumen_model::Result;
use flumen_rpc::{ExtendLocks, Router};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const TICK: Duration = Duration::from_millis(250);
/// The time between two extensions of a worker's locks, and the longest wait for the coordinator.
const INTERVAL: Duration = Duration::from_secs(1);
/// The extension while the coordinator does not respond.
const WITHOUT_COORDINATOR: Duration = Duration::from_secs(5);
/// The latest time for the first extension. The coordinator remembers for only a minute that a member has left.
const FIRST_EXTENSION_WITHIN: Duration = Duration::from_secs(15);
/// A session is forgotten after this many failed extensions in a row. A leader without a lease refuses them, and
/// by then has either got it back or stepped down. The next leader inherits the locks.
const FAILURES_MAX: u8 = 5;

/// A session whose locks are kept.
struct Kept {
    jobs: HeldJobs,
    /// When the locks need their next extension.
    due: Mono,
    /// The failed extensions since the last one that has succeeded.
    failures: u8,
    is_logged: bool,
}

/// The sessions of one core that hold jobs of an ordered queue, by connection id.
pub(crate) struct LockKeeper<B: IoBackend> {
    backend: B,
    router: Rc<Router<B>>,
    sessions: RefCell<BTreeMap<u64, Kept>>,
    is_running: Cell<bool>,
}

impl<B: IoBackend> LockKeeper<B> {
    pub(crate) fn new(backend: B, router: Rc<Router<B>>) -> Rc<Self> {
        Rc::new(LockKeeper { backend, router, sessions: RefCell::default(), is_running: Cell::new(false) })
    }

    /// Keeps a session's locks until they have ended, or until [`Self::forget`]. They need no extension for `safe_for`.
    pub(crate) fn keep(self: &Rc<Self>, connection: u64, jobs: HeldJobs, safe_for: Duration) {
        let due = self.backend.now().plus(safe_for.min(FIRST_EXTENSION_WITHIN));
        self.sessions.borrow_mut().insert(connection, Kept { jobs, due, failures: 0, is_logged: false });
        if !self.is_running.replace(true) {
            drop(self.backend.spawn(self.clone().run()));
        }
    }

    /// Whether a session held locks at their last extension.
    pub(crate) fn keeps(&self, connection: u64) -> bool {
        self.sessions.borrow().contains_key(&connection)
    }

    /// Notes an event of a session whose locks are kept.
    pub(crate) fn record(&self, connection: u64, event: impl FnOnce(&mut HeldJobs, Mono)) {
        if let Some(kept) = self.sessions.borrow_mut().get_mut(&connection) {
            event(&mut kept.jobs, self.backend.now());
        }
    }

    /// Returns the session's jobs, with all that is known of their worker.
    pub(crate) fn forget(&self, connection: u64) -> Option<HeldJobs> {
        self.sessions.borrow_mut().remove(&connection).map(|kept| kept.jobs)
    }

    /// Runs only while there are sessions, so that an idle core has no timer.
    async fn run(self: Rc<Self>) {
        while !self.sessions.borrow().is_empty() {
            self.backend.sleep(TICK).await;
            let now = self.backend.now();
            for (connection, kept) in
                self.sessions.borrow_mut().iter_mut().filter(|(_, kept)| kept.due <= now)
            {
                kept.due = now.plus(INTERVAL);
                drop(self.backend.spawn(self.clone().extend(*connection, kept.due)));
            }
        }
        self.is_running.set(false);
    }

    /// Accesses a session, unless it has got new jobs or a later extension since the one that set `due`.
    fn with_session<T>(&self, connection: u64, due: Mono, access: impl FnOnce(&mut Kept) -> T) -> Option<T> {
        self.sessions.borrow_mut().get_mut(&connection).filter(|kept| kept.due == due).map(access)
    }

    async fn extend(self: Rc<Self>, connection: u64, due: Mono) {
        let now = self.backend.now();
        let Some(request) = self.with_session(connection, due, |kept| kept.jobs.liveness_request(now)) else {
            return;
        };
        let request = self.backend.spawn(self.router.call_coordinator(request));
        let status = timeout(&self.backend, INTERVAL, request).await.ok();

        // A slow coordinator delays every extension beyond the next `due`, so this one continues anyway.
        let (by, jobs) = match self.sessions.borrow_mut().get_mut(&connection) {
            Some(kept) => (self.extension_for(&mut kept.jobs, status), kept.jobs.clone()),
            None => return,
        };
        let (mut holds_locks, mut has_failed) = (false, false);
        for &(shard, raft_group) in &jobs.partitions {
            let request = ExtendLocks {
                raft_group,
                connection,
                by_ms: by.as_millis() as u64,
                held_ms_max: jobs.held_max(raft_group, self.backend.now()).as_millis() as u64,
                expected_ms: jobs.expected().as_millis() as u64,
                contact: jobs.contact(),
                reserved_ms: if by.is_zero() { 0 } else { jobs.reserved().as_millis() as u64 },
                is_buffering: jobs.is_buffering(self.backend.now()),
            };
            let result = self.router.call(shard, request).await;
            holds_locks |= result == Ok(true);
            has_failed |= result.is_err();
        }
        let has_ended = self.with_session(connection, due, |kept| {
            if holds_locks {
                kept.log_if_long(now);
            } else if !has_failed && !by.is_zero() {
                kept.log_if_expired(now);
            }
            kept.failures = if has_failed && !holds_locks { kept.failures + 1 } else { 0 };
            !holds_locks && (!has_failed || kept.failures >= FAILURES_MAX)
        });
        if has_ended == Some(true) {
            self.forget(connection);
        }
    }

    /// How long the worker counts as alive from now.
    fn extension_for(
        &self,
        jobs: &mut HeldJobs,
        status: Option<Result<(ShareMemberStatus, HeartbeatOutage)>>,
    ) -> Duration {
        match status {
            Some(Ok((status, outage))) => jobs.record_status(status, outage, self.backend.now()),
            _ => WITHOUT_COORDINATOR,
        }
    }
}

impl Kept {
    fn log_if_long(&mut self, now: Mono) {
        let HeldJobs { group, member, peer, .. } = &self.jobs;
        if self.is_logged {
            return;
        }
        if self.jobs.contact() == Contact::Unreachable {
            tracing::warn!(
                queue = ?group,
                ?member,
                %peer,
                "a Kafka worker has lost its connections but may still run its jobs, so their keys wait; if it has \
                 exited, see `flumen queue release`"
            );
        } else if self.jobs.has_left() {
            tracing::warn!(
                queue = ?group,
                ?member,
                %peer,
                "a Kafka worker has left its group but still holds jobs, and their keys wait; restart it if it \
                 hangs, or raise its max.poll.interval.ms"
            );
        } else if self.jobs.is_overdue(now) {
            tracing::warn!(
                queue = ?group,
                ?member,
                %peer,
                "a Kafka worker has held the jobs of one fetch for over five minutes, and their keys wait; \
                 restart it if it hangs, or lower its max.poll.records"
            );
        } else {
            return;
        }
        self.is_logged = true;
    }

    /// The status warns only of repeated expiries, but a single one can reorder a key if its worker is alive.
    fn log_if_expired(&self, now: Mono) {
        let HeldJobs { group, member, peer, .. } = &self.jobs;
        if self.jobs.has_outlasted_lock(now) {
            tracing::warn!(
                queue = ?group,
                ?member,
                %peer,
                "the locks of a live Kafka worker have expired, so it may run their jobs after later ones; \
                 raise queue.lock.ms above its longest job, and its max.poll.interval.ms above its longest pause"
            );
        }
    }
}
