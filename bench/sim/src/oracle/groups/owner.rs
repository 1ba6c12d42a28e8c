//! A partition has one owner in a generation, and a member one assignment, however often it asks.

use super::super::invariant::{Findings, Invariant};
use super::{Credentials, PartitionName};
use std::collections::BTreeMap;

/// Older generations have nothing to say any more.
const GENERATIONS_KEPT: usize = 4;

/// By generation: what its members were told.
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
        let (generation, who) = (to.generation, to.who());
        let response = self.0.entry(generation).or_default();
        for (other, theirs) in response.iter() {
            if other == who && theirs != partitions {
                let what = format!(
                    "{who} of {group} had {theirs:?} in generation {generation} and has {partitions:?} now"
                );
                findings.report(Invariant::OneOwnerPerGeneration, what);
            }
            let shared = theirs.iter().find(|one| other != who && partitions.contains(one));
            if let Some((topic, number)) = shared {
                let what = format!(
                    "{topic} {number} belongs to {other} and to {who} in generation {generation} of {group}"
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
