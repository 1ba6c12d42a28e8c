//! Invariant: a subscriber receives every record of a partition once and in order, from its start offset. A
//! gap is checked once the log start is known, because only deletion excuses it.

use super::invariant::{Findings, Invariant};
use super::partition::{PartitionHistory, PartitionKey};
use std::collections::BTreeMap;

/// A subscriber's unique id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReaderId(pub u32);

#[derive(Debug)]
struct Reader {
    subscription: Option<String>,
    since: u64,
    next: BTreeMap<PartitionKey, u64>,
}

/// All subscribers of the run.
#[derive(Debug, Default)]
pub(super) struct Readers(Vec<Reader>);

impl Readers {
    /// Adds a subscriber that starts at the offsets that are known to be committed.
    pub(super) fn begin(
        &mut self,
        subscription: Option<&str>,
        kept: BTreeMap<PartitionKey, u64>,
        now: u64,
    ) -> ReaderId {
        self.0.push(Reader { subscription: subscription.map(str::to_string), since: now, next: kept });
        ReaderId(self.0.len() as u32 - 1)
    }

    pub(super) fn since(&self, id: ReaderId) -> u64 {
        self.0[id.0 as usize].since
    }

    pub(super) fn subscription(&self, id: ReaderId) -> Option<String> {
        self.0[id.0 as usize].subscription.clone()
    }

    pub(super) fn seek(&mut self, id: ReaderId, key: PartitionKey) {
        self.0[id.0 as usize].next.remove(&key);
    }

    /// Records a delivery.
    pub(super) fn got(
        &mut self,
        id: ReaderId,
        key: PartitionKey,
        offset: u64,
        part: &mut PartitionHistory,
        findings: &mut Findings,
    ) {
        let next = self.0[id.0 as usize].next.insert(key, offset + 1);
        match next {
            Some(next) if offset < next => {
                let what = format!("subscriber {} of {key} got {offset} after {}", id.0, next - 1);
                findings.report(Invariant::NoDuplicates, what);
            }
            Some(next) if offset > next => part.skipped.push((next, offset)),
            _ => {}
        }
    }
}
