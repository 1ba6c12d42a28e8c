//! Whoever is no member any more commits nothing: neither in a generation that is over, nor under an id that a static
//! member has given up, nor after a leave.

use super::super::invariant::{Findings, Invariant};
use super::Credentials;
use std::collections::BTreeMap;

/// Older generations are fenced by the ones that are kept.
const GENERATIONS_KEPT: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Fences {
    /// Since when a generation is known to have begun.
    begun: BTreeMap<i32, u64>,
    /// The ids under which static members were last assigned something.
    holders: BTreeMap<String, String>,
    /// Ids that a static member had before, and since when it has another.
    replaced: BTreeMap<String, u64>,
    /// Ids that left. That is durable only with the next generation: a crash may bring them back.
    left: BTreeMap<String, u64>,
}

impl Fences {
    /// A member has an assignment: that is durable.
    pub(super) fn assigned(&mut self, to: &Credentials, now: u64) {
        self.begun.entry(to.generation).or_insert(now);
        while self.begun.len() > GENERATIONS_KEPT {
            self.begun.pop_first();
        }
        if let Some(instance) = &to.instance {
            let before = self.holders.insert(instance.clone(), to.member.clone());
            if let Some(before) = before.filter(|before| *before != to.member) {
                self.replaced.insert(before, now);
            }
        }
    }

    pub(super) fn left(&mut self, member: &str, now: u64) {
        self.left.insert(member.to_string(), now);
    }

    pub(super) fn process_gone(&mut self) {
        self.left.clear();
    }

    /// A commit that was asked for at `asked_at` is acked.
    pub(super) fn committed(
        &self,
        group: &str,
        by: &Credentials,
        requested_at: u64,
        findings: &mut Findings,
    ) {
        let is_before = |since: &u64| *since < requested_at;
        let newer = self.begun.range(by.generation.saturating_add(1)..).find(|(_, since)| is_before(since));
        let why = if let Some((newer, _)) = newer {
            format!("generation {newer} had begun")
        } else if self.replaced.get(&by.member).is_some_and(is_before) {
            "its static name had another member".to_string()
        } else if self.left.get(&by.member).is_some_and(is_before) {
            "it had left".to_string()
        } else {
            return;
        };
        let what = format!("{by:?} committed positions of {group}, and {why}");
        findings.report(Invariant::FormerMembersFenced, what);
    }
}
