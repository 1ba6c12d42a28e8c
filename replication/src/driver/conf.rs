//! Changes of configuration, proposed by a leader. It must never have two under way, nor make one for another
//! configuration than the one in force.

use super::Driver;
use crate::change::{ConfChange, Health, Leave, ProposeError, Role};
use crate::entry::{EntryKind, proposal};
use crate::ids::{Index, ReplicaId, Term};
use bytes::Bytes;
use raft::eraftpb::{self, EntryType, MessageType};

/// A learner may vote when no more than this many committed entries are missing. A blind promotion would be
/// safe, but the group might wait for it.
const CAUGHT_UP_ENTRIES: u64 = 64;

impl Driver {
    /// Proposes a change made for the configuration of `made_for` ([`Driver::conf_index`]). It is in force when
    /// [`Driver::conf_index`] is the index given here. A change that was lost is made anew, from the
    /// configuration in force.
    ///
    /// # Errors
    /// Every [`Refused`] but `Full`; nothing was appended.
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

    /// Makes the next step to a group of these voters and learners, if it can be made now, and says whether they are the group
    /// already. A newcomer learns until it could lead; in the place of the silent, until it follows. Then all who come and go do so in
    /// one change, but for the leader, which hands over first: no election is needed.
    ///
    /// The caller vouches that each id still has the disk that it always had: one that was removed may come back.
    pub fn reconfigure_toward(&mut self, voters: &[ReplicaId], learners: &[ReplicaId]) -> bool {
        let (conf, own) = (self.conf().clone(), self.config.id);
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
            self.transfer_leader(*next);
            return false;
        } else {
            self.new_roles(voters, learners)
        };
        let change = ConfChange { roles, leave: Leave::Auto };
        // What is refused now is asked for again.
        let _ = change
            .check(&conf, |_| false, |id| self.health(id))
            .and_then(|()| self.append_conf(change.encode()));
        false
    }

    fn can_take_over(&self, id: ReplicaId) -> bool {
        self.may_lead(id) && self.health(id).caught_up
    }

    /// Who begins and ends to vote; nobody while a newcomer is not ready.
    fn new_roles(&self, voters: &[ReplicaId], learners: &[ReplicaId]) -> Vec<(ReplicaId, Role)> {
        let now = &self.conf().voters;
        let come = voters.iter().filter(|id| !now.contains(id));
        let go = now.iter().filter(|id| !voters.contains(id));
        let is_urgent = now.len() >= voters.len() && go.clone().all(|id| !self.health(*id).alive);
        let is_ready = |id: &ReplicaId| {
            let abstains = self.responses.abstains(*id);
            self.matched(*id) > Some(Index(0)) && abstains.is_some_and(|abstains| is_urgent || !abstains)
        };
        if !come.clone().all(is_ready) {
            return Vec::new();
        }
        // Where none comes, a leader that leaves waits for whoever takes over.
        let stays_led = voters.contains(&self.config.id) || come.clone().next().is_some();
        let go = go.filter(|id| stays_led && **id != self.config.id);
        let go = go.map(|id| (*id, if learners.contains(id) { Role::Learner } else { Role::Removed }));
        come.map(|id| (*id, Role::Voter)).chain(go).collect()
    }

    /// Makes the next step to being the only voter without anybody's consent, and says whether it is. All that its log has counts as
    /// committed. **What only others had is lost**; no replica with a newer log may ever be heard again.
    pub fn force_reconfigure(&mut self) -> bool {
        let (conf, own, last) = (self.conf(), self.config.id, self.last_index());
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
        // As if a leader had sent it: so it takes the way of all entries, to the disk and to the learners.
        let raft = &mut self.raw.raft;
        (entry.index, entry.term) = (last.next().0, raft.term + u64::from(crate::Term::LOSS_STEP));
        let (from, term, log_term, commit) = (u64::MAX, entry.term, raft.raft_log.last_term(), entry.index);
        let mut m =
            eraftpb::Message { from, to: own.0, term, log_term, index: last.0, commit, ..Default::default() };
        m.set_msg_type(MessageType::MsgAppend);
        m.entries.push(entry);
        raft.step(m).expect("Raft takes what follows on its log");
        raft.msgs.retain(|answer| answer.to != from);
        self.forget_leader();
        false
    }

    /// Proposes to leave a joint configuration that was entered with [`crate::Leave::Explicit`]. Whoever leads
    /// asks until it is applied.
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

    /// Proposes an entry behind the removal of `gone`. Once the entry at this index **and term** is handed out
    /// as committed, all others know that `gone` is removed, and it may be destroyed. Earlier, they may still
    /// need its vote to leave a joint configuration, for ever.
    ///
    /// # Errors
    /// `NotLeader`, `Full`, or `Pending` as long as the removal is not settled in this leader's own term.
    pub fn propose_fence(&mut self, gone: ReplicaId) -> Result<(Index, Term), ProposeError> {
        self.check_leads()?;
        let settled = self.raw.raft.apply_to_current_term() && !self.raw.raft.has_pending_conf();
        if !settled || self.conf().is_member(gone) {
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

    /// Through Raft's own door, which keeps account of pending changes. It turns a change that it does not like
    /// into an empty entry without an error: so look at what it appended.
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
