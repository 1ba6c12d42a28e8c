//! Proposal of configuration changes by a leader. At most one is pending, and it must be based on the current
//! configuration.

use super::Driver;
use crate::cause::LeaderChangeCause;
use crate::change::{ConfChange, Health, Leave, ProposeError, Role};
use crate::entry::{EntryKind, proposal};
use crate::ids::{Index, ReplicaId, Term};
use bytes::Bytes;
use raft::eraftpb::{self, EntryType, MessageType};

/// A learner may be promoted when it lags by at most this many committed entries. An unchecked promotion
/// would be safe, but commits might stall on it.
const CAUGHT_UP_ENTRIES: u64 = 64;

impl Driver {
    /// Proposes a change based on the configuration at `made_for` ([`Driver::conf_index`]). It has taken
    /// effect when [`Driver::conf_index`] equals the returned index. Recompute a lost change from the current
    /// configuration.
    ///
    /// # Errors
    /// Any [`ProposeError`] except `Full`; nothing was appended.
    pub fn propose_conf(&mut self, made_for: Index, change: &ConfChange) -> Result<Index, ProposeError> {
        self.check_may_change(made_for)?;
        if self.conf().is_joint() {
            return Err(ProposeError::Joint);
        }
        let confs = self.raw.store();
        let removed =
            |id| confs.start().conf.is_member(id) || confs.confs().iter().any(|(_, c)| c.is_member(id));
        change.check(self.conf(), removed, |id| self.health(id))?;
        self.append_conf(change.encode())
    }

    /// Takes the next step toward these voters and learners, if one is possible now. Returns whether the
    /// target is reached.
    ///
    /// A new replica stays a learner until it could lead, or, if it replaces unresponsive voters, until it
    /// replicates. All promotions and removals then happen in one change, except that a departing leader
    /// transfers its leadership first, so no election timeout is needed.
    ///
    /// `colocated` is another replica on this leader's node. It does not vote beside the leader, since that
    /// node's failure would then cost two votes: the next leader exchanges the two.
    ///
    /// The caller guarantees that each id still has its original disk, because a removed id may be added
    /// again.
    pub fn reconfigure_toward(
        &mut self,
        voters: &[ReplicaId],
        learners: &[ReplicaId],
        colocated: Option<ReplicaId>,
    ) -> bool {
        let conf = self.conf().clone();
        let own = self.config.id;
        if conf.is_of(voters, learners) {
            return true;
        }
        if conf.is_joint() || self.check_may_change(self.conf_index()).is_err() {
            return false;
        }
        let wanted = || voters.iter().chain(learners);
        let roles = if let Some(id) = wanted().find(|id| !conf.is_member(**id)) {
            vec![(*id, Role::Learner)]
        } else if let Some(id) = conf.learners.iter().find(|id| !wanted().any(|one| one == *id)) {
            vec![(*id, Role::Removed)]
        } else if let Some(next) =
            voters.iter().find(|id| self.can_take_over(**id)).filter(|_| !voters.contains(&own))
        {
            self.transfer_leader_for(*next, LeaderChangeCause::Reassignment);
            return false;
        } else {
            let mut roles = self.new_roles(voters, learners);
            // A sole voter is the only replica that can take over.
            roles.retain(|(id, role)| (Some(*id), *role) != (colocated, Role::Voter) || voters.len() == 1);
            roles
        };
        let change = ConfChange { roles, leave: Leave::Auto };
        // The caller retries whatever is rejected now.
        let _ = change
            .check(&conf, |_| false, |id| self.health(id))
            .and_then(|()| self.append_conf(change.encode()));
        false
    }

    fn can_take_over(&self, id: ReplicaId) -> bool {
        self.members().may_lead(id) && self.health(id).caught_up
    }

    /// The promotions and removals of voters; none while a new voter is not ready.
    fn new_roles(&self, voters: &[ReplicaId], learners: &[ReplicaId]) -> Vec<(ReplicaId, Role)> {
        let now = &self.conf().voters;
        let promoted = voters.iter().filter(|id| !now.contains(id));
        let leaving = now.iter().filter(|id| !voters.contains(id));
        let is_urgent = now.len() >= voters.len() && leaving.clone().all(|id| !self.health(*id).alive);
        let is_ready = |id: &ReplicaId| {
            let abstains = self.responses.abstains(*id);
            self.matched(*id) > Some(Index(0)) && abstains.is_some_and(|abstains| is_urgent || !abstains)
        };
        if !promoted.clone().all(is_ready) {
            return Vec::new();
        }
        // If no voter is added, a departing leader waits until another replica has taken over.
        let stays_led = voters.contains(&self.config.id) || promoted.clone().next().is_some();
        let leaving = leaving.filter(|id| stays_led && **id != self.config.id);
        let leaving =
            leaving.map(|id| (*id, if learners.contains(id) { Role::Learner } else { Role::Removed }));
        promoted.map(|id| (*id, Role::Voter)).chain(leaving).collect()
    }

    /// Takes the next step toward making this replica the only voter without a quorum, and returns whether it
    /// is. Its whole log counts as committed. **Entries that only other replicas had are lost**; a replica
    /// with a newer log must never reconnect.
    pub fn force_reconfigure(&mut self) -> bool {
        let conf = self.conf();
        let own = self.config.id;
        let last = self.last_index();
        let is_sole = conf.voters == [own] && !conf.is_joint();
        if is_sole && (self.is_leader() || self.applied == last) {
            return true;
        }
        if self.applied < self.commit() || self.is_writing() || self.is_installing() {
            return false;
        }
        let mut entry = if self.commit() < last {
            proposal(EntryKind::Noop, Bytes::new())
        } else if conf.is_joint() {
            proposal(EntryKind::Conf, Bytes::new())
        } else {
            let others = conf.voters.iter().filter(|id| **id != own).map(|id| (*id, Role::Learner));
            let roles = others.chain([(own, Role::Voter)]).collect();
            proposal(EntryKind::Conf, ConfChange { roles, leave: Leave::Auto }.encode())
        };
        // Inject the entry as if a leader had sent it, so that it reaches the disk and the learners like any
        // other.
        let raft = &mut self.raw.raft;
        entry.index = last.next().0;
        entry.term = raft.term + u64::from(crate::Term::LOSS_STEP);
        let from = u64::MAX;
        let term = entry.term;
        let log_term = raft.raft_log.last_term();
        let commit = entry.index;
        let mut m =
            eraftpb::Message { from, to: own.0, term, log_term, index: last.0, commit, ..Default::default() };
        m.set_msg_type(MessageType::MsgAppend);
        m.entries.push(entry);
        raft.step(m).expect("Raft accepts an entry that extends its log");
        raft.msgs.retain(|response| response.to != from);
        self.forget_leader();
        self.leader_change_cause = LeaderChangeCause::ForcedReconfiguration;
        false
    }

    /// Proposes to leave a joint configuration that was entered with [`crate::Leave::Explicit`]. Repeat it on
    /// the current leader until it is applied.
    ///
    /// # Errors
    /// As for [`Driver::propose_conf`].
    pub fn propose_leave(&mut self, made_for: Index) -> Result<Index, ProposeError> {
        self.check_may_change(made_for)?;
        if !self.conf().is_joint() {
            return Err(ProposeError::Joint);
        }
        self.append_conf(Bytes::new())
    }

    /// Proposes a fence: an entry after the removal of `gone`. Once the entry with this index **and term** is
    /// committed, the others know of the removal and the replica may be destroyed. Before that, they may need
    /// its vote to leave a joint configuration, and would be stuck without it.
    ///
    /// # Errors
    /// `NotLeader`, `Full`, or `Pending` until the removal is applied in this leader's own term.
    pub fn propose_fence(&mut self, gone: ReplicaId) -> Result<(Index, Term), ProposeError> {
        self.check_leads()?;
        let is_applied = self.raw.raft.apply_to_current_term() && !self.raw.raft.has_pending_conf();
        if !is_applied || self.conf().is_member(gone) {
            return Err(ProposeError::Pending);
        }
        let index = self.append(EntryKind::Noop, Bytes::new())?;
        Ok((index, self.term()))
    }

    fn check_may_change(&self, made_for: Index) -> Result<(), ProposeError> {
        self.check_leads()?;
        if self.raw.raft.has_pending_conf() {
            return Err(ProposeError::Pending);
        }
        if made_for != self.conf_index() {
            return Err(ProposeError::Stale(self.conf_index()));
        }
        Ok(())
    }

    /// Goes through Raft's `step`, which tracks pending changes. Raft silently replaces a change that it
    /// rejects with an empty entry, so check what was appended.
    fn append_conf(&mut self, data: Bytes) -> Result<Index, ProposeError> {
        let entries = vec![proposal(EntryKind::Conf, data)].into();
        let mut m = eraftpb::Message { from: self.config.id.0, entries, ..Default::default() };
        m.set_msg_type(MessageType::MsgPropose);
        self.raw.raft.step(m).map_err(|_| ProposeError::Full)?;
        let appended = self.raw.raft.raft_log.unstable_entries().last();
        match appended.map(|entry| entry.entry_type) {
            Some(EntryType::EntryConfChangeV2) => Ok(self.last_index()),
            _ => Err(ProposeError::Pending),
        }
    }

    fn health(&self, id: ReplicaId) -> Health {
        if id == self.config.id {
            return Health { alive: true, caught_up: true };
        }
        let commit = self.commit().0;
        self.raw.raft.prs().get(id.0).map_or(Health::default(), |progress| Health {
            alive: self.responses.has(id),
            caught_up: progress.matched + CAUGHT_UP_ENTRIES >= commit,
        })
    }
}
