//! The acquisition of a suspect job by a worker that fetches from all leaders at once; see [`Suspects`].

use super::java::is_java_client;
use super::other_leaders;
use crate::connection::Connection;
use crate::context::RequestContext;
use crate::quarantine::{Quarantine, Stage};
use crate::share_session::ShareSession;
use flumen_engine::shares::Suspects;
use flumen_io::{IoBackend, Mono};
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
    let (arrived, prefetches) = (backend.now(), !is_java_client(context));
    // The session may no longer fetch from that partition.
    let (shard, raft_group) = locate(params, quarantine.partition.1)?;
    let only_suspect = ShareAcquireParams {
        raft_groups: vec![(shard, vec![raft_group])],
        suspects: Suspects::InQuarantine(quarantine.id),
        ..params.clone()
    };
    loop {
        guard.idle_since = match quarantine.extend(&context.server).await {
            Stage::Busy => None,
            Stage::Idle => guard.idle_since.or(Some(backend.now())),
            Stage::Over => {
                quarantine.end(&context.server).await;
                return None;
            }
        };
        let due = guard.idle_since.filter(|_| prefetches).map(|since| since.plus(PREFETCH_DELAY));
        let is_due = guard.idle_since.is_some() && due.is_none_or(|due| due <= arrived);
        let needs_new_fetch = !is_due && due.is_some_and(|due| due <= backend.now());
        // A worker that has exited looks idle, and the job would use up a delivery in its abandoned fetch.
        if needs_new_fetch || connection.transport.has_client_closed() {
            session.quarantine = Some(guard);
            return Some(AcquireOutcome::default());
        }
        // A busy worker may have to get its own jobs again before it can finish them.
        let params = if is_due { &only_suspect } else { params };
        let mut found = context.router().acquire_shared(params, Duration::ZERO).await;
        found.acquired.retain(|records| !records.acquired.is_empty());
        let is_empty = found.acquired.is_empty() && found.refused.is_empty();
        if is_empty {
            let now = backend.now();
            let pause = now.since(quarantine.since).clamp(PAUSE_MIN, PAUSE_MAX);
            let next_check = due.filter(|due| *due > now).unwrap_or(now.plus(pause));
            backend.sleep(next_check.min(until).since(now)).await;
        } else {
            guard.idle_since = None;
        }
        if !is_empty || backend.now() >= until {
            session.quarantine = Some(guard);
            return Some(found);
        }
    }
}
