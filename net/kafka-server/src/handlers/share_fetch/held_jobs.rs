//! The points at which a share session of an ordered queue updates its core's lock keeper.

use super::java::{is_java_client, is_stuck};
use super::other_leaders::{fetches_in_parallel, is_librdkafka};
use crate::context::RequestContext;
use crate::held_jobs::{HeldJobs, Link, Observed};
use crate::share_session::ShareSession;
use flumen_engine::shares::{HELD_MAX, TIME_FOR_JOBS_MAX};
use flumen_io::IoBackend;
use flumen_kafka::share::ShareRequest;
use std::collections::BTreeSet;
use std::time::Duration;

/// Java's clients close a connection that has been idle for their `connections.max.idle.ms`, nine minutes by
/// default. The node's count can start a little later.
const JAVA_CLOSES_AFTER: Duration = Duration::from_secs(535);

/// The session has got jobs.
pub(super) fn keep<B: IoBackend>(
    context: &RequestContext<B>,
    request: &ShareRequest,
    session: &mut ShareSession,
) {
    let lock = session.lock();
    // These clients leave their group after their `max.poll.interval.ms`. Another one may never do so.
    let limits_pauses = is_java_client(context) || is_librdkafka(context);
    let jobs = HeldJobs {
        group: request.group.clone(),
        member: request.member.clone(),
        peer: context.peer,
        is_java: is_java_client(context),
        is_stuck: false,
        partitions: session.acquired_from.clone(),
        sent_at: context.server.backend().now(),
        lock,
        time_max: session.pace.time_for_jobs(lock, brokers_in_parallel(context, &request.group)),
        pause_max: if limits_pauses { HELD_MAX } else { TIME_FOR_JOBS_MAX },
        survived: session.survived,
        is_always_reserved: context.shard().live().stored.reserve_all_fetches,
        link: Link::Open,
        observed: Observed::default(),
    };
    session.held = Some(jobs.clone());
    let safe_for = jobs.first_extension_after();
    context.server.lock_keeper.keep(session.holder.connection, jobs, safe_for);
}

/// The session fetches, or renews a job.
pub(super) fn record_poll<B: IoBackend>(context: &RequestContext<B>, session: &ShareSession) {
    if session.held.is_some() {
        context.server.lock_keeper.record(session.holder.connection, HeldJobs::record_poll);
    }
}

/// The session has no more jobs.
pub(super) fn forget<B: IoBackend>(context: &RequestContext<B>, session: &mut ShareSession) {
    if session.held.take().is_some()
        && let Some(jobs) = context.server.lock_keeper.forget(session.holder.connection)
        && !jobs.has_left()
    {
        session.survived = session.survived.max(jobs.since_poll(context.server.backend().now()));
    }
}

/// The session's connection has ended after being idle for `idle_for`, so its locks are about to be shortened.
pub(super) fn keep_after_disconnect<B: IoBackend>(
    context: &RequestContext<B>,
    session: &mut ShareSession,
    idle_for: Duration,
) {
    let Some(jobs) = session.held.take() else { return };
    let keeper = &context.server.lock_keeper;
    let mut jobs = keeper.forget(session.holder.connection).unwrap_or(jobs);
    // A job whose renewal has failed still runs, and may have to wait for another before it is sent again.
    if session.pace.renews() {
        jobs.time_max = jobs.time_max.max(TIME_FOR_JOBS_MAX);
    }
    jobs.is_stuck = is_stuck(context, session);
    let is_idle = is_java_client(context) && idle_for >= JAVA_CLOSES_AFTER;
    jobs.record_disconnect(is_idle, context.server.backend().now());
    keeper.keep(session.holder.connection, jobs, Duration::ZERO);
}

/// The node ends the session because its member has lost the right on the group.
pub(super) fn keep_after_expulsion<B: IoBackend>(context: &RequestContext<B>, session: &mut ShareSession) {
    context.server.lock_keeper.record(session.holder.connection, HeldJobs::record_expulsion);
    session.held = None;
}

/// The number of nodes from which the worker can hold jobs at the same time.
fn brokers_in_parallel<B: IoBackend>(context: &RequestContext<B>, queue: &str) -> u32 {
    if !fetches_in_parallel(context) {
        return 1;
    }
    let view = context.view();
    let partitions = view.topic(queue).into_iter().flat_map(|queue| queue.partitions.iter());
    let leaders = partitions.filter_map(|partition| context.router().leader_of(&view, partition.raft_group));
    BTreeSet::from_iter(leaders.map(|(node, _)| node)).len() as u32
}
