//! The order in which the voters of a Raft group should lead it.

use crate::metadata::{LeaderPolicy, MetadataView, NodeState};
use crate::raft_replica::RaftReplica;
use flumen_io::IoBackend;
use flumen_model::NodeId;
use flumen_replication::{Driver, LeaderChangeCause, ReplicaId};
use std::collections::BTreeSet;

/// A Raft group accepts no appends while its next leader catches up, so that may lag by only this many
/// entries.
const LAG_ENTRIES_MAX: u64 = 4096;

/// The reasons why a replica should not lead, the strongest first. Leadership moves only to a lower penalty,
/// so it cannot circle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Penalty {
    is_cut_off: bool,
    is_in_maintenance: bool,
    is_slow: bool,
    lacks_store: bool,
    is_draining: bool,
    rack: usize,
}

/// Ranks replicas by one view of the metadata.
pub(crate) struct Ranking<'a> {
    view: &'a MetadataView,
    policy: LeaderPolicy<'a>,
    cut_off: Option<&'a BTreeSet<NodeId>>,
}

impl<'a> Ranking<'a> {
    pub(crate) fn of(view: &'a MetadataView) -> Ranking<'a> {
        Ranking { view, policy: LeaderPolicy::of(view), cut_off: None }
    }

    /// Ranks these nodes last for the internal Raft groups.
    pub(super) fn avoiding(self, cut_off: &'a BTreeSet<NodeId>) -> Ranking<'a> {
        Ranking { cut_off: Some(cut_off), ..self }
    }

    pub(crate) fn penalty<B: IoBackend>(
        &self,
        replica: &dyn RaftReplica<B>,
        driver: &Driver,
        id: ReplicaId,
    ) -> Penalty {
        let node = replica.location_of(id).map(|(node, _)| node).unwrap_or_default();
        Penalty {
            is_cut_off: driver.is_leader()
                && replica.log().raft_group().is_state()
                && self.cut_off.is_some_and(|nodes| nodes.contains(&node)),
            is_in_maintenance: self.policy.is_in_maintenance(node),
            // Followers do not know each other's drives, and must agree on the campaign order.
            is_slow: driver.is_leader() && driver.hints().is_slow(id),
            lacks_store: driver.is_leader() && driver.hints().lacks_store(id),
            is_draining: self.view.node(node).is_none_or(|node| node.state != NodeState::Active),
            rack: self.policy.rack_rank(self.policy.racks(replica.log().raft_group()), node),
        }
    }

    /// How many voters should campaign before this replica, if the `failed` one does not.
    pub(crate) fn turn<B: IoBackend>(
        &self,
        replica: &dyn RaftReplica<B>,
        driver: &Driver,
        failed: ReplicaId,
    ) -> usize {
        let rank = |id| (self.penalty(replica, driver, id), id);
        let own = rank(driver.id());
        driver.conf().voters.iter().filter(|id| **id != failed && rank(**id) < own).count()
    }

    /// The follower that should take over from this leader now, and why.
    pub(super) fn successor<B: IoBackend>(
        &self,
        replica: &dyn RaftReplica<B>,
        driver: &Driver,
    ) -> Option<(ReplicaId, LeaderChangeCause)> {
        let placed = self.view.partition(replica.log().raft_group()).map(|(_, placed)| placed);
        let preferred = placed.map(|placed| self.policy.preferred(placed).id);
        let lag = |id| driver.commit().0.saturating_sub(driver.matched(id).unwrap_or_default().0);
        // A reassignment would take the leadership from an outgoing replica again.
        let stays = |id| match placed {
            Some(placed) => placed.voters().iter().any(|voter| voter.id == id),
            None => self.view.nodes().iter().any(|node| node.votes && node.state_replica() == id),
        };
        let able = driver
            .members()
            .in_sync()
            .filter(|id| *id != driver.id() && driver.members().may_lead(*id) && stays(*id));
        let ranks = able.map(|id| (self.penalty(replica, driver, id), Some(id) != preferred, lag(id), id));
        let (theirs, _, lag, next) = ranks.filter(|(.., lag, _)| *lag <= LAG_ENTRIES_MAX).min()?;
        let own = self.penalty(replica, driver, driver.id());
        let cause = match own {
            _ if own < theirs || (own == theirs && (Some(next) != preferred || lag > 0)) => return None,
            Penalty { is_cut_off: true, .. } if !theirs.is_cut_off => LeaderChangeCause::LinkDown,
            Penalty { is_in_maintenance: true, .. } if !theirs.is_in_maintenance => {
                LeaderChangeCause::Maintenance
            }
            Penalty { is_slow: true, .. } if !theirs.is_slow => LeaderChangeCause::SlowDisk,
            Penalty { lacks_store: true, .. } if !theirs.lacks_store => LeaderChangeCause::NoStore,
            Penalty { is_draining: true, .. } if placed.is_none() => LeaderChangeCause::Drain,
            _ => LeaderChangeCause::PreferredLeader,
        };
        Some((next, cause))
    }
}
