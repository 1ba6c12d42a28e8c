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
/// A worker has stopped polling after this long without a fetch or a renewal.
const POLLING_ENDS_AFTER: Duration = Duration::from_secs(5);
/// A worker whose other connection lasts this long has not exited. It exceeds the age of the coordinator's facts.
const OUTLIVES_AFTER: Duration = Duration::from_secs(8);
/// A member that counts as alive for longer than this has got time to rejoin, which shows no heartbeat.
const HEARTBEAT_LASTS_MAX: Duration = Duration::from_secs(8);

/// The state of a session's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    Open,
    /// The worker has outlived it, as when its client closes idle connections. Its exit would go unnoticed.
    Outlived,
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
    /// The longest pause between two polls, unless the client ends it earlier by leaving its group.
    pub(crate) pause_max: Duration,
    /// The longest time for which the worker has held earlier jobs without polling, and stayed in its group.
    pub(crate) survived: Duration,
    pub(crate) link: Link,
    pub(crate) observed: Observed,
}

/// What the node has learned of the worker since it got the jobs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observed {
    state: ShareMemberState,
    /// When it was first seen to have left its group.
    left_at: Option<Mono>,
    /// Its fetch was late at its last known heartbeat, and no coordinator has seen its heartbeats stop.
    may_have_left: bool,
    /// The time until which its jobs from any node may last. These may wait behind those.
    needs_until: Mono,
    polls: u8,
    polled_at: Mono,
    /// Since when it has been seen connected elsewhere, with this connection broken and its group left.
    outlives_since: Option<Mono>,
}

impl HeldJobs {
    pub(crate) fn liveness_request(&self, now: Mono) -> ShareMemberLiveness {
        ShareMemberLiveness {
            group: self.group.clone(),
            member: self.member.clone(),
            needs_ms: self.sent_at.plus(self.time_max).since(now).as_millis() as u64,
            is_connected: false,
        }
    }

    pub(crate) fn record_poll(&mut self, now: Mono) {
        self.observed.polls = self.observed.polls.saturating_add(1);
        self.observed.polled_at = now;
    }

    /// Whether the worker has renewed these jobs, buffered them behind one that it renews, or dropped them.
    fn has_kept_polling(&self) -> bool {
        self.observed.polls >= POLLS_MAX
    }

    pub(crate) fn has_left(&self) -> bool {
        self.observed.left_at.is_some()
    }

    /// The time to run these jobs and those from other nodes, if each is shorter than its lock.
    fn time_to_run(&self) -> Duration {
        self.time_max.max(self.observed.needs_until.since(self.sent_at))
    }

    /// The time after a job's delivery from which the worker exceeds its lock.
    pub(crate) fn expected(&self) -> Duration {
        self.observed.polled_at.since(self.sent_at) + self.time_to_run()
    }

    pub(crate) fn since_poll(&self, now: Mono) -> Duration {
        now.since(self.sent_at.max(self.observed.polled_at))
    }

    /// Whether its jobs may each be shorter than their lock, but together have outlasted it since its last poll.
    /// A worker that always takes that long is not late, or it would hold up every restart.
    pub(crate) fn is_late(&self, now: Mono) -> bool {
        let since_poll = self.since_poll(now);
        since_poll > self.lock.max(self.survived * 5 / 4) && since_poll <= self.time_to_run()
    }

    /// The time for which the jobs may have waited for the application's next poll. A client still fetches after a
    /// poll has returned, and no request says when its application takes the jobs.
    ///
    /// It grows with the age of the last fetch, so it never keeps a job that the client has dropped before.
    fn pause(&self, partition: RaftGroupId, now: Mono) -> Duration {
        let may_have_dropped = self.has_kept_polling() || self.observed.state.lacks(partition);
        let pause_max = if may_have_dropped { TIME_FOR_JOBS_MAX } else { self.pause_max };
        // The grace period outlasts the time to the next extension, which the shortest lock does not.
        self.observed.left_at.unwrap_or(now.plus(DISCONNECT_GRACE)).since(self.sent_at).min(pause_max)
    }

    /// Whether the fetch has lasted so long that the worker may hang.
    pub(crate) fn is_overdue(&self, now: Mono) -> bool {
        now.since(self.sent_at) > TIME_FOR_JOBS_MAX.max(self.lock) && !self.has_kept_polling()
    }

    /// Whether the worker may still run these jobs, although they are older than their lock.
    pub(crate) fn has_outlasted_lock(&self, now: Mono) -> bool {
        self.link == Link::Open && now.since(self.sent_at) >= self.lock && !self.has_kept_polling()
    }

    /// Notes the coordinator's response, and returns how long the worker counts as alive from now.
    ///
    /// A client leaves its group when a fetch outlasts its `max.poll.interval.ms`, but its application keeps
    /// running the jobs. From then on, its connections are the only sign of life.
    pub(crate) fn record_status(&mut self, status: ShareMemberStatus, now: Mono) -> Duration {
        use ShareMemberState::{HasAll, HasOnly, Left, LeftButConnected, Unknown};
        let alive_for = Duration::from_millis(status.alive_ms);
        if matches!(status.state, HasAll | HasOnly(_)) && alive_for <= HEARTBEAT_LASTS_MAX {
            self.observed.may_have_left = !alive_for.is_zero() && self.is_late(now);
        }
        let observed = &mut self.observed;
        let is_missing = observed.may_have_left && self.link == Link::Open && alive_for < DISCONNECT_GRACE;
        if status.needs_ms > 0 {
            observed.needs_until = now.plus(Duration::from_millis(status.needs_ms)).max(observed.needs_until);
        }
        if self.link != Link::Broken || status.state != LeftButConnected {
            observed.outlives_since = None;
        } else if now.since(*observed.outlives_since.get_or_insert(now)) > OUTLIVES_AFTER {
            self.link = Link::Outlived;
        }
        observed.state = match (&observed.state, status.state) {
            // The coordinator soon forgets that a member has left.
            (Left, Unknown) | (_, LeftButConnected) => Left,
            // Its time to rejoin is ending. A client does not repeat a leave that the last coordinator has missed.
            (_, Unknown) if is_missing => Left,
            (_, state) => state,
        };
        observed.left_at = (observed.state == Left).then(|| observed.left_at.unwrap_or(now));
        if observed.state == Left && self.link != Link::Broken {
            alive_for.max(DISCONNECT_GRACE)
        } else {
            alive_for
        }
    }

    /// The longest time from a job's delivery, or from the end of the worker's renewals, to the end of its lock.
    pub(crate) fn held_max(&self, partition: RaftGroupId, now: Mono) -> Duration {
        let Observed { state, polled_at, .. } = &self.observed;
        let needed = self.pause(partition, now) + self.time_to_run();
        if self.has_kept_polling() && now.since(*polled_at) < POLLING_ENDS_AFTER {
            // Unless it renews a job, it has dropped these. The limit leaves time to notice that the polls end.
            self.time_to_run().min(2 * self.lock.max(POLLING_ENDS_AFTER))
        } else if self.link != Link::Open && state.lacks(partition) {
            // It will never request them again.
            needed.min(TIME_FOR_JOBS_MAX)
        } else {
            needed
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How long a worker counts as alive whose coordinator has changed `seconds` after it got 16 jobs, and which
    /// has not rejoined.
    fn alive_without_rejoining(seconds: u64, was_frozen: bool) -> Duration {
        let lock = Duration::from_secs(10);
        let mut jobs = HeldJobs {
            group: "jobs".into(),
            member: "a".into(),
            peer: ([127, 0, 0, 1], 1).into(),
            partitions: BTreeSet::new(),
            sent_at: Mono(0),
            lock,
            time_max: 16 * lock,
            pause_max: TIME_FOR_JOBS_MAX,
            survived: Duration::ZERO,
            link: Link::Open,
            observed: Observed::default(),
        };
        let mut record = |state, alive_ms, after| {
            let status = ShareMemberStatus { alive_ms, needs_ms: 0, state };
            jobs.record_status(status, Mono(0).plus(Duration::from_secs(seconds + after)))
        };
        record(ShareMemberState::HasAll, if was_frozen { 0 } else { 4000 }, 0);
        record(ShareMemberState::Unknown, 10_000, 1);
        record(ShareMemberState::Unknown, 0, 11)
    }

    #[test]
    fn a_worker_in_a_late_fetch_may_have_left_while_its_coordinator_changed() {
        assert_eq!(alive_without_rejoining(20, false), DISCONNECT_GRACE);
        assert_eq!(alive_without_rejoining(20, true), Duration::ZERO);
        assert_eq!(alive_without_rejoining(9, false), Duration::ZERO);
    }
}
