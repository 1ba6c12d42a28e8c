//! Invariant: within a generation, a partition has one owner and a member has one assignment, however often
//! it syncs.

use super::super::invariant::{Findings, Invariant};
use super::{Credentials, PartitionName};
use std::collections::BTreeMap;

/// Older generations are no longer checked.
const GENERATIONS_KEPT: usize = 4;

/// The members' assignments, by generation.
#[derive(Debug, Default)]
pub(super) struct Owners(BTreeMap<i32, BTreeMap<String, Vec<PartitionName>>>);

impl Owners {
    pub(super) fn assigned(
        &mut self,
        group: &str,
        to: &Credentials,
        partitions: &[PartitionName],
        findings: &mut Findings,
    ) {
        let generation = to.generation;
        let who = to.who();
        let response = self.0.entry(generation).or_default();
        for (other, theirs) in response.iter() {
            if other == who && theirs != partitions {
                let what = format!(
                    "{who} of {group} had {theirs:?} in generation {generation}, but has {partitions:?} now"
                );
                findings.report(Invariant::OneOwnerPerGeneration, what);
            }
            let shared = theirs.iter().find(|one| other != who && partitions.contains(one));
            if let Some((topic, number)) = shared {
                let what = format!(
                    "{topic}/{number} is assigned to both {other} and {who} in generation {generation} \
                     of {group}"
                );
                findings.report(Invariant::OneOwnerPerGeneration, what);
            }
        }
        response.insert(who.to_string(), partitions.to_vec());
        while self.0.len() > GENERATIONS_KEPT {
            self.0.pop_first();
        }
    }
}
