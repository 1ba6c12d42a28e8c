//! The unfinished jobs of one share session of an ordered queue, and how long their locks may last. No I/O.

use flumen_engine::groups::{HeartbeatOutage, ShareMemberLiveness, ShareMemberState, ShareMemberStatus};
use flumen_engine::shares::{Contact, DISCONNECT_GRACE, TIME_FOR_JOBS_MAX, long_fetch_after};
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
/// The first extension with `reserve_all_fetches`. The node must see the worker alive before an outage begins.
const RESERVED_EXTENSION_AFTER: Duration = Duration::from_millis(500);

/// The state of a session's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    Open,
    /// The worker has outlived it, as when its client closes idle connections or the node has closed it. Its exit
    /// would go unnoticed.
    Outlived,
    Broken,
}

/// The jobs that a session has got and not acknowledged.
#[derive(Clone, Debug)]
pub(crate) struct HeldJobs {
    pub(crate) group: String,
    pub(crate) member: String,
    pub(crate) peer: SocketAddr,
    pub(crate) is_java: bool,
    /// Its Java client was stuck when the connection ended.
    pub(crate) is_stuck: bool,
    pub(crate) partitions: BTreeSet<(ShardId, RaftGroupId)>,
    pub(crate) sent_at: Mono,
    pub(crate) lock: Duration,
    /// The time that these jobs may need.
    pub(crate) time_max: Duration,
    /// The longest pause between two polls, unless the client ends it earlier by leaving its group.
    pub(crate) pause_max: Duration,
    /// The longest time for which the worker has held earlier jobs without polling, and stayed in its group.
    pub(crate) survived: Duration,
    /// `reserve_all_fetches` was set when the session got the jobs.
    pub(crate) is_always_reserved: bool,
    pub(crate) link: Link,
    pub(crate) observed: Observed,
}

/// What the node has learned of the worker since it got the jobs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observed {
    state: ShareMemberState,
    /// When it was first seen to have left its group.
    left_at: Option<Mono>,
    /// It has shown that it is alive since its fetch became long. Any fetch of a dead worker grows old.
    is_in_long_fetch: bool,
    /// Its heartbeats prove nothing: an outage has hit its long fetch, and none has arrived since.
    may_have_left: bool,
    /// The node refuses its heartbeats.
    is_revoked: bool,
    /// Outside an outage, its heartbeats were missing, or not yet known to outlast its broken connection.
    may_be_dead: bool,
    /// It has left its group, and a node has the connection of its heartbeats.
    is_connected: bool,
    disconnected_at: Mono,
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
            departure: None,
        }
    }

    /// The time for which the new locks need no extension.
    pub(crate) fn first_extension_after(&self) -> Duration {
        if self.is_always_reserved { RESERVED_EXTENSION_AFTER } else { self.lock / 2 }
    }

    fn is_in_long_fetch(&self) -> bool {
        self.is_always_reserved || self.observed.is_in_long_fetch
    }

    pub(crate) fn record_poll(&mut self, now: Mono) {
        self.observed.polls = self.observed.polls.saturating_add(1);
        self.observed.polled_at = now;
        self.observed.is_in_long_fetch = false;
    }

    /// Whether the worker has renewed these jobs, buffered them behind one that it renews, or dropped them.
    fn has_kept_polling(&self) -> bool {
        self.observed.polls >= POLLS_MAX
    }

    fn is_still_polling(&self, now: Mono) -> bool {
        self.has_kept_polling() && now.since(self.observed.polled_at) < POLLING_ENDS_AFTER
    }

    /// Whether the jobs that the worker has not renewed are in its client's buffer. Java's consumer does not poll
    /// before its application has acknowledged or renewed every job that it has got.
    pub(crate) fn is_buffering(&self, now: Mono) -> bool {
        if self.link == Link::Open { self.is_java && self.is_still_polling(now) } else { self.is_stuck }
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

    /// Notes that the worker was alive `ago`. Its client does not leave the group in a fetch as long as earlier ones,
    /// and any new leader grants one lock time.
    fn record_life(&mut self, ago: Duration, now: Mono) {
        let long_after = long_fetch_after(self.lock).max(self.survived);
        self.observed.is_in_long_fetch |=
            self.since_poll(now) > long_after + ago && self.time_to_run() > self.lock;
    }

    /// The time that the next leader must grant even if it cannot reach the worker.
    pub(crate) fn reserved(&self) -> Duration {
        let has_probably_exited = self.link == Link::Broken && self.observed.may_be_dead;
        let is_needed = (self.is_in_long_fetch() || self.has_left()) && !has_probably_exited;
        if is_needed { self.time_to_run() } else { Duration::ZERO }
    }

    pub(crate) fn contact(&self) -> Contact {
        match self.has_left() {
            false => Contact::InGroup,
            true if self.link == Link::Outlived && !self.observed.is_connected => Contact::Unreachable,
            true => Contact::Departed,
        }
    }

    /// Notes that the session's connection has ended. `is_idle` says that the client has closed it for that reason.
    pub(crate) fn record_disconnect(&mut self, is_idle: bool, now: Mono) {
        if is_idle || self.link == Link::Outlived {
            self.link = Link::Outlived;
            return;
        }
        self.link = Link::Broken;
        let observed = &mut self.observed;
        (observed.may_have_left, observed.is_revoked, observed.may_be_dead) = (false, false, true);
        observed.disconnected_at = now;
    }

    /// Notes that the worker has lost its right to send heartbeats.
    pub(crate) fn record_revocation(&mut self) {
        self.observed.is_revoked = true;
    }

    /// Notes that the node ends the session because of a revocation. Nothing will show when the worker is done. A
    /// busy worker always holds jobs, so only a long fetch gets more than one lock time.
    pub(crate) fn record_expulsion(&mut self, now: Mono) {
        self.record_life(Duration::ZERO, now);
        if self.reserved().is_zero() {
            self.time_max = self.lock;
        }
        self.record_revocation();
        self.link = Link::Outlived;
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
    pub(crate) fn record_status(
        &mut self,
        status: ShareMemberStatus,
        outage: HeartbeatOutage,
        now: Mono,
    ) -> Duration {
        use ShareMemberState::{Left, LeftButConnected, Unknown};
        let sends_heartbeats = status.state.is_in_group() && status.alive_ms > 0;
        if sends_heartbeats {
            self.record_life(Duration::from_millis(status.silent_ms), now);
        }
        let is_in_long_fetch = self.is_in_long_fetch();
        let observed = &mut self.observed;
        let is_outage = outage.began_ms_ago.is_some();
        if is_outage {
            observed.may_have_left |= is_in_long_fetch && !observed.may_be_dead;
        } else {
            let may_have_exited =
                self.link == Link::Broken && now.since(observed.disconnected_at) <= OUTLIVES_AFTER;
            observed.may_have_left &= !sends_heartbeats;
            observed.may_be_dead = status.alive_ms == 0 || may_have_exited;
        }
        if status.needs_ms > 0 {
            observed.needs_until = now.plus(Duration::from_millis(status.needs_ms)).max(observed.needs_until);
        }
        // A client does not repeat a leave that has failed.
        let is_presumed_alive = observed.may_have_left || observed.is_revoked;
        let is_missing = is_presumed_alive && !is_outage && status.alive_ms == 0;
        observed.is_connected = status.state == LeftButConnected;
        observed.outlives_since = (self.link == Link::Broken && observed.is_connected)
            .then(|| observed.outlives_since.unwrap_or(now));
        let has_outlived = observed.outlives_since.is_some_and(|since| now.since(since) > OUTLIVES_AFTER);
        if self.link == Link::Broken && (has_outlived || is_missing) {
            self.link = Link::Outlived;
        }
        observed.state = match (&observed.state, status.state) {
            // The coordinator soon forgets that a member has left.
            (Left, Unknown) | (_, LeftButConnected) => Left,
            _ if is_missing => Left,
            (_, state) => state,
        };
        observed.left_at = (observed.state == Left).then(|| observed.left_at.unwrap_or(now));
        let alive_for = Duration::from_millis(status.alive_ms.max(outage.rejoin_ms));
        if is_presumed_alive || observed.state == Left && self.link != Link::Broken {
            alive_for.max(DISCONNECT_GRACE)
        } else {
            alive_for
        }
    }

    /// The longest time from a job's delivery, or from the end of the worker's renewals, to the end of its lock.
    pub(crate) fn held_max(&self, partition: RaftGroupId, now: Mono) -> Duration {
        let needed = self.pause(partition, now) + self.time_to_run();
        if self.is_still_polling(now) {
            // Unless it renews a job, it has dropped these. The limit leaves time to notice that the polls end.
            self.time_to_run().min(2 * self.lock.max(POLLING_ENDS_AFTER))
        } else if self.link != Link::Open && self.observed.state.lacks(partition) {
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
            is_java: false,
            is_stuck: false,
            partitions: BTreeSet::new(),
            sent_at: Mono(0),
            lock,
            time_max: 16 * lock,
            pause_max: TIME_FOR_JOBS_MAX,
            survived: Duration::ZERO,
            is_always_reserved: false,
            link: Link::Open,
            observed: Observed::default(),
        };
        let mut record = |state, alive_ms, rejoin_ms, after| {
            let status = ShareMemberStatus { alive_ms, state, ..Default::default() };
            let outage = HeartbeatOutage { rejoin_ms, began_ms_ago: (rejoin_ms > 0).then_some(0) };
            jobs.record_status(status, outage, Mono(0).plus(Duration::from_secs(seconds + after)))
        };
        record(ShareMemberState::HasAll, if was_frozen { 0 } else { 4000 }, 0, 0);
        record(ShareMemberState::Unknown, 0, 10_000, 1);
        record(ShareMemberState::Unknown, 0, 0, 11)
    }

    #[test]
    fn a_worker_in_a_long_fetch_may_have_left_while_its_coordinator_changed() {
        assert_eq!(alive_without_rejoining(20, false), DISCONNECT_GRACE);
        assert_eq!(alive_without_rejoining(20, true), Duration::ZERO);
        assert_eq!(alive_without_rejoining(9, false), Duration::ZERO);
    }
}
