//! Invariant: a group rebalances only when a member joins, leaves or times out. A node restart is not a cause
//! if all members make contact again within their session timeouts.

use super::super::invariant::{Findings, Invariant};
use super::Credentials;
use std::collections::{BTreeMap, BTreeSet};

/// The last contact with a member of the newest generation.
#[derive(Clone, Copy, Debug)]
struct LastContact {
    /// When the member sent its last successful request.
    at: u64,
    session: u64,
}

#[derive(Debug, Default)]
pub(super) struct RebalanceCauses {
    generation: i32,
    /// The members as reported to the group leader, each with its last contact since its assignment.
    members: BTreeMap<String, Option<LastContact>>,
    /// The number of joins and leaves in flight.
    open: u32,
    /// Static members that are rejoining under their instance ids, which is not a cause as long as they
    /// belong to the generation.
    returning: BTreeSet<String>,
    /// A request since the start of the generation may end it, now or later.
    may_rebalance: bool,
    /// Joins or leaves whose response was lost may still take effect.
    has_lost_response: bool,
    started_at: u64,
}

impl RebalanceCauses {
    pub(super) fn node_starts(&mut self, now: u64) {
        self.started_at = now;
    }

    /// A member that had timed out by now may be recorded as gone after the restart, and a request without a
    /// response may have taken effect durably.
    pub(super) fn process_gone(&mut self, now: u64) {
        self.may_rebalance |= self.open > 0 || self.has_lost_response;
        self.may_rebalance |= !self.members.values().all(|last_contact| self.is_alive(last_contact, now));
        self.open = 0;
        self.has_lost_response = false;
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
        // A member that joined the current generation did not end it.
        self.may_rebalance |= generation != Some(self.generation);
    }

    pub(super) fn membership_response_lost(&mut self) {
        self.has_lost_response = true;
    }

    /// Whether this is a new group with the same name: the old one had no live member left.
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
                format!("{member:?} of {group} must rejoin, although no member joined, left or timed out");
            findings.report(Invariant::NoSpuriousRebalance, what);
        }
    }

    /// The cores' clocks differ by far less than a tenth of the session timeout.
    fn is_alive(&self, last_contact: &Option<LastContact>, now: u64) -> bool {
        last_contact.is_some_and(|last_contact| {
            now.saturating_sub(last_contact.at.max(self.started_at)) < last_contact.session / 10 * 9
        })
    }
}
