//! The unfinished jobs of one share session of an ordered queue, and how long their locks may last. No I/O.

use flumen_engine::groups::{ShareMemberLiveness, ShareMemberState, ShareMemberStatus};
use flumen_engine::shares::{DISCONNECT_GRACE, TIME_FOR_JOBS_MAX};
use flumen_io::Mono;
use flumen_model::{RaftGroupId, ShardId};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// A worker that has fetched or renewed this often since it got its jobs is not running them one after another.
const POLLS_MAX: u8 = 20;

/// The state of a session's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    Open,
    /// The client has closed it for being idle, which does not mean that the worker has exited.
    ClosedAsIdle,
    Broken,
}

/// The jobs that a session has got and not acknowledged.
#[derive(Clone, Debug)]
pub(crate) struct HeldJobs {
    pub(crate) group: String,
    pub(crate) member: String,
    pub(crate) peer: SocketAddr,
    pub(crate) partitions: BTreeSet<(ShardId, RaftGroupId)>,
    pub(crate) sent_at: Mono,
    pub(crate) lock: Duration,
    /// The time that these jobs may need.
    pub(crate) time_max: Duration,
    pub(crate) link: Link,
    pub(crate) observed: Observed,
}

/// What the node has learned of the worker since it got the jobs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observed {
    state: ShareMemberState,
    /// The time until which its jobs from any node may last. These may wait behind those.
    needs_until: Mono,
    polls: u8,
}

impl HeldJobs {
    pub(crate) fn liveness_request(&self, now: Mono) -> ShareMemberLiveness {
        let needs_ms = self.sent_at.plus(self.time_max).since(now).as_millis() as u64;
        ShareMemberLiveness { group: self.group.clone(), member: self.member.clone(), needs_ms }
    }

    pub(crate) fn record_poll(&mut self) {
        self.observed.polls = self.observed.polls.saturating_add(1);
    }

    /// Whether the worker renews these jobs, buffers them behind one that it renews, or has dropped them.
    fn keeps_polling(&self) -> bool {
        self.observed.polls >= POLLS_MAX
    }

    /// Whether the fetch has lasted so long that the worker may hang.
    pub(crate) fn is_overdue(&self, now: Mono) -> bool {
        now.since(self.sent_at) > TIME_FOR_JOBS_MAX.max(self.lock) && !self.keeps_polling()
    }

    /// Notes the coordinator's response, and returns how long the worker counts as alive from now.
    ///
    /// A client leaves its group when a fetch outlasts its `max.poll.interval.ms`, but its application keeps
    /// running the jobs. From then on, the connection is the only sign of life.
    pub(crate) fn record_status(&mut self, status: ShareMemberStatus, now: Mono) -> Duration {
        let observed = &mut self.observed;
        if status.needs_ms > 0 {
            observed.needs_until = now.plus(Duration::from_millis(status.needs_ms)).max(observed.needs_until);
        }
        // The coordinator soon forgets that a member has left.
        if (&observed.state, &status.state) != (&ShareMemberState::Left, &ShareMemberState::Unknown) {
            observed.state = status.state;
        }
        let alive_for = Duration::from_millis(status.alive_ms);
        match observed.state == ShareMemberState::Left && self.link != Link::Broken {
            true => alive_for.max(DISCONNECT_GRACE),
            false => alive_for,
        }
    }

    /// The longest time from a job's delivery to the end of its lock.
    pub(crate) fn held_max(&self, partition: RaftGroupId) -> Duration {
        let Observed { state, needs_until, .. } = &self.observed;
        let needed = self.time_max.max(needs_until.since(self.sent_at));
        // A worker that has dropped the jobs may never acknowledge them, or request them again.
        let may_have_dropped = self.keeps_polling() || (self.link != Link::Open && state.lacks(partition));
        if may_have_dropped { needed.min(TIME_FOR_JOBS_MAX) } else { needed }
    }
}
