//! The points at which a share session of an ordered queue updates its core's lock keeper.

use super::other_leaders::is_librdkafka;
use crate::context::RequestContext;
use crate::lock_keeper::HeldJobs;
use crate::share_session::ShareSession;
use flumen_engine::groups::ShareMemberLiveness;
use flumen_engine::shares::TIME_FOR_JOBS_MAX;
use flumen_io::IoBackend;
use flumen_kafka::share::ShareRequest;
use std::collections::BTreeSet;

/// The session has got jobs.
pub(super) fn keep<B: IoBackend>(
    context: &RequestContext<B>,
    request: &ShareRequest,
    session: &mut ShareSession,
) {
    let lock = session.lock();
    let jobs = HeldJobs {
        member: ShareMemberLiveness { group: request.group.clone(), member: request.member.clone() },
        partitions: session.acquired_from.clone(),
        time_max: session.pace.time_for_jobs(lock, brokers_in_parallel(context, &request.group)),
        due: context.server.backend().now().plus(lock / 2),
        is_connected: true,
        failures: 0,
    };
    session.held = Some(jobs.clone());
    context.server.lock_keeper.keep(session.holder.connection, jobs);
}

/// The session has no more jobs.
pub(super) fn forget<B: IoBackend>(context: &RequestContext<B>, session: &mut ShareSession) {
    if session.held.take().is_some() {
        context.server.lock_keeper.forget(session.holder.connection);
    }
}

/// The session's connection has ended, so its locks are about to be shortened.
pub(super) fn keep_after_disconnect<B: IoBackend>(context: &RequestContext<B>, session: &mut ShareSession) {
    if let Some(jobs) = session.held.take() {
        // A job whose renewal has failed still runs, and may have to wait for another before it is sent again.
        let time_max =
            if session.pace.renews() { jobs.time_max.max(TIME_FOR_JOBS_MAX) } else { jobs.time_max };
        let jobs = HeldJobs { due: context.server.backend().now(), is_connected: false, time_max, ..jobs };
        context.server.lock_keeper.keep(session.holder.connection, jobs);
    }
}

/// The number of nodes from which the worker can hold jobs at the same time.
fn brokers_in_parallel<B: IoBackend>(context: &RequestContext<B>, queue: &str) -> u32 {
    if context.router().is_alone() || is_librdkafka(context) {
        return 1;
    }
    let view = context.view();
    let partitions = view.topic(queue).into_iter().flat_map(|queue| queue.partitions.iter());
    let leaders = partitions.filter_map(|partition| context.router().leader_of(&view, partition.raft_group));
    BTreeSet::from_iter(leaders.map(|(node, _)| node)).len() as u32
}
