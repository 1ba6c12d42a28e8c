//! The committed offsets of a backup: the same groups without their members, with no offset beyond the
//! records that were copied. Ongoing transactions are aborted.

use super::{Generation, OffsetAndMetadata, Offsets};
use flumen_model::{Offset, PartitionNumber, TopicId, UnixMillis};
use std::collections::BTreeMap;

impl Offsets {
    /// Converts the state for a standalone data directory. `ends` has the end offsets of partitions that were
    /// not copied in full.
    pub fn to_standalone(
        &self,
        now: UnixMillis,
        ends: &BTreeMap<(TopicId, PartitionNumber), Offset>,
    ) -> Offsets {
        let mut standalone = Offsets { applied: self.applied, ..Offsets::default() };
        standalone.set_all_settings(self.settings.clone());
        standalone.transactions = self.transactions.clone();
        standalone.with_transactions(|transactions, offsets| transactions.retire_producers(offsets));
        for (name, original) in self.subscriptions() {
            let mut copy = original.clone();
            if let Some(generation) = original.generation().filter(|_| original.has_members()) {
                copy.set_generation(emptied(generation, now));
            }
            for (topic, number, committed) in original.offsets() {
                if let Some(&offset) = ends.get(&(topic, number)).filter(|end| **end < committed.offset) {
                    copy.set(
                        (topic, number),
                        OffsetAndMetadata {
                            offset,
                            leader_epoch: committed.leader_epoch.min(-1),
                            ..committed.clone()
                        },
                    );
                }
            }
            standalone.bytes += copy.bytes(name);
            standalone.subscriptions.insert(name.clone(), copy);
        }
        standalone
    }

    /// Adds the committed offsets that an earlier state of this backup has in the topics that it keeps.
    pub fn keep_offsets(&mut self, earlier: &Offsets, is_kept: impl Fn(TopicId) -> bool) {
        for (name, old) in earlier.subscriptions() {
            let mut kept = old.offsets().filter(|(topic, ..)| is_kept(*topic)).peekable();
            if kept.peek().is_none() {
                continue;
            }
            let current = self.subscription(name.as_str()).cloned();
            self.bytes -= current.as_ref().map_or(0, |current| current.bytes(name));
            let mut merged = current.unwrap_or_default();
            for (topic, number, committed) in kept {
                merged.set((topic, number), committed.clone());
            }
            merged.touch(old.last_commit_time());
            self.bytes += merged.bytes(name);
            self.subscriptions.insert(name.clone(), merged);
        }
    }
}

/// The generation that is stored when the last member leaves.
fn emptied(generation: &Generation, now: UnixMillis) -> Generation {
    Generation {
        number: generation.number.saturating_add(1),
        protocol_type: generation.protocol_type.clone(),
        // A protocol without a leader marks a consumer-protocol group.
        protocol: if generation.leader.is_empty() { generation.protocol.clone() } else { Box::default() },
        ..Generation::without_members(now)
    }
}
