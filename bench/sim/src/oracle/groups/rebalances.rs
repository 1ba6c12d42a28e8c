//! A group rebalances for a cause alone: somebody joins, leaves or falls silent. That its node was started anew is none,
//! when all members are heard of again within their sessions.

use super::super::invariant::{Findings, Invariant};
use super::Credentials;
use std::collections::{BTreeMap, BTreeSet};

/// A member of the newest generation.
#[derive(Clone, Copy, Debug)]
struct LastContact {
    /// When it asked something that the node has heard since.
    at: u64,
    session: u64,
}

#[derive(Debug, Default)]
pub(super) struct RebalanceCauses {
    generation: i32,
    /// Who belongs to it, as its leader was told, and what each was last heard of once it had its assignment.
    members: BTreeMap<String, Option<LastContact>>,
    /// Joins and leaves without an answer.
    open: u32,
    /// Static members that come back under their names, which is no cause as long as they belong to the generation.
    returning: BTreeSet<String>,
    /// Something was asked since the generation began that may end it, now or later.
    may_rebalance: bool,
    /// Joins and leaves that will get no answer may still be carried out.
    has_lost_response: bool,
    started_at: u64,
}

impl RebalanceCauses {
    pub(super) fn node_starts(&mut self, now: u64) {
        self.started_at = now;
    }

    /// Whoever had fallen silent by then may be known as gone when the node comes back, and what was asked without an
    /// answer may have been carried out and be durable.
    pub(super) fn process_gone(&mut self, now: u64) {
        self.may_rebalance |= self.open > 0 || self.has_lost_response;
        self.may_rebalance |= !self.members.values().all(|last_contact| self.is_alive(last_contact, now));
        (self.open, self.has_lost_response) = (0, false);
        self.returning.clear();
    }

    pub(super) fn membership_request(&mut self, returning: Option<&str>) {
        match returning.filter(|who| self.members.get(*who).is_some_and(Option::is_some)) {
            Some(who) => drop(self.returning.insert(who.to_string())),
            None => self.open += 1,
        }
    }

    pub(super) fn membership_response(&mut self, returning: Option<&str>, generation: Option<i32>) {
        if !returning.is_some_and(|who| self.returning.remove(who)) {
            self.open = self.open.saturating_sub(1);
        }
        // Whoever joined the generation that there is did not end it.
        self.may_rebalance |= generation != Some(self.generation);
    }

    pub(super) fn membership_response_lost(&mut self) {
        self.has_lost_response = true;
    }

    /// Whether this is another group of the same name: the old one had no living member any more.
    pub(super) fn is_recreated(&self, generation: i32, now: u64) -> bool {
        let is_gone =
            |last_contact: &LastContact| now.saturating_sub(last_contact.at) >= last_contact.session;
        generation <= self.generation && self.members.values().flatten().all(is_gone)
    }

    pub(super) fn formed(&mut self, generation: i32, members: impl IntoIterator<Item = String>) {
        self.generation = generation;
        self.members = members.into_iter().map(|who| (who, None)).collect();
        self.may_rebalance = false;
    }

    pub(super) fn assigned(&mut self, to: &Credentials, requested_at: u64, session: u64) {
        if to.generation == self.generation
            && let Some(last_contact) = self.members.get_mut(to.who())
        {
            *last_contact = Some(LastContact { at: requested_at, session });
        }
    }

    pub(super) fn contact(&mut self, by: &Credentials, requested_at: u64) {
        if by.generation == self.generation
            && let Some(Some(last_contact)) = self.members.get_mut(by.who())
        {
            last_contact.at = last_contact.at.max(requested_at);
        }
    }

    pub(super) fn told_to_rejoin(
        &self,
        group: &str,
        member: &Credentials,
        now: u64,
        findings: &mut Findings,
    ) {
        let has_cause = self.open > 0
            || self.may_rebalance
            || self.has_lost_response
            || self.returning.iter().any(|who| !self.members.contains_key(who))
            || member.generation != self.generation
            || !self.members.contains_key(member.who())
            || !self.members.values().all(|last_contact| self.is_alive(last_contact, now));
        if !has_cause {
            let what =
                format!("{member:?} of {group} must join again, and nobody joined, left or fell silent");
            findings.report(Invariant::NoSpuriousRebalance, what);
        }
    }

    /// Cores' clocks differ by far less than the tenth of a session.
    fn is_alive(&self, last_contact: &Option<LastContact>, now: u64) -> bool {
        last_contact.is_some_and(|last_contact| {
            now.saturating_sub(last_contact.at.max(self.started_at)) < last_contact.session / 10 * 9
        })
    }
}
