//! Invariant: a subscription's committed offset is the one committed last, survives every fault once it is
//! acked, and is never ahead of the delivered records.

use super::invariant::{Findings, Invariant};
use super::partition::PartitionKey;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
struct CommitHistory {
    acked: Option<u64>,
    /// Offsets sent since the last ack: any of them may be stored.
    open: Vec<u64>,
    /// All offsets ever sent.
    all: BTreeSet<u64>,
    /// The offset after the last delivered record.
    delivered: u64,
    /// A commit had an offset that only the client core knows: any delivered offset is acceptable.
    loose: bool,
}

/// The commit history of all native subscriptions.
#[derive(Debug, Default)]
pub struct SubscriptionOffsets(BTreeMap<String, BTreeMap<PartitionKey, CommitHistory>>);

impl SubscriptionOffsets {
    fn kept(&mut self, subscription: &str, key: PartitionKey) -> &mut CommitHistory {
        self.0.entry(subscription.to_string()).or_default().entry(key).or_default()
    }

    /// A record below `next` was delivered.
    pub fn delivered(&mut self, subscription: &str, key: PartitionKey, next: u64) {
        let kept = self.kept(subscription, key);
        kept.delivered = kept.delivered.max(next);
    }

    /// A commit is in flight that may contain any delivered offset, or none: the core was seeking, or the
    /// topic has had several incarnations.
    pub fn requested_unknown(&mut self, subscription: &str, key: PartitionKey) {
        self.kept(subscription, key).loose = true;
    }

    /// A commit is in flight.
    pub fn requested(&mut self, subscription: &str, key: PartitionKey, offset: u64) {
        let kept = self.kept(subscription, key);
        kept.open.push(offset);
        kept.all.insert(offset);
    }

    /// A commit with a known offset was acked. All earlier commits have ended.
    pub fn acked(&mut self, subscription: &str, key: PartitionKey, offset: u64) {
        let kept = self.kept(subscription, key);
        kept.loose = false;
        kept.acked = Some(offset);
        if let Some(place) = kept.open.iter().position(|open| *open == offset) {
            kept.open.drain(..=place);
        }
    }

    /// The names of all subscriptions.
    pub fn names(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    /// The subscription's offsets that are known for certain.
    pub(super) fn certain(&self, subscription: &str) -> BTreeMap<PartitionKey, u64> {
        let all = self.0.get(subscription).into_iter().flatten();
        let certain = all.filter(|(_, kept)| kept.open.is_empty() && !kept.loose);
        certain.filter_map(|(key, kept)| Some((*key, kept.acked?))).collect()
    }

    /// Checks the offsets that the node returned. Without `strict`, requests from long-closed connections may
    /// have taken effect late, so any offset ever sent is acceptable.
    pub(super) fn found(
        &mut self,
        subscription: &str,
        found: &BTreeMap<PartitionKey, u64>,
        strict: bool,
        live: impl Fn(PartitionKey) -> bool,
        log_start: impl Fn(PartitionKey) -> u64,
        findings: &mut Findings,
    ) {
        for (key, kept) in self.0.entry(subscription.to_string()).or_default() {
            if !live(*key) {
                continue;
            }
            let Some(position) = found.get(key).copied() else {
                if let Some(acked) = kept.acked {
                    let what = format!("{subscription} lost its committed offset {acked} of {key}");
                    findings.report(Invariant::SubscriptionOffsetKept, what);
                }
                continue;
            };
            let requested = match strict {
                _ if kept.loose => true,
                true => kept.acked == Some(position) || kept.open.contains(&position),
                false => kept.acked == Some(position) || kept.all.contains(&position),
            };
            let bound = kept.delivered.max(log_start(*key));
            if !requested {
                let acked = kept.acked;
                let open = &kept.open;
                let what = format!(
                    "{subscription} is at {position} of {key}; {acked:?} was acked, {open:?} in flight"
                );
                findings.report(Invariant::SubscriptionOffsetKept, what);
            } else if position > bound {
                let what = format!(
                    "{subscription} is at {position} of {key}, but only offsets below {bound} were delivered"
                );
                findings.report(Invariant::SubscriptionOffsetKept, what);
            }
            kept.acked = Some(position);
        }
        let unknown = found.iter().find(|(key, _)| !self.0[subscription].contains_key(key));
        if let Some((key, position)) = unknown {
            let what = format!("{subscription} is at {position} of {key}, which no client committed");
            findings.report(Invariant::SubscriptionOffsetKept, what);
        }
    }
}
