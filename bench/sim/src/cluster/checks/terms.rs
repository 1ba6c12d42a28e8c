//! The leader of each partition in each term. A term must have one leader, whether the evidence is a metadata
//! response or an acked batch that carries the term.

use crate::oracle::PartitionKey;
use std::collections::BTreeMap;

/// All observed leaders.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Terms {
    leaders: BTreeMap<(PartitionKey, i32), usize>,
    /// The node that acked the batch at each offset.
    ackers: BTreeMap<(PartitionKey, u64), usize>,
}

impl Terms {
    /// Records that a node appended and acked the batch with this base offset.
    pub(in crate::cluster) fn acked(&mut self, key: PartitionKey, base: u64, node: usize) {
        self.ackers.insert((key, base), node);
    }

    /// The node that acked the batch with this base offset, if known.
    pub(in crate::cluster) fn acker(&self, key: PartitionKey, base: u64) -> Option<usize> {
        self.ackers.get(&(key, base)).copied()
    }

    /// The highest term that is known to have had a leader.
    pub(in crate::cluster) fn newest(&self, key: PartitionKey) -> i32 {
        let terms = self.leaders.range((key, i32::MIN)..=(key, i32::MAX));
        terms.last().map_or(0, |((_, term), _)| *term)
    }

    /// Records a node as leader of a term. Returns the other node if the term already has a different leader.
    pub(in crate::cluster) fn leads(&mut self, key: PartitionKey, epoch: i32, node: usize) -> Option<usize> {
        let known = *self.leaders.entry((key, epoch)).or_insert(node);
        (known != node).then_some(known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::TopicKey;

    #[test]
    fn a_second_leader_in_a_term_is_reported() {
        let mut terms = Terms::default();
        let key = PartitionKey { topic: TopicKey(0), number: 1 };
        assert_eq!(terms.leads(key, 3, 0), None);
        assert_eq!(terms.leads(key, 3, 0), None);
        assert_eq!(terms.leads(key, 4, 1), None);
        assert_eq!(terms.leads(PartitionKey { number: 2, ..key }, 3, 2), None);
        assert_eq!(terms.leads(key, 3, 2), Some(0));
        assert_eq!(terms.newest(key), 4);
    }
}
