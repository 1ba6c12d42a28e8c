//! A partition's side of backpressure: whether a batch fits now, or will once the followers catch up.

use super::{Partition, full_followers};
use crate::raft_replica::{Role, is_sole_replica};
use flumen_io::IoBackend;
use flumen_model::node::limits::Limits;
use flumen_model::{Error, NodeId, ShardId};
use flumen_replication::Index;

impl<B: IoBackend> Partition<B> {
    /// Whether a batch of this size can be proposed without waiting. Also true for one that could never fit,
    /// so that it gets its error.
    pub(crate) fn has_capacity(&self, bytes: usize, limits: &Limits) -> bool {
        // Just created or just elected: this replica will accept batches in a moment, and no other will.
        // After an error, some Kafka clients would look for another leader and retry only after 5 seconds.
        let is_starting = match self.role.get() {
            Role::Follower => is_sole_replica(&self.log),
            Role::NewLeader(_) => !self.stalled.get(),
            Role::Leader(_) => false,
        };
        if is_starting && self.corruption().is_none() && !self.closed.get() {
            return false;
        }
        self.stalled.get() || !self.exceeds_uncommitted_limits(bytes, limits)
    }

    #[inline]
    fn exceeds_uncommitted_limits(&self, bytes: usize, limits: &Limits) -> bool {
        let in_flight = self.in_flight_bytes.get();
        let fits = in_flight + bytes <= limits.uncommitted_bytes_per_group_max
            && self.driver.borrow().as_ref().is_none_or(|driver| driver.has_capacity(bytes));
        in_flight > 0 && !fits
    }

    /// Whether this replica would accept a batch of this size once a quorum has stored more.
    pub(crate) fn is_backlogged(
        &self,
        bytes: usize,
        limits: &Limits,
        is_reachable: impl Fn((NodeId, ShardId)) -> bool,
    ) -> bool {
        let must_wait = match self.role.get() {
            Role::Follower => self.expects_reelection(is_reachable),
            Role::NewLeader(_) => true,
            Role::Leader(_) => {
                self.exceeds_uncommitted_limits(bytes, limits) || full_followers::are_needed(self)
            }
        };
        must_wait && self.check_open().is_ok() && self.corruption().is_none()
    }

    /// Whether this replica was the last leader, and reaches a majority that has elected no other. A leader
    /// steps down when its followers' disks hang, and its longer log usually wins the next election. An
    /// isolated one has probably been replaced, so its producers must look for the new leader.
    fn expects_reelection(&self, is_reachable: impl Fn((NodeId, ShardId)) -> bool) -> bool {
        let is_last_leader = self.driver.borrow().as_ref().is_some_and(|driver| {
            let (index, term) = self.proposed.get();
            let wrote_last = index > Index(0) && driver.term_at(driver.last_index()) == Some(term);
            driver.is_leader() || (wrote_last && driver.leader().is_none())
        });
        is_last_leader && {
            let others = self.other_replicas();
            2 * others.iter().filter(|place| is_reachable(**place)).count() >= others.len()
        }
    }

    /// Why the partition is backlogged.
    pub(crate) fn backlog_error(&self) -> Error {
        match self.check_writable(None) {
            Err(error) => error,
            Ok(_) if full_followers::are_needed(self) => full_followers::error(self),
            Ok(_) => self.backlogged(),
        }
    }

    /// Marks the partition as stalled because its followers do not respond. Appends do not wait for it until
    /// an entry commits.
    pub(crate) fn mark_stalled(&self) {
        self.stalled.set(!is_sole_replica(&self.log));
    }
}
