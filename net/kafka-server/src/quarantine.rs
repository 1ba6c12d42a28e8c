//! A quarantine, on the node that has a suspect job for a worker; see [`flumen_engine::shares::Suspects`].
//!
//! It lasts while the job's partition has a suspect job or a lock of the worker. A task extends it meanwhile, because
//! the worker sends no request while it runs its jobs. If this node fails, the quarantine expires.
//!
//! Each extension also shows whether a partition could have given the worker another job. The delivery of the suspect
//! job then does not count.

use crate::server::Server;
use flumen_engine::shares::{Member, QuarantineId, QuarantineStatus};
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Mono};
use flumen_model::{RaftGroupId, ShardId};
use flumen_rpc::{MarkUnconfirmed, QuarantineWorker};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The time between two extensions, and the longest wait for the leaders.
const INTERVAL: Duration = Duration::from_secs(1);
const VALID_MS: u32 = 3000;

/// The state of a quarantine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The worker holds jobs, perhaps the suspect one.
    Busy,
    /// The worker may get the suspect job.
    Idle,
    /// The worker may get the suspect job, but could hold others from a leader that has not responded.
    Uncertain,
    /// The job has ended, or another worker has it.
    Over,
}

/// A quarantine. Its session shares it with the task, and can migrate to another core.
#[derive(Debug)]
pub(crate) struct Quarantine {
    pub(crate) id: QuarantineId,
    /// The partition of the suspect job.
    pub(crate) partition: (ShardId, RaftGroupId),
    pub(crate) since: Mono,
    queue: Box<str>,
    member: Member,
    /// The worker has got a suspect job in it.
    has_delivered: AtomicBool,
    /// Its session has ended, or no longer needs it.
    is_detached: AtomicBool,
    is_over: AtomicBool,
}

/// A session's quarantine. After this is dropped, the task ends it once the worker no longer holds the suspect job.
#[derive(Debug)]
pub(crate) struct QuarantineGuard {
    pub(crate) quarantine: Arc<Quarantine>,
    /// Since when the session has seen the worker without jobs.
    pub(crate) idle_since: Option<Mono>,
}

impl Drop for QuarantineGuard {
    fn drop(&mut self) {
        self.quarantine.is_detached.store(true, Ordering::Relaxed);
    }
}

impl Quarantine {
    /// The partitions learn of it with the first [`Self::extend`].
    pub(crate) fn start<B: IoBackend>(
        server: &Rc<Server<B>>,
        queue: &str,
        member: Member,
        partition: (ShardId, RaftGroupId),
    ) -> QuarantineGuard {
        tracing::debug!(?queue, "withholding other jobs from a Kafka worker that is to run a suspect job");
        let backend = server.backend();
        let quarantine = Arc::new(Quarantine {
            id: QuarantineId(backend.entropy().max(QuarantineId::EXIT.0 + 1)),
            partition,
            since: backend.now(),
            queue: queue.into(),
            member,
            has_delivered: AtomicBool::new(false),
            is_detached: AtomicBool::new(false),
            is_over: AtomicBool::new(false),
        });
        drop(backend.spawn(quarantine.clone().run(server.clone())));
        QuarantineGuard { quarantine, idle_since: None }
    }

    async fn run<B: IoBackend>(self: Arc<Self>, server: Rc<Server<B>>) {
        loop {
            server.backend().sleep(INTERVAL).await;
            if self.extend(&server).await == Stage::Over {
                return self.end(&server).await;
            }
        }
    }

    /// Lets the worker get other jobs again.
    pub(crate) async fn end<B: IoBackend>(&self, server: &Server<B>) {
        self.is_over.store(true, Ordering::Relaxed);
        send_to_leaders(server, self.request(Vec::new(), 0)).await;
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    /// Extends the quarantine in all partitions of the queue, unless it is over.
    pub(crate) async fn extend<B: IoBackend>(&self, server: &Server<B>) -> Stage {
        if self.is_over() {
            return Stage::Over;
        }
        let (shard, raft_group) = self.partition;
        let own = server.router().call(shard, self.request(vec![raft_group], VALID_MS)).await;
        let (own, has_delivered) = (own.unwrap_or_default(), self.has_delivered.load(Ordering::Relaxed));
        let is_needed = match self.is_detached.load(Ordering::Relaxed) {
            true => has_delivered && own.holds_jobs,
            false => own.has_suspect || own.holds_jobs,
        };
        if self.is_over() || !is_needed {
            return Stage::Over;
        }
        let all = send_to_leaders(server, self.request(Vec::new(), VALID_MS)).await;
        let partitions = server.shard().view().topic(&self.queue).map_or(0, |queue| queue.partitions.len());
        let is_intact = own.intact_partitions == 1 && all.intact_partitions as usize == partitions;
        if has_delivered && !is_intact {
            self.mark_unconfirmed(server).await;
        }
        match all.holds_jobs {
            true => Stage::Busy,
            false if all.partitions as usize == partitions => Stage::Idle,
            false => Stage::Uncertain,
        }
    }

    /// Notes that the worker has got the suspect job after a check with this result.
    pub(crate) async fn record_delivery<B: IoBackend>(&self, server: &Server<B>, stage: Stage) {
        self.has_delivered.store(true, Ordering::Relaxed);
        if stage == Stage::Uncertain {
            self.mark_unconfirmed(server).await;
        }
    }

    /// Checks the partitions before the worker ends a delivery, which can come before the task's next check.
    pub(crate) async fn check_before_acknowledgement<B: IoBackend>(&self, server: &Server<B>) {
        if self.has_delivered.load(Ordering::Relaxed) {
            self.extend(server).await;
        }
    }

    async fn mark_unconfirmed<B: IoBackend>(&self, server: &Server<B>) {
        tracing::debug!(queue = ?self.queue, "a partition has missed a quarantine; the delivery does not count");
        let (shard, raft_group) = self.partition;
        // If this node no longer leads, the change of the leader has interrupted the delivery anyway.
        let _ = server.router().call(shard, MarkUnconfirmed { raft_group, member: self.member }).await;
    }

    fn request(&self, raft_groups: Vec<RaftGroupId>, valid_ms: u32) -> QuarantineWorker {
        QuarantineWorker {
            share: self.queue.clone(),
            member: self.member,
            id: self.id,
            raft_groups,
            valid_ms,
        }
    }
}

/// Withholds all jobs from a worker that closes a session with jobs. Its fetches still wait on the other nodes, and
/// a job that they got would use up a delivery without running.
pub(crate) async fn withhold_during_exit<B: IoBackend>(server: &Server<B>, queue: &str, member: Member) {
    let id = QuarantineId::EXIT;
    send_to_leaders(
        server,
        QuarantineWorker { share: queue.into(), member, id, raft_groups: Vec::new(), valid_ms: VALID_MS },
    )
    .await;
}

/// Sends a request for all partitions of the queue. A leader that fails is left out, so that it
/// cannot stall the suspect job.
async fn send_to_leaders<B: IoBackend>(server: &Server<B>, request: QuarantineWorker) -> QuarantineStatus {
    let (backend, router) = (server.backend(), server.router());
    let leaders = router.partitions_by_leader(&server.shard().view(), &request.share);
    let calls = Vec::from_iter(leaders.into_iter().map(|((node, shard), raft_groups)| {
        backend.spawn(router.call_node(node, shard, QuarantineWorker { raft_groups, ..request.clone() }))
    }));
    let until = backend.now().plus(INTERVAL);
    let mut status = QuarantineStatus::default();
    for call in calls {
        if let Ok(Ok(more)) = timeout(backend, until.since(backend.now()), call).await {
            status = status.merge(more);
        }
    }
    status
}
