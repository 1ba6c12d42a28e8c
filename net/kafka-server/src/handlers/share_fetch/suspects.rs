//! The acquisition of a suspect job by a worker that prefetches, or fetches from all leaders at once; see [`Suspects`].

use super::java::is_java_client;
use super::other_leaders;
use crate::connection::Connection;
use crate::context::RequestContext;
use crate::quarantine::{Quarantine, QuarantineGuard, Stage, withhold_during_exit};
use crate::share_session::{FINAL_EPOCH, ShareSession};
use flumen_engine::shares::Suspects;
use flumen_io::{IoBackend, Mono};
use flumen_kafka::share::ShareRequest;
use flumen_model::{RaftGroupId, ShardId};
use flumen_rpc::{AcquireOutcome, ShareAcquireParams};
use std::time::Duration;

/// The bounds of the pause between two checks of a busy worker. It grows with the age of the quarantine.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// A client that prefetches, such as franz-go, gets a suspect job only in a fetch that arrives after this long without
/// jobs. Its application may exit after its last job. The client then waits for its pending fetches and releases their
/// jobs, which counts as a delivery.
const PREFETCH_DELAY: Duration = Duration::from_millis(100);

/// Whether the client fetches while its application runs a job. Java's does, but gets no further job from that node.
fn prefetches<B: IoBackend>(context: &RequestContext<B>) -> bool {
    !is_java_client(context) && !other_leaders::is_librdkafka(context)
}

/// Whether the worker could get a suspect job beside others.
fn need_quarantine<B: IoBackend>(context: &RequestContext<B>) -> bool {
    other_leaders::fetches_in_parallel(context) || prefetches(context)
}

/// Acquires records on this node, and a suspect job only in a quarantine.
pub(super) async fn acquire<B: IoBackend>(
    connection: &Connection<B>,
    session: &mut ShareSession,
    params: &ShareAcquireParams,
    wait: Duration,
) -> AcquireOutcome {
    let context = &connection.context;
    let until = context.server.backend().now().plus(wait);
    if session.quarantine.is_some()
        && let Some(found) = Box::pin(acquire_in_quarantine(connection, session, params, until)).await
    {
        return found;
    }
    let wait = until.since(context.server.backend().now());
    let mut found = other_leaders::acquire(context, session, params, wait).await;
    take_reports(context, session, params, &mut found);
    if session.quarantine.is_some() && found.acquired.is_empty() && found.refused.is_empty() {
        return Box::pin(acquire_in_quarantine(connection, session, params, until)).await.unwrap_or_default();
    }
    found
}

/// How a fetch treats the suspect jobs of its group's own queue.
pub(super) fn treatment<B: IoBackend>(
    context: &RequestContext<B>,
    group: &str,
    is_ordered: bool,
) -> Suspects {
    let view = context.view();
    if is_ordered && need_quarantine(context) {
        Suspects::Report
    } else if view.topic(group).is_some_and(|own| context.shard().settings_of(own).orders_by_key()) {
        Suspects::Deliver
    } else {
        Suspects::Unexpected
    }
}

/// Prepares a request that may end the worker's deliveries.
pub(super) async fn before_acknowledgements<B: IoBackend>(
    context: &RequestContext<B>,
    request: &ShareRequest,
    session: &ShareSession,
) {
    let is_final = request.epoch == FINAL_EPOCH;
    if is_final && session.held.is_some() && other_leaders::fetches_in_parallel(context) {
        withhold_during_exit(&context.server, &request.group, session.holder.member).await;
    }
    if let Some(guard) = &session.quarantine
        && (is_final || request.partitions.values().any(|acknowledgements| !acknowledgements.is_empty()))
    {
        guard.quarantine.check_before_acknowledgement(&context.server).await;
    }
}

/// Removes the results that only report a suspect job, and starts a quarantine for the first.
pub(super) fn take_reports<B: IoBackend>(
    context: &RequestContext<B>,
    session: &mut ShareSession,
    params: &ShareAcquireParams,
    found: &mut AcquireOutcome,
) {
    for report in found.acquired.extract_if(.., |records| records.acquired.is_empty()) {
        if session.quarantine.as_ref().is_none_or(|guard| guard.quarantine.is_over())
            && let Some(partition) = locate(params, report.raft_group)
        {
            let member = session.holder.member;
            session.quarantine =
                Some(Quarantine::start(&context.server, &params.share.name, member, partition));
        }
    }
}

fn locate(params: &ShareAcquireParams, raft_group: RaftGroupId) -> Option<(ShardId, RaftGroupId)> {
    let (shard, _) = params.raft_groups.iter().find(|(_, raft_groups)| raft_groups.contains(&raft_group))?;
    Some((*shard, raft_group))
}

/// What a fetch in a quarantine does after a check of the partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    AcquireSuspect,
    /// A busy worker may have to get its own jobs again before it can finish them.
    WaitForWorker,
    /// The worker prefetches, and has been idle for less than [`PREFETCH_DELAY`].
    WaitUntil(Mono),
    /// The worker prefetches, and only its next fetch shows that it has not exited.
    Respond,
}

impl Step {
    fn of(guard: &QuarantineGuard, prefetches: bool, fetch_arrived: Mono, now: Mono) -> Step {
        match guard.idle_since.map(|since| since.plus(PREFETCH_DELAY)) {
            None => Step::WaitForWorker,
            Some(due) if !prefetches || due <= fetch_arrived => Step::AcquireSuspect,
            Some(due) if due <= now => Step::Respond,
            Some(due) => Step::WaitUntil(due),
        }
    }
}

/// Waits until the worker holds no jobs, and acquires the suspect one. Returns `None` once the quarantine is over.
async fn acquire_in_quarantine<B: IoBackend>(
    connection: &Connection<B>,
    session: &mut ShareSession,
    params: &ShareAcquireParams,
    until: Mono,
) -> Option<AcquireOutcome> {
    let context = &connection.context;
    let backend = context.server.backend();
    let mut guard = session.quarantine.take()?;
    let quarantine = guard.quarantine.clone();
    let arrived = backend.now();
    // The session may no longer fetch from that partition.
    let (shard, raft_group) = locate(params, quarantine.partition.1)?;
    let only_suspect = ShareAcquireParams {
        raft_groups: vec![(shard, vec![raft_group])],
        suspects: Suspects::InQuarantine(quarantine.id),
        ..params.clone()
    };
    let found = loop {
        let stage = quarantine.extend(&context.server).await;
        if stage == Stage::Over {
            quarantine.end(&context.server).await;
            return None;
        }
        guard.idle_since = (stage != Stage::Busy).then(|| guard.idle_since.unwrap_or(backend.now()));
        let step = Step::of(&guard, prefetches(context), arrived, backend.now());
        // A worker that has exited looks idle, and the job would use up a delivery in its abandoned fetch.
        if step == Step::Respond || connection.transport.has_client_closed() {
            break AcquireOutcome::default();
        }

        let params = if step == Step::AcquireSuspect { &only_suspect } else { params };
        let mut found = context.router().acquire_shared(params, Duration::ZERO).await;
        found.acquired.retain(|records| !records.acquired.is_empty());
        if step == Step::AcquireSuspect && !found.acquired.is_empty() {
            quarantine.record_delivery(&context.server, stage).await;
        }
        if !found.acquired.is_empty() || !found.refused.is_empty() {
            guard.idle_since = None;
            break found;
        }

        let now = backend.now();
        let next_check = match step {
            Step::WaitUntil(due) => due,
            _ => now.plus(now.since(quarantine.since).clamp(PAUSE_MIN, PAUSE_MAX)),
        };
        backend.sleep(next_check.min(until).since(now)).await;
        if backend.now() >= until {
            break found;
        }
    };
    session.quarantine = Some(guard);
    Some(found)
}
