//! Configuration changes: their requests, validation and encoding. Validation rejects any change that would
//! visibly cost the Raft group its quorum.

use crate::conf::Conf;
use crate::entry::Entry;
use crate::ids::{Index, ReplicaId};
use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2};
use std::collections::BTreeSet;
use thiserror::Error;

/// The role that a change gives a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// It votes.
    Voter,
    /// It replicates the log without a vote.
    Learner,
    /// It is removed. Its id is never reused.
    Removed,
}

/// How a joint configuration ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Leave {
    /// The leader leaves it automatically.
    Auto,
    /// The caller repeats [`crate::Driver::propose_leave`] on the current leader until it is applied.
    Explicit,
}

/// One configuration change. A change of several replicas goes through a joint configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ConfChange {
    /// The new role of each replica; each appears once.
    pub roles: Vec<(ReplicaId, Role)>,
    /// How the joint configuration ends. A single replica with [`Leave::Auto`] needs none.
    pub leave: Leave,
}

/// Why a proposal was rejected. Nothing was appended.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ProposeError {
    /// This replica is not the leader.
    #[error("this replica is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<ReplicaId>,
    },
    /// The limit on uncommitted entries is reached.
    #[error("too many uncommitted entries; retry")]
    Full,
    /// A configuration change is not applied yet.
    #[error("a configuration change is in progress; retry when it is applied")]
    Pending,
    /// The change is based on a configuration other than the current one.
    #[error("the configuration changed at index {0}; recompute the change")]
    Stale(Index),
    /// The Raft group must leave its joint configuration first, or has none to leave.
    #[error("the Raft group must leave its joint configuration first, or is not in one")]
    Joint,
    /// A new voter is not a learner yet, or is too far behind.
    #[error("replica {0} cannot vote yet; it must first be a learner that has nearly caught up")]
    NotCaughtUp(ReplicaId),
    /// The id belonged to a replica that was removed.
    #[error("replica id {0} was used before; give the new replica a new id")]
    RemovedId(ReplicaId),
    /// The new voters have no live majority.
    #[error(
        "the new voters have no live majority; add a replica first, or replace the dead one in a \
         single change"
    )]
    QuorumAtRisk,
    /// The change is empty, names a replica twice, or leaves no voter.
    #[error("the change is empty, names a replica twice, or leaves no voter")]
    Invalid,
}

/// What the leader knows about one replica.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Health {
    /// It responded within an election timeout.
    pub(crate) alive: bool,
    /// It has nearly all committed entries.
    pub(crate) caught_up: bool,
}

impl ConfChange {
    /// A change of a single replica.
    pub fn one(id: ReplicaId, role: Role) -> ConfChange {
        ConfChange { roles: vec![(id, role)], leave: Leave::Auto }
    }

    /// The voters after the change.
    fn voters_after(&self, conf: &Conf) -> BTreeSet<ReplicaId> {
        let mut voters: BTreeSet<ReplicaId> = conf.voters.iter().copied().collect();
        for (id, role) in &self.roles {
            match role {
                Role::Voter => voters.insert(*id),
                Role::Learner | Role::Removed => voters.remove(id),
            };
        }
        voters
    }

    /// Checks that a leader may propose this change on top of `conf`. `removed` tells which ids were members
    /// before.
    pub(crate) fn check(
        &self,
        conf: &Conf,
        removed: impl Fn(ReplicaId) -> bool,
        health: impl Fn(ReplicaId) -> Health,
    ) -> Result<(), ProposeError> {
        let named: BTreeSet<ReplicaId> = self.roles.iter().map(|(id, _)| *id).collect();
        let voters = self.voters_after(conf);
        if named.is_empty()
            || named.len() != self.roles.len()
            || named.contains(&ReplicaId::NONE)
            || voters.is_empty()
        {
            return Err(ProposeError::Invalid);
        }
        for &(id, role) in &self.roles {
            if role != Role::Removed && !conf.is_member(id) && removed(id) {
                return Err(ProposeError::RemovedId(id));
            }
            let learns = conf.learners.contains(&id);
            if role == Role::Voter && !conf.voters.contains(&id) && !(learns && health(id).caught_up) {
                return Err(ProposeError::NotCaughtUp(id));
            }
        }
        let alive = voters.iter().filter(|id| health(**id).alive).count();
        let shrinks = conf.voters.iter().any(|id| !voters.contains(id));
        if shrinks && alive <= voters.len() / 2 { Err(ProposeError::QuorumAtRisk) } else { Ok(()) }
    }

    /// The entry's payload.
    pub(crate) fn encode(&self) -> Bytes {
        let mut change = ConfChangeV2::default();
        let transition = match (self.leave, self.roles.len()) {
            (Leave::Explicit, _) => ConfChangeTransition::Explicit,
            (Leave::Auto, 1) => ConfChangeTransition::Auto,
            (Leave::Auto, _) => ConfChangeTransition::Implicit,
        };
        change.set_transition(transition);
        let singles = self.roles.iter().map(|(id, role)| {
            let mut single = ConfChangeSingle { node_id: id.0, ..Default::default() };
            single.set_change_type(match role {
                Role::Voter => ConfChangeType::AddNode,
                Role::Learner => ConfChangeType::AddLearnerNode,
                Role::Removed => ConfChangeType::RemoveNode,
            });
            single
        });
        change.set_changes(singles.collect());
        change.write_to_bytes().expect("a message without required fields always serializes").into()
    }
}

/// Decodes an entry of kind `Conf`. A leader of this Raft group wrote it, and the journal and wire checksums
/// cover it.
pub(crate) fn decode(entry: &Entry) -> ConfChangeV2 {
    let mut change = ConfChangeV2::default();
    change.merge_from_bytes(&entry.data).expect("a committed configuration change was written by a leader");
    change
}

/// Whether these are exactly the bytes that a leader writes for some change; empty bytes end a joint
/// configuration. Does not use protobuf, because the bytes may come from the network.
pub(crate) fn is_canonical(data: &[u8]) -> bool {
    data.is_empty() || read(data).is_some_and(|change| !change.roles.is_empty() && change.encode() == data)
}

/// Parses the fields. The caller verifies the canonical form by encoding them again.
fn read(mut data: &[u8]) -> Option<ConfChange> {
    let mut change = ConfChange { roles: Vec::new(), leave: Leave::Auto };
    while let [tag, value, rest @ ..] = data {
        data = match tag {
            0x08 => {
                change.leave = if *value == 2 { Leave::Explicit } else { Leave::Auto };
                rest
            }
            0x12 => {
                let (single, rest) = rest.split_at_checked(usize::from(*value))?;
                change.roles.push(read_role(single)?);
                rest
            }
            _ => return None,
        };
    }
    data.is_empty().then_some(change)
}

fn read_role(single: &[u8]) -> Option<(ReplicaId, Role)> {
    let (role, id) = match single {
        [0x08, 1, id @ ..] => (Role::Removed, id),
        [0x08, 2, id @ ..] => (Role::Learner, id),
        id => (Role::Voter, id),
    };
    let [0x10, id @ ..] = id else { return None };
    let bits = id.iter().take(10).enumerate().map(|(at, byte)| u64::from(byte & 0x7f) << (7 * at));
    Some((ReplicaId(bits.fold(0, |id, bits| id | bits)), role))
}

#[cfg(test)]
mod tests;
