//! Who leads a partition in which term. A term has one leader, whoever says so: an answer to a client, or a batch that bears
//! the term and that a node has acked.

use crate::oracle::PartitionKey;
use std::collections::BTreeMap;

/// All that is known of leaders.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Terms {
    leaders: BTreeMap<(PartitionKey, i32), usize>,
    /// Who took the batch at an offset.
    ackers: BTreeMap<(PartitionKey, u64), usize>,
}

impl Terms {
    /// A node has taken and acked the batch that begins here.
    pub(in crate::cluster) fn acked(&mut self, key: PartitionKey, base: u64, node: usize) {
        self.ackers.insert((key, base), node);
    }

    /// The node that has acked the batch that begins here, if that is known.
    pub(in crate::cluster) fn acker(&self, key: PartitionKey, base: u64) -> Option<usize> {
        self.ackers.get(&(key, base)).copied()
    }

    /// The newest term in which anybody is known to have led.
    pub(in crate::cluster) fn newest(&self, key: PartitionKey) -> i32 {
        let terms = self.leaders.range((key, i32::MIN)..=(key, i32::MAX));
        terms.last().map_or(0, |((_, term), _)| *term)
    }

    /// A node leads in a term. Gives another one that does.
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
    fn a_second_leader_of_a_term_is_named() {
        let (mut terms, key) = (Terms::default(), PartitionKey { topic: TopicKey(0), number: 1 });
        assert_eq!(terms.leads(key, 3, 0), None);
        assert_eq!(terms.leads(key, 3, 0), None);
        assert_eq!(terms.leads(key, 4, 1), None);
        assert_eq!(terms.leads(PartitionKey { number: 2, ..key }, 3, 2), None);
        assert_eq!(terms.leads(key, 3, 2), Some(0));
        assert_eq!(terms.newest(key), 4);
    }
}
