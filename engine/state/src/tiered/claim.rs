//! A cluster's claim on its folder in the object store. A copy of a cluster has the same ids, so each start
//! of a whole cluster draws a tag for the names of its objects, and announces it with a rank. The highest
//! rank may delete older objects. `docs/development/safety.md` has the argument.
//!
//! The controller commits each transition of [`ClaimState`] in the metadata. A *rival* is a claim in the
//! store that takes precedence over this one; see [`StoreClaim::rival`]. The first row that matches applies.
//!
//! A listing of the store's claims ([`StoreClaim::after_listing`]):
//!
//! | From | The listing has | To | Rank |
//! |---|---|---|---|
//! | `Outranked`, `Detached` | anything | unchanged | |
//! | `TakingOver` | anything | `Announcing` | the highest, plus a takeover and a start |
//! | `Recovering` | anything | `Announcing` | the highest, plus a start |
//! | `Probation`, `Owner` | a rival that has only more starts | unchanged | the rival's, plus an objection and a start |
//! | any other | a rival | `Outranked` | |
//! | `Starting` | no rival | `Announcing` | its own, plus a start |
//! | `Announcing` | no rival, and this claim | `Probation` | |
//!
//! Other events, which keep the rank:
//!
//! | From | Event | To | Tag |
//! |---|---|---|---|
//! | `Outranked`, `Detached`, `TakingOver`, `Recovering` | a forced recovery, or a start of the whole cluster | unchanged | new |
//! | any other | a forced recovery ([`StoreClaim::in_term`]) | `Recovering` | new |
//! | any other | a start of the whole cluster, or a clone of the controller's process | `Starting` | new |
//! | `Probation` | ten minutes of checks without a rival | `Owner` | |
//! | any | `flumen tiering detach` | `Detached` | |
//! | any | `flumen tiering attach --accept-loss` ([`StoreClaim::taking_over`]) | `TakingOver` | new |
//! | `Outranked`, `Detached` | `flumen tiering attach` | `Starting` | |
//! | any with a tag | `flumen tiering set` with another store | `Starting` | |

use super::{ObjectName, Stamp};
use crate::metadata::flat::{Reader, put_list};
use bytes::{BufMut, BytesMut};
use flumen_model::Result;
use flumen_replication::Term;

/// The tag of the objects that a restore has copied. No start draws it.
pub const RESTORED_TAG: u32 = 0;
/// The most foreign tags that a claim remembers. Further histories are known only by their claims in the
/// store.
const FOREIGN_MAX: usize = 1024;

/// The tag of a new start. It is never [`RESTORED_TAG`].
fn tag_from(random: u32) -> u32 {
    random.max(RESTORED_TAG + 1)
}

/// The precedence among a cluster and its copies, with the strongest part first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// How often an operator has discarded the other histories.
    takeovers: u32,
    /// How often a running cluster has defended the store against a copy that started later.
    objections: u32,
    /// Grows with every new rank, so each start of the whole cluster ranks above the previous one.
    starts: u32,
}

impl Rank {
    /// Whether only further starts separate this rank from a lower one, and no objection or takeover.
    pub fn follows(self, lower: Rank) -> bool {
        self.takeovers == lower.takeovers && self.objections == lower.objections && self.starts > lower.starts
    }

    /// The rank in the name of a claim in the store. A cluster that knows it is a copy has the default rank.
    pub fn of(claim: &ObjectName) -> Rank {
        let Stamp { term, sequence } = claim.stamp;
        Rank { takeovers: term, objections: (sequence >> 32) as u32, starts: sequence as u32 }
    }

    fn after_start(self) -> Rank {
        Rank { starts: self.starts.saturating_add(1), ..self }
    }

    fn after_objection(self) -> Rank {
        Rank { objections: self.objections.saturating_add(1), ..self.after_start() }
    }

    fn after_takeover(self) -> Rank {
        Rank { takeovers: self.takeovers.saturating_add(1), ..self.after_start() }
    }

    fn stamp(self) -> Stamp {
        Stamp { term: self.takeovers, sequence: u64::from(self.objections) << 32 | u64::from(self.starts) }
    }
}

/// The tags of a cluster's recent starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// The tags since the last takeover. The last one is the current tag.
    pub own: Vec<u32>,
    /// The tags from before the last takeover. The discarded history may have used them too.
    pub superseded: Vec<u32>,
}

impl Lineage {
    /// Whether a tag is one of this cluster's, from before or after a takeover.
    pub fn has(&self, tag: u32) -> bool {
        self.own.contains(&tag) || self.superseded.contains(&tag)
    }

    /// Whether an object may be from before a takeover.
    pub fn is_superseded(&self, name: ObjectName) -> bool {
        let has_taken_over = !self.superseded.is_empty();
        has_taken_over && name.tag() != RESTORED_TAG && !self.own.contains(&name.tag())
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
    /// The cluster has started, and has not listed the other claims yet.
    #[default]
    Starting,
    /// A forced recovery may have lost the cluster's latest claims, and it has not listed the store's yet.
    Recovering,
    /// An operator has discarded the other histories, and the cluster has not listed their claims yet.
    TakingOver,
    /// The cluster has its rank, and has yet to write its claim to the store.
    Announcing,
    /// The cluster uploads. It deletes only what it has written since its start, so that a running original
    /// can object.
    Probation,
    /// The cluster uploads and deletes.
    Owner,
    /// Another history has a higher rank. The cluster only reads, and adopts objects after a data loss or a
    /// restore.
    Outranked,
    /// An operator has declared the cluster a copy. It only reads.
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
    /// The cluster's precedence among its copies.
    pub rank: Rank,
    /// The tags of the cluster's own starts.
    pub lineage: Lineage,
    /// The tags of the other histories that the cluster has seen, in case the store loses their claims.
    pub foreign: Vec<u32>,
    /// What the cluster may do in the store.
    pub state: ClaimState,
}

impl StoreClaim {
    /// The current tag.
    pub fn tag(&self) -> Option<u32> {
        self.lineage.own.last().copied()
    }

    /// The name of the claim's object in the store. A copy keeps its tag known, but does not compete.
    pub fn name(&self) -> ObjectName {
        let rank = if self.state.is_copy() { Rank::default() } else { self.rank };
        ObjectName { stamp: rank.stamp(), random: 0 }.with_tag(self.tag().unwrap_or_default())
    }

    /// The highest rank among the store's claims that take precedence over this one.
    pub fn rival(&self, claims: &[ObjectName]) -> Option<Rank> {
        claims.iter().filter(|other| self.yields_to(other)).map(Rank::of).max()
    }

    /// Whether a claim in the store takes precedence over this one.
    fn yields_to(&self, other: &ObjectName) -> bool {
        let rank = Rank::of(other);
        if rank != self.rank {
            return rank > self.rank;
        }

        // The cluster's own claim, of this start or of the previous one.
        if self.lineage.has(other.tag()) {
            return false;
        }

        // Another history has reached the same rank. A starting cluster yields to it, except at the default
        // rank: that is the rank of the copies, which do not compete.
        if self.state == ClaimState::Starting {
            return self.rank > Rank::default();
        }

        // Two clusters that started at the same time both upload. Both compare the same two names, so
        // exactly one of them yields.
        self.state.writes() && *other > self.name()
    }

    /// Adds the other histories among the store's claims to [`Self::foreign`].
    pub fn note_foreign(&mut self, claims: &[ObjectName]) {
        for claim in claims {
            let tag = claim.tag();
            let is_known = self.lineage.has(tag) || self.foreign.contains(&tag);
            if !is_known && self.foreign.len() < FOREIGN_MAX {
                self.foreign.push(tag);
            }
        }
    }

    /// A copy of this claim in another state.
    pub fn in_state(&self, state: ClaimState) -> StoreClaim {
        StoreClaim { state, ..self.clone() }
    }

    /// The claim under a new controller. `has_run` says whether the controller's process has seen this
    /// cluster run. If it has not, the cluster may be a copy, and gets a new tag from `random`.
    pub fn in_term(&self, term: u32, has_run: bool, random: u32) -> StoreClaim {
        // Only a forced recovery raises the term this far.
        let has_loss = term.saturating_sub(self.term) >= Term::LOSS_STEP;
        let mut next = StoreClaim { term, ..self.clone() };

        // An ordinary failover of the controller keeps the tag and the state.
        if has_loss || !has_run {
            next.lineage.own.push(tag_from(random));
            next.state = self.state_after_start(has_loss);
            assert!(!next.state.writes(), "a cluster uploads under a new tag only after it has claimed it");
        }
        next
    }

    /// The state after a start of the whole cluster, or after a forced recovery if `has_loss`.
    fn state_after_start(&self, has_loss: bool) -> ClaimState {
        // Only an operator's command lets a copy compete again.
        if self.state.is_copy() {
            return self.state;
        }

        // The takeover or the recovery has not got its rank yet. As `Starting`, the cluster would yield to
        // the claims that it is meant to outrank.
        if matches!(self.state, ClaimState::TakingOver | ClaimState::Recovering) {
            return self.state;
        }

        if has_loss { ClaimState::Recovering } else { ClaimState::Starting }
    }

    /// The claim after an operator has discarded the other histories.
    pub fn taking_over(&self, random: u32) -> StoreClaim {
        let mut superseded = self.lineage.superseded.clone();
        superseded.extend_from_slice(&self.lineage.own);

        // A list that is not empty also marks the takeover, so a cluster that has had no tag needs a filler.
        if superseded.is_empty() {
            superseded.push(RESTORED_TAG);
        }

        let lineage = Lineage { own: vec![tag_from(random)], superseded };
        StoreClaim { lineage, ..self.in_state(ClaimState::TakingOver) }
    }

    /// The change that the claims in the store call for, if any. The file comment has the table.
    pub fn after_listing(&self, claims: &[ObjectName]) -> Option<StoreClaim> {
        // A copy stays one until an operator's command, even if its rival's claim disappears.
        if self.state.is_copy() {
            return None;
        }

        let rival = self.rival(claims);
        let highest = rival.unwrap_or(self.rank);
        assert!(highest >= self.rank, "a claim's rank never falls");

        // The operator has decided for this history. A takeover outranks any number of objections and starts.
        if self.state == ClaimState::TakingOver {
            return Some(self.announcing(highest.after_takeover()));
        }

        if self.state == ClaimState::Recovering {
            return Some(self.after_recovery(claims, highest));
        }

        if let Some(rival) = rival {
            // The rival has only started while this cluster was running, so it is the copy. An objection
            // outranks it, however often it restarts.
            if self.state.writes() && rival.follows(self.rank) {
                return Some(StoreClaim { rank: rival.after_objection(), ..self.clone() });
            }

            // This cluster has started from an old snapshot, or has lost to an objection, a takeover or a
            // tie.
            return Some(self.in_state(ClaimState::Outranked));
        }

        // No history has gone further, so this start continues the latest one.
        if self.state == ClaimState::Starting {
            return Some(self.announcing(self.rank.after_start()));
        }

        // The claim must be in the store before the first upload. Another history takes an object whose tag
        // has no claim for its own, and may delete it.
        if self.state == ClaimState::Announcing && claims.contains(&self.name()) {
            return Some(self.in_state(ClaimState::Probation));
        }

        None
    }

    /// The claim after a forced recovery, which may have rolled the metadata back. The higher claims in the
    /// store count as this cluster's own forgotten starts. If one is that of a running cluster, that objects.
    fn after_recovery(&self, claims: &[ObjectName], highest: Rank) -> StoreClaim {
        let mut own = Vec::new();
        for claim in claims {
            if Rank::of(claim) > self.rank && !self.lineage.has(claim.tag()) {
                own.push(claim.tag());
            }
        }

        // The current tag must stay the last one.
        own.extend_from_slice(&self.lineage.own);

        let mut next = self.announcing(highest.after_start());
        next.lineage.own = own;
        next
    }

    /// This claim with a new rank, which the store does not have yet.
    fn announcing(&self, rank: Rank) -> StoreClaim {
        StoreClaim { rank, ..self.in_state(ClaimState::Announcing) }
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u64_le(self.changes);
        let Rank { takeovers, objections, starts } = self.rank;
        for value in [self.term, takeovers, objections, starts] {
            out.put_u32_le(value);
        }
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
