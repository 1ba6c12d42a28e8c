//! The identity of a log's history. A node that returns to a disk snapshot reuses terms and indexes, so those
//! do not tell two histories apart. Each leader therefore appends a random id at the start of its term.

use crate::entry::{Entry, EntryKind};
use crate::ids::Index;
use bytes::Bytes;

/// Starts the payload of a command that holds a term id. No state machine's command starts so.
const PREFIX: [u8; 4] = [0xFF, 0xFF, 1, 0];

/// The random id of one leader's term. It has 48 bits, and is never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TermId(u64);

impl TermId {
    pub(crate) const BITS: u32 = 48;

    /// `None` if no id has this value.
    pub fn new(value: u64) -> Option<TermId> {
        (1..1 << TermId::BITS).contains(&value).then_some(TermId(value))
    }

    /// Its value.
    pub fn get(self) -> u64 {
        self.0
    }

    pub(crate) fn of_random(random: u64) -> TermId {
        TermId((random >> (u64::BITS - TermId::BITS)).max(1))
    }

    /// The id in a command's payload, if it is one.
    #[inline]
    pub(crate) fn decode(command: &[u8]) -> Option<TermId> {
        TermId::new(u64::from_le_bytes(command.strip_prefix(&PREFIX)?.try_into().ok()?))
    }

    pub(crate) fn encode(self) -> Bytes {
        [&PREFIX[..], &self.0.to_le_bytes()].concat().into()
    }
}

impl Entry {
    /// The term id that it holds, if any.
    #[inline]
    pub fn term_id(&self) -> Option<TermId> {
        if self.kind == EntryKind::Command { TermId::decode(&self.data) } else { None }
    }

    /// Whether it holds a command for the Raft group's state machine.
    #[inline]
    pub fn is_for_state_machine(&self) -> bool {
        self.kind == EntryKind::Command && self.term_id().is_none()
    }
}

/// The newest term ids of a log, each with the index of its entry, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TermIds(Vec<(Index, TermId)>);

impl TermIds {
    /// The most ids that a list keeps.
    pub const MAX: usize = 32;

    /// Adds the id of the entry at `index`, which follows all others.
    pub fn push(&mut self, index: Index, id: TermId) {
        self.truncate(index);
        if self.0.len() == TermIds::MAX {
            self.0.remove(0);
        }
        // Most lists are short, and a node may have a hundred thousand.
        self.0.reserve_exact(1);
        self.0.push((index, id));
    }

    /// Drops the ids of the entries from `index` on.
    #[inline]
    pub(crate) fn truncate(&mut self, index: Index) {
        while self.0.pop_if(|(at, _)| *at >= index).is_some() {}
    }

    /// The last id in the log up to `index`. `None` if there is none, or if it has left the list.
    #[inline]
    pub fn at(&self, index: Index) -> Option<TermId> {
        self.0.iter().rfind(|(at, _)| *at <= index).map(|(_, id)| *id)
    }

    /// Whether two logs that both reach `index` are the same up to there. `None` if the lists cannot tell.
    pub fn agree_up_to(&self, other: &TermIds, index: Index) -> Option<bool> {
        Some(self.at(index)? == other.at(index)?)
    }

    /// The ids, oldest first.
    pub fn as_slice(&self) -> &[(Index, TermId)] {
        &self.0
    }

    /// Whether it has no id.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(all: impl IntoIterator<Item = (u64, u64)>) -> TermIds {
        let mut ids = TermIds::default();
        all.into_iter().for_each(|(index, id)| ids.push(Index(index), TermId(id)));
        ids
    }

    #[test]
    fn two_histories_agree_until_one_of_them_has_a_new_id() {
        let one = ids([(3, 7), (50, 8)]);
        let other = ids([(3, 7), (90, 9)]);
        let agree = |index| one.agree_up_to(&other, Index(index));
        assert_eq!([2, 49, 50, 100].map(agree), [None, Some(true), Some(false), Some(false)]);
    }

    #[test]
    fn an_id_that_has_left_the_list_proves_nothing() {
        let early = ids([(3, 1)]);
        let later = ids((1..=TermIds::MAX as u64 + 1).map(|number| (3 * number, number)));
        assert_eq!(later.as_slice().len(), TermIds::MAX);
        assert_eq!(early.agree_up_to(&later, Index(5)), None);
    }
}
