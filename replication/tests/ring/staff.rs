//! The controller's knowledge of a partition's replicas: which have joined, which have lost their disk, and
//! which may be destroyed.

use crate::common::Simulator;
use flumen_replication::{Conf, Index, ReplicaId, Term};
use std::collections::{BTreeMap, BTreeSet};

/// The membership records of one run.
#[derive(Default)]
pub(crate) struct Membership {
    /// The highest id ever assigned.
    pub(crate) newest: u64,
    /// The first configuration.
    born: Conf,
    /// Seen in a configuration.
    pub(crate) joined: BTreeSet<ReplicaId>,
    /// Replicas whose disks are lost permanently.
    pub(crate) dead: BTreeSet<ReplicaId>,
    /// The replacement of each lost replica.
    pub(crate) replacements: BTreeMap<ReplicaId, ReplicaId>,
    pub(crate) fences: BTreeMap<ReplicaId, (Index, Term)>,
    /// Changes that some leader has appended.
    pub(crate) changes: Vec<Index>,
}

impl Membership {
    pub(crate) fn of(voters: u64) -> Membership {
        let first: BTreeSet<ReplicaId> = (1..=voters).map(ReplicaId).collect();
        let born = Conf::of_voters(first.iter().copied());
        Membership { newest: voters, born, joined: first, ..Membership::default() }
    }

    /// Makes a new replica the replacement of a lost one, if one has none yet.
    pub(crate) fn inherit(&mut self, id: ReplicaId) {
        self.newest = self.newest.max(id.0);
        if let Some(lost) = self.dead.iter().find(|lost| !self.replacements.contains_key(lost)) {
            self.replacements.insert(*lost, id);
        }
    }

    /// Replicas that exist and were in no configuration yet.
    pub(crate) fn fresh(&self, sim: &Simulator) -> Vec<ReplicaId> {
        sim.replicas.keys().filter(|id| !self.joined.contains(id)).copied().collect()
    }

    /// Whether the Raft group can lose one more disk: every voter list of the current and the previous
    /// configuration keeps a live majority, and no change is pending. (A log that holds a change durably
    /// knows that the previous one is committed, so no needed replica is further behind.)
    pub(crate) fn may_lose(&self, sim: &Simulator, id: ReplicaId) -> bool {
        let Some(end) = sim.oracle.end().map(|entry| entry.index) else { return false };
        let lives = |voter: &&ReplicaId| **voter != id && !self.dead.contains(voter);
        let majority = |voters: &[ReplicaId]| {
            voters.is_empty() || voters.iter().filter(lives).count() > voters.len() / 2
        };
        let newest = sim.oracle.confs().chain([&self.born]).take(2);
        self.changes.iter().all(|index| *index <= end)
            && newest.into_iter().all(|conf| majority(&conf.voters) && majority(&conf.voters_outgoing))
    }
}
