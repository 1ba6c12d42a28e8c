//! The log events for elections and leader changes, with their cause.
//!
//! Changes of partition leaders are summarized, because a failover changes many at once. The first election
//! of a new or restarted replica is logged only at `debug`. Each change of the controller or the group
//! coordinator has its own line on every node of a cluster.

use super::Shard;
use super::event_summary::{Event, Severity};
use crate::partition_name::log_partition;
use crate::raft_replica::{RaftReplica, is_sole_replica};
use flumen_io::IoBackend;
use flumen_model::{NodeId, RaftGroupId};
use flumen_replication::{Driver, LeaderChangeCause, ReplicaId, Term};

/// A leader change as one replica sees it.
#[derive(Clone, Copy)]
enum Change {
    Elected,
    SteppedDown,
    LeaderLost,
    NewLeader,
}

impl Change {
    /// `None` if only the term has changed, and there is still no leader.
    fn between(own: ReplicaId, old: ReplicaId, new: ReplicaId) -> Option<Change> {
        match (old, new) {
            (ReplicaId::NONE, ReplicaId::NONE) => None,
            _ if new == own => Some(Change::Elected),
            _ if old == own => Some(Change::SteppedDown),
            (_, ReplicaId::NONE) => Some(Change::LeaderLost),
            _ => Some(Change::NewLeader),
        }
    }

    fn message(self) -> &'static str {
        match self {
            Change::Elected => "leader change: this node was elected",
            Change::SteppedDown => "leader change: this node stepped down",
            Change::LeaderLost => "leader lost; waiting for an election",
            Change::NewLeader => "leader change: another node was elected",
        }
    }

    /// The level of the change's summary; `None` if it is routine, or if the old or new leader reports it.
    fn severity(self, cause: LeaderChangeCause) -> Option<Severity> {
        use LeaderChangeCause::{ElectionTimeout, LeaderOffline, LeaderRestarted, LostQuorum, Startup};
        match (self, cause) {
            (_, Startup) => None,
            (Change::SteppedDown, LostQuorum) => Some(Severity::Warn),
            (Change::Elected | Change::SteppedDown, _)
            | (Change::LeaderLost, ElectionTimeout | LeaderOffline | LeaderRestarted) => Some(Severity::Info),
            (Change::LeaderLost | Change::NewLeader, _) => None,
        }
    }
}

impl<B: IoBackend> Shard<B> {
    /// Logs that a replica's leader has changed from `old` to `new`, which is on the node `leader`.
    pub(super) fn log_leader_change(
        &self,
        replica: &dyn RaftReplica<B>,
        old: ReplicaId,
        (new, term): (ReplicaId, Term),
        leader: Option<NodeId>,
    ) {
        let Some(change) = Change::between(replica.log().state().replica, old, new) else { return };
        let cause = replica.driver().borrow().as_ref().map(Driver::leader_change_cause).unwrap_or_default();
        let name = replica.name();
        let severity = change.severity(cause);
        if matches!((change, severity), (Change::Elected, Some(_))) {
            self.activity.elections.update(|count| count + 1);
        }

        let cause = cause.as_str();
        let leader = leader.map(|node| node.0);
        let leader_epoch = term.0;

        // A standalone node's roles have no other candidate, so their elections are routine.
        let role = match name.raft_group() {
            _ if is_sole_replica(replica.log()) => None,
            RaftGroupId::METADATA => Some("controller"),
            RaftGroupId::OFFSETS => Some("group coordinator"),
            _ => None,
        };
        match (role, leader, severity) {
            (Some(role), Some(_), _) => {
                log_partition!(info, name, leader, leader_epoch, cause, "{role} elected")
            }
            (Some(role), None, Some(Severity::Warn)) => {
                log_partition!(warn, name, leader_epoch, cause, "{role} lost; waiting for an election")
            }
            (Some(role), None, Some(_)) => {
                log_partition!(info, name, leader_epoch, cause, "{role} lost; waiting for an election")
            }
            _ => {
                let message = change.message();
                log_partition!(debug, name, leader, leader_epoch, cause, "{message}");
                if let Some(severity) = severity {
                    self.events.record(Event { message, cause: Some(cause), severity }, &name, None);
                }
            }
        }
    }
}
