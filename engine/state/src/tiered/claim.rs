//! A cluster's claim on its folder in the object store. A copy of a cluster has the same ids, so each start
//! of a whole cluster draws a tag for the names of its objects, and announces it with a rank. The highest
//! rank may delete older objects.

use super::{ObjectName, Stamp};
use crate::metadata::flat::{Reader, put_list};
use bytes::{BufMut, BytesMut};
use flumen_model::Result;
use flumen_replication::Term;

/// The tag of the objects that a restore has copied. No start draws it.
pub const RESTORED_TAG: u32 = 0;
/// Further histories are known only by their claims.
const FOREIGN_MAX: usize = 1024;

/// The precedence among a cluster and its copies, with the strongest part first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    takeovers: u32,
    objections: u32,
    starts: u32,
}

impl Rank {
    /// Whether only further starts separate it from a lower rank, and no objection or takeover.
    pub fn follows(self, lower: Rank) -> bool {
        self.starts > lower.starts && Rank { starts: lower.starts, ..self } == lower
    }

    /// That of a claim in the store. A copy has the default.
    pub fn of(claim: &ObjectName) -> Rank {
        let Stamp { term, sequence } = claim.stamp;
        Rank { takeovers: term, objections: (sequence >> 32) as u32, starts: sequence as u32 }
    }

    fn stamp(self) -> Stamp {
        Stamp { term: self.takeovers, sequence: u64::from(self.objections) << 32 | u64::from(self.starts) }
    }
}

/// The tags of a cluster's recent starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// Those since the last takeover. The last is the current one.
    pub own: Vec<u32>,
    /// The earlier ones. The history that was given up may have used them too.
    pub superseded: Vec<u32>,
}

impl Lineage {
    /// Whether it lists a tag.
    pub fn has(&self, tag: u32) -> bool {
        self.own.contains(&tag) || self.superseded.contains(&tag)
    }

    /// Whether an object may be from before a takeover.
    pub fn is_superseded(&self, name: ObjectName) -> bool {
        !self.superseded.is_empty() && name.tag() != RESTORED_TAG && !self.own.contains(&name.tag())
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        for tags in [&self.own, &self.superseded] {
            put_list(out, tags, |out, tag| out.put_u32_le(*tag));
        }
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Lineage> {
        Ok(Lineage { own: reader.list(Reader::u32)?, superseded: reader.list(Reader::u32)? })
    }
}

/// What a cluster may do in its store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClaimState {
    /// It has started, and has not seen the other claims yet.
    #[default]
    Starting,
    /// The same after a forced recovery, which may have lost its own latest claims.
    Recovering,
    /// The same after an operator has given the other histories up.
    TakingOver,
    /// It has its rank, and has yet to write its claim.
    Announcing,
    /// It uploads. It deletes only what it has written since its start, so that a running original can
    /// object.
    Probation,
    /// It uploads and deletes.
    Owner,
    /// Another history has a higher rank. This one only reads, and adopts objects after a data loss or a
    /// restore.
    Outranked,
    /// An operator has declared it a copy. It only reads.
    Detached,
}

impl ClaimState {
    const ALL: [ClaimState; 8] = {
        use ClaimState::*;
        [Starting, Recovering, TakingOver, Announcing, Probation, Owner, Outranked, Detached]
    };

    /// Whether the cluster uploads.
    pub fn writes(self) -> bool {
        matches!(self, ClaimState::Probation | ClaimState::Owner)
    }

    /// Whether only an operator's command lets the cluster upload again.
    pub fn is_copy(self) -> bool {
        matches!(self, ClaimState::Outranked | ClaimState::Detached)
    }
}

/// The claim as the metadata has it. A change is committed before it is written to the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreClaim {
    /// The number of its changes. A change applies only to the claim from which it was derived.
    pub changes: u64,
    /// The term of the last controller that has confirmed the current tag.
    pub term: u32,
    /// Its rank.
    pub rank: Rank,
    /// Its tags.
    pub lineage: Lineage,
    /// The tags of the other histories that it has seen, in case the store loses their claims.
    pub foreign: Vec<u32>,
    /// Its state.
    pub state: ClaimState,
}

impl StoreClaim {
    /// The current tag.
    pub fn tag(&self) -> Option<u32> {
        self.lineage.own.last().copied()
    }

    /// The name of its object. A copy keeps its tag known, but does not compete.
    pub fn name(&self) -> ObjectName {
        let rank = if self.state.is_copy() { Rank::default() } else { self.rank };
        ObjectName { stamp: rank.stamp(), random: 0 }.with_tag(self.tag().unwrap_or_default())
    }

    /// The highest of the store's claims that precedes this one. Between two that run, the tag breaks a tie.
    pub fn rival(&self, claims: &[ObjectName]) -> Option<Rank> {
        let wins_tie = |other: &ObjectName| match self.state {
            ClaimState::Starting => self.rank > Rank::default(),
            state => state.writes() && *other > self.name(),
        };
        let precedes = |other: &&ObjectName| {
            Rank::of(other) > self.rank
                || (Rank::of(other) == self.rank && !self.lineage.has(other.tag()) && wins_tie(other))
        };
        claims.iter().filter(precedes).map(Rank::of).max()
    }

    /// Adds the other histories among the store's claims to [`Self::foreign`].
    pub fn note_foreign(&mut self, claims: &[ObjectName]) {
        for tag in claims.iter().map(ObjectName::tag) {
            if !self.lineage.has(tag) && !self.foreign.contains(&tag) && self.foreign.len() < FOREIGN_MAX {
                self.foreign.push(tag);
            }
        }
    }

    /// The same in another state.
    pub fn in_state(&self, state: ClaimState) -> StoreClaim {
        StoreClaim { state, ..self.clone() }
    }

    /// The claim under a new controller. If its process has not seen this cluster run, the cluster may be a
    /// copy.
    pub fn in_term(&self, term: u32, has_run: bool, random: u32) -> StoreClaim {
        let has_loss = term.saturating_sub(self.term) >= Term::LOSS_STEP;
        let mut next = StoreClaim { term, ..self.clone() };
        if has_loss || !has_run {
            next.lineage.own.push(random.max(RESTORED_TAG + 1));
            next.state = match self.state {
                state if state.is_copy() => state,
                state @ (ClaimState::TakingOver | ClaimState::Recovering) => state,
                _ if has_loss => ClaimState::Recovering,
                _ => ClaimState::Starting,
            };
        }
        next
    }

    /// The claim after an operator has given the other histories up.
    pub fn taking_over(&self, random: u32) -> StoreClaim {
        let mut superseded = [&self.lineage.superseded[..], &self.lineage.own].concat();
        // The list also marks the takeover, in a cluster that has had no tag.
        superseded.extend(superseded.is_empty().then_some(RESTORED_TAG));
        let lineage = Lineage { own: vec![random.max(RESTORED_TAG + 1)], superseded };
        StoreClaim { lineage, ..self.in_state(ClaimState::TakingOver) }
    }

    /// The change that the claims in the store call for, if any.
    pub fn after_listing(&self, claims: &[ObjectName]) -> Option<StoreClaim> {
        let rival = self.rival(claims);
        let top = rival.unwrap_or(self.rank);
        let mut next = self.in_state(ClaimState::Announcing);
        next.rank = Rank { starts: top.starts.saturating_add(1), ..top };
        match (self.state, rival) {
            (ClaimState::Outranked | ClaimState::Detached, _) => return None,
            (ClaimState::Starting, None) => {}
            (ClaimState::TakingOver, _) => next.rank.takeovers = top.takeovers.saturating_add(1),
            (ClaimState::Recovering, _) => {
                let forgotten =
                    claims.iter().filter(|one| Rank::of(one) > self.rank && !self.lineage.has(one.tag()));
                next.lineage.own.splice(..0, forgotten.map(ObjectName::tag));
            }
            (state, Some(_)) if state.writes() && top.follows(self.rank) => {
                next.state = state;
                next.rank.objections = top.objections.saturating_add(1);
            }
            (_, Some(_)) => next = self.in_state(ClaimState::Outranked),
            (ClaimState::Announcing, None) if claims.contains(&self.name()) => {
                next = self.in_state(ClaimState::Probation)
            }
            (_, None) => return None,
        }
        Some(next)
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u64_le(self.changes);
        let Rank { takeovers, objections, starts } = self.rank;
        [self.term, takeovers, objections, starts].into_iter().for_each(|value| out.put_u32_le(value));
        self.lineage.put(out);
        put_list(out, &self.foreign, |out, tag| out.put_u32_le(*tag));
        out.put_u8(self.state as u8);
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<StoreClaim> {
        Ok(StoreClaim {
            changes: reader.u64()?,
            term: reader.u32()?,
            rank: Rank { takeovers: reader.u32()?, objections: reader.u32()?, starts: reader.u32()? },
            lineage: Lineage::read(reader)?,
            foreign: reader.list(Reader::u32)?,
            state: *ClaimState::ALL
                .get(usize::from(reader.u8()?))
                .ok_or_else(|| reader.malformed("a claim's state is unknown"))?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::ClaimState::{Outranked, Probation};
    use super::*;

    /// What the controller does with a claim until nothing changes.
    fn settled(mut claim: StoreClaim, store: &mut Vec<ObjectName>) -> StoreClaim {
        loop {
            match claim.after_listing(store) {
                Some(next) => claim = next,
                None if store.contains(&claim.name()) => return claim,
                None => {
                    store.retain(|old| Some(old.tag()) != claim.tag());
                    store.push(claim.name());
                }
            }
        }
    }

    fn started(from: &StoreClaim, tag: u32, store: &mut Vec<ObjectName>) -> StoreClaim {
        settled(from.in_term(from.term + 1, false, tag), store)
    }

    #[test]
    fn a_running_original_outranks_its_copy_until_an_operator_decides_otherwise() {
        for terms in [1, Term::LOSS_STEP] {
            let store = &mut Vec::new();
            let original = started(&StoreClaim::default(), 1, store);
            let copy = settled(original.in_term(original.term + terms, false, 2), store);
            assert_eq!(copy.state, Probation, "it may be a move");
            let original = settled(original, store);
            let copy = started(&settled(copy, store), 3, store);
            let original = started(&original, 4, store);
            assert_eq!((original.state, copy.state), (Probation, Outranked));
            let copy = settled(copy.taking_over(5), store);
            assert_eq!((settled(original, store).state, copy.state), (Outranked, Probation));
        }
    }

    #[test]
    fn an_old_snapshot_is_outranked_unless_a_forced_recovery_explains_it() {
        let store = &mut Vec::new();
        let snapshot = started(&StoreClaim::default(), 1, store);
        started(&snapshot, 2, store);
        assert_eq!(started(&snapshot, 3, store).state, Outranked);
        let recovered = settled(snapshot.in_term(2 * Term::LOSS_STEP, true, 4), store);
        assert_eq!((recovered.state, recovered.lineage.own), (Probation, vec![2, 1, 4]));
    }

    #[test]
    fn one_of_two_simultaneous_starts_yields() {
        let both = [1, 2].map(|tag| started(&StoreClaim::default(), tag, &mut Vec::new()));
        let store = &mut Vec::from_iter(both.iter().map(StoreClaim::name));
        assert_eq!(both.map(|claim| settled(claim, store).state), [Outranked, Probation]);
    }
}
