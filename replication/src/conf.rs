//! A Raft group's configuration: voters, learners and the joint state. The lists are sorted, so equal
//! configurations have equal bytes. Decoding rejects bytes that violate its invariants.

use crate::ids::ReplicaId;
use raft::eraftpb::ConfState;
use std::collections::BTreeSet;
use thiserror::Error;

/// The version that [`Conf::encode`] writes.
const VERSION: u8 = 1;
/// Flag bit: leave the joint configuration automatically.
const AUTO_LEAVE: u8 = 1;
/// Version, flags and four counts.
const HEADER_BYTES: usize = 2 + 4 * 2;

/// The members of a Raft group. Each list is sorted and free of duplicates. *Joint* means that
/// `voters_outgoing` is not empty; decisions then need a majority of both voter lists.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct Conf {
    /// The voters.
    pub voters: Vec<ReplicaId>,
    /// The replicas without a vote.
    pub learners: Vec<ReplicaId>,
    /// The voters of the configuration that is being left.
    pub voters_outgoing: Vec<ReplicaId>,
    /// Outgoing voters that become learners once it is left.
    pub learners_next: Vec<ReplicaId>,
    /// The leader leaves the joint configuration automatically.
    pub auto_leave: bool,
}

/// Why a configuration failed to decode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ConfError {
    /// Written by a newer version.
    #[error("configuration has version {0}, but this build reads version {VERSION}; upgrade it")]
    Version(u8),
    /// The length does not match the counts.
    #[error("configuration has {found} bytes, but its counts require {expected}")]
    Length {
        /// The actual length.
        found: usize,
        /// The length that the counts require.
        expected: usize,
    },
    /// The lists contradict each other.
    #[error("invalid configuration: {0}")]
    Rule(&'static str),
}

impl Conf {
    /// A configuration of these voters, in any order.
    pub fn of_voters(voters: impl IntoIterator<Item = ReplicaId>) -> Conf {
        let voters: BTreeSet<ReplicaId> = voters.into_iter().collect();
        Conf { voters: voters.into_iter().collect(), ..Conf::default() }
    }

    /// Whether it has exactly these voters and learners, in any order.
    pub fn is_of(&self, voters: &[ReplicaId], learners: &[ReplicaId]) -> bool {
        let are = |own: &[ReplicaId], those: &[ReplicaId]| {
            own.len() == those.len() && those.iter().all(|id| own.contains(id))
        };
        !self.is_joint() && are(&self.voters, voters) && are(&self.learners, learners)
    }

    /// The voter lists of which a leader needs a majority each.
    pub fn electorates(&self) -> impl Iterator<Item = &Vec<ReplicaId>> {
        [&self.voters, &self.voters_outgoing].into_iter().filter(|voters| !voters.is_empty())
    }

    /// Whether this is a joint configuration.
    pub fn is_joint(&self) -> bool {
        !self.voters_outgoing.is_empty()
    }

    /// Whether the replica votes in the incoming or the outgoing configuration.
    pub fn is_voter(&self, id: ReplicaId) -> bool {
        self.voters.contains(&id) || self.voters_outgoing.contains(&id)
    }

    /// Whether the replica is in any list.
    pub fn is_member(&self, id: ReplicaId) -> bool {
        self.is_voter(id) || self.learners.contains(&id) || self.learners_next.contains(&id)
    }

    /// Whether the replica is the only voter. A joint configuration may have the same single voter on both
    /// sides, if only learners change.
    #[inline]
    pub fn is_sole_voter(&self, id: ReplicaId) -> bool {
        self.voters == [id] && self.voters_outgoing.iter().all(|outgoing| *outgoing == id)
    }

    /// Every replica in any of the lists, each once.
    pub fn members(&self) -> impl Iterator<Item = ReplicaId> {
        // The next learners are among the outgoing voters.
        let mut lists = [&self.voters[..], &self.learners, &self.voters_outgoing];
        std::iter::from_fn(move || {
            let next = *lists.iter().filter_map(|list| list.first()).min()?;
            lists.iter_mut().for_each(|list| *list = list.trim_prefix(&[next]));
            Some(next)
        })
    }

    /// Encodes it in little-endian: version `u8`, flags `u8`, four counts `u16` (voters, learners, outgoing
    /// voters, next learners), then their ids `u64` in that order.
    pub fn encode(&self) -> Vec<u8> {
        let lists = [&self.voters, &self.learners, &self.voters_outgoing, &self.learners_next];
        let mut out = vec![VERSION, if self.auto_leave { AUTO_LEAVE } else { 0 }];
        for list in lists {
            let count = u16::try_from(list.len()).expect("a Raft group has only a few replicas");
            out.extend_from_slice(&count.to_le_bytes());
        }
        for id in lists.into_iter().flatten() {
            out.extend_from_slice(&id.0.to_le_bytes());
        }
        out
    }

    /// Decodes the bytes of [`Conf::encode`].
    ///
    /// # Errors
    /// Anything that [`Conf::encode`] cannot have written.
    pub fn decode(bytes: &[u8]) -> Result<Conf, ConfError> {
        match bytes.first() {
            Some(&VERSION) => {}
            Some(&other) => return Err(ConfError::Version(other)),
            None => return Err(ConfError::Length { found: 0, expected: HEADER_BYTES }),
        }
        let Some((header, mut ids)) = bytes.split_at_checked(HEADER_BYTES) else {
            return Err(ConfError::Length { found: bytes.len(), expected: HEADER_BYTES });
        };
        let count = |at: usize| usize::from(u16::from_le_bytes([header[2 + 2 * at], header[3 + 2 * at]]));
        let expected = HEADER_BYTES + 8 * (0..4).map(count).sum::<usize>();
        if bytes.len() != expected {
            return Err(ConfError::Length { found: bytes.len(), expected });
        }
        if header[1] & !AUTO_LEAVE != 0 {
            return Err(ConfError::Rule("unknown flags"));
        }
        let mut list = |at: usize| take_ids(&mut ids, count(at));
        let conf = Conf {
            voters: list(0),
            learners: list(1),
            voters_outgoing: list(2),
            learners_next: list(3),
            auto_leave: header[1] & AUTO_LEAVE != 0,
        };
        conf.check()?;
        Ok(conf)
    }

    /// Checks the invariants of a configuration.
    ///
    /// # Errors
    /// The first violated invariant.
    pub fn check(&self) -> Result<(), ConfError> {
        let sorted =
            |list: &[ReplicaId]| list.is_sorted_by(|a, b| a < b) && list.first() != Some(&ReplicaId::NONE);
        let lists = [&self.voters, &self.learners, &self.voters_outgoing, &self.learners_next];
        let rule = |kept: bool, why: &'static str| if kept { Ok(()) } else { Err(ConfError::Rule(why)) };
        rule(
            lists.into_iter().all(|list| sorted(list)),
            "a list is unsorted, or contains id 0 or a duplicate",
        )?;
        rule(self.learners.iter().all(|&id| !self.is_voter(id)), "a learner votes")?;
        rule(
            self.learners_next
                .iter()
                .all(|id| self.voters_outgoing.contains(id) && !self.voters.contains(id)),
            "a next learner is not an outgoing voter, or stays a voter",
        )?;
        rule(!self.auto_leave || self.is_joint(), "auto-leave is set outside a joint configuration")?;
        rule(
            !self.voters.is_empty() || (self.learners.is_empty() && !self.is_joint()),
            "members without a voter",
        )
    }

    /// Converts from the `raft` crate's unordered form.
    pub(crate) fn from_raft(state: &ConfState) -> Conf {
        let list = |ids: &[u64]| {
            let mut ids: Vec<ReplicaId> = ids.iter().copied().map(ReplicaId).collect();
            ids.sort_unstable();
            ids
        };
        Conf {
            voters: list(state.get_voters()),
            learners: list(state.get_learners()),
            voters_outgoing: list(state.get_voters_outgoing()),
            learners_next: list(state.get_learners_next()),
            auto_leave: state.auto_leave,
        }
    }

    /// Converts to the `raft` crate's form.
    pub(crate) fn to_raft(&self) -> ConfState {
        let list = |ids: &[ReplicaId]| ids.iter().map(|id| id.0).collect();
        ConfState {
            voters: list(&self.voters),
            learners: list(&self.learners),
            voters_outgoing: list(&self.voters_outgoing),
            learners_next: list(&self.learners_next),
            auto_leave: self.auto_leave,
            ..ConfState::default()
        }
    }
}

/// The next `count` ids; the length was checked before.
fn take_ids(bytes: &mut &[u8], count: usize) -> Vec<ReplicaId> {
    let (mine, rest) = bytes.split_at(8 * count);
    *bytes = rest;
    mine.as_chunks().0.iter().map(|raw| ReplicaId(u64::from_le_bytes(*raw))).collect()
}

#[cfg(test)]
mod tests;
