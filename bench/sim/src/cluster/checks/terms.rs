//! Who leads a partition in which term. A term has one leader, whoever says so: an answer to a client, or a batch that bears
//! the term and that a node has acked.

use crate::oracle::PartKey;
use std::collections::BTreeMap;

/// All that is known of leaders.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Terms {
    leaders: BTreeMap<(PartKey, i32), usize>,
    /// Who took the batch at an offset.
    takers: BTreeMap<(PartKey, u64), usize>,
}

impl Terms {
    /// A node has taken and acked the batch that begins here.
    pub(in crate::cluster) fn acked(&mut self, key: PartKey, base: u64, node: usize) {
        self.takers.insert((key, base), node);
    }

    /// The node that has acked the batch that begins here, if that is known.
    pub(in crate::cluster) fn taker(&self, key: PartKey, base: u64) -> Option<usize> {
        self.takers.get(&(key, base)).copied()
    }

    /// The newest term in which anybody is known to have led.
    pub(in crate::cluster) fn newest(&self, key: PartKey) -> i32 {
        let terms = self.leaders.range((key, i32::MIN)..=(key, i32::MAX));
        terms.last().map_or(0, |((_, term), _)| *term)
    }

    /// A node leads in a term. Gives another one that does.
    pub(in crate::cluster) fn leads(&mut self, key: PartKey, epoch: i32, node: usize) -> Option<usize> {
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
        let (mut terms, key) = (Terms::default(), PartKey { topic: TopicKey(0), number: 1 });
        assert_eq!(terms.leads(key, 3, 0), None);
        assert_eq!(terms.leads(key, 3, 0), None);
        assert_eq!(terms.leads(key, 4, 1), None);
        assert_eq!(terms.leads(PartKey { number: 2, ..key }, 3, 2), None);
        assert_eq!(terms.leads(key, 3, 2), Some(0));
        assert_eq!(terms.newest(key), 4);
    }
}
