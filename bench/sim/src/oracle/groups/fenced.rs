//! Invariant: a former member cannot commit, whether its generation has ended, its static instance has a new
//! member id, or it has left.

use super::super::invariant::{Findings, Invariant};
use super::Credentials;
use std::collections::BTreeMap;

/// The generations that are kept fence all older ones.
const GENERATIONS_KEPT: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Fences {
    /// The time by which each generation is known to have begun.
    begun: BTreeMap<i32, u64>,
    /// The member id under which each static instance last received an assignment.
    holders: BTreeMap<String, String>,
    /// Former member ids of static instances, with the time of their replacement.
    replaced: BTreeMap<String, u64>,
    /// Members that left. A leave is durable only with the next generation, so a crash may undo it.
    left: BTreeMap<String, u64>,
}

impl Fences {
    /// Records an assignment, which is durable.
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

    /// Checks an acked commit that was sent at `requested_at`.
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
            "its static instance had a new member id".to_string()
        } else if self.left.get(&by.member).is_some_and(is_before) {
            "it had left".to_string()
        } else {
            return;
        };
        let what = format!("{by:?} committed offsets of {group}, although {why}");
        findings.report(Invariant::FormerMembersFenced, what);
    }
}
