//! Stall detection. The client retries silently; when one obstacle lasts, it logs the cause once and fails
//! over to another node, in case the current one is partitioned from its cluster.

use crate::core::moment::{Moment, earlier};
use flumen_model::{Code, Error};
use std::time::Duration;

/// Longer than a leader election.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// A blocking client reads its sockets only during calls, so the response that ends a stall may be waiting
/// there.
const CONFIRMATION_DELAY: Duration = Duration::from_millis(200);
/// After this many failovers in one stall, the bootstrap node is probably not the cause.
const FAST_FAILOVERS: u32 = 3;
const SLOW_FAILOVER_INTERVAL: Duration = Duration::from_secs(30);

/// What keeps a session from making progress.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Obstacle<'a> {
    /// A partition, the metadata or the consumer groups have no leader, according to the bootstrap node.
    NoLeader(&'a Error),
    /// The connection to the bootstrap node is down.
    Unreachable(&'a Error),
    /// A node returns another retriable error.
    Refused(&'a Error),
}

/// The time during which a session has had an obstacle without interruption.
#[derive(Debug)]
pub(crate) struct Stall {
    report_at: Moment,
    failover_at: Moment,
    failovers: u32,
    is_overdue: bool,
    /// The cause that was logged.
    cause: Option<Error>,
}

impl Stall {
    pub(crate) fn new(since: Moment) -> Stall {
        let due = since.plus(STALL_TIMEOUT);
        Stall { report_at: due, failover_at: due, failovers: 0, is_overdue: false, cause: None }
    }

    /// Logs the obstacle once it has lasted. A missing leader replaces an earlier cause, since it says more.
    pub(crate) fn report(&mut self, obstacle: Obstacle<'_>, now: Moment) {
        if now >= self.report_at && !std::mem::replace(&mut self.is_overdue, true) {
            self.report_at = now.plus(CONFIRMATION_DELAY);
            self.failover_at = self.report_at;
        }
        let is_new = match obstacle {
            Obstacle::NoLeader(_) => self.missing_leader().is_none(),
            Obstacle::Unreachable(_) | Obstacle::Refused(_) => self.cause.is_none(),
        };
        if now < self.report_at || !is_new {
            return;
        }
        let cause = match obstacle {
            Obstacle::NoLeader(error) => Error::new(
                Code::NotReady,
                format!(
                    "{error}; a majority of the nodes may be offline or unreachable: see `flumen cluster \
                     status`"
                ),
            ),
            Obstacle::Unreachable(error) | Obstacle::Refused(error) => error.clone(),
        };
        let is_unreachable = matches!(obstacle, Obstacle::Unreachable(_));
        tracing::warn!(target: "flumen_client::stall", %cause, is_unreachable, "no progress, retrying");
        self.cause = Some(cause);
    }

    /// The cause, once the stall has lasted.
    pub(crate) fn cause(&self) -> Option<&Error> {
        self.cause.as_ref()
    }

    /// The cause, if it is a missing leader.
    pub(crate) fn missing_leader(&self) -> Option<&Error> {
        self.cause().filter(|cause| cause.code == Code::NotReady)
    }

    /// Whether to fail over to another node now. If so, the next failover is scheduled.
    pub(crate) fn take_failover(&mut self, now: Moment) -> bool {
        if now < self.failover_at {
            return false;
        }
        self.failovers = self.failovers.saturating_add(1);
        let interval = if self.failovers < FAST_FAILOVERS { STALL_TIMEOUT } else { SLOW_FAILOVER_INTERVAL };
        self.failover_at = now.plus(interval);
        true
    }

    pub(crate) fn deadline(&self, now: Moment) -> Option<Moment> {
        let future = |at: Moment| (at > now).then_some(at);
        earlier(future(self.report_at), future(self.failover_at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_was_not_running_gets_time_to_read_its_sockets() {
        let error = Error::new(Code::NotReady, "no leader");
        let mut stall = Stall::new(Moment::default());
        let resumed = Moment(Duration::from_secs(60));
        stall.report(Obstacle::NoLeader(&error), resumed);
        assert!(stall.cause().is_none() && !stall.take_failover(resumed));
        let later = stall.deadline(resumed).unwrap();
        stall.report(Obstacle::NoLeader(&error), later);
        assert!(stall.missing_leader().is_some() && stall.take_failover(later));
        assert!(!stall.take_failover(later));
    }
}
