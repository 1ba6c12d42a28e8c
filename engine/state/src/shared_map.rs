//! A copy-on-write sorted map. A clone costs one pointer per block of entries, and a change copies the block
//! that it touches. This lets the whole state be read or snapshotted while it keeps changing.

use std::borrow::Borrow;
use std::fmt;
use std::rc::Rc;

/// The maximum number of entries per block.
const BLOCK: usize = 64;

/// The map. No block is empty, and all keys of a block lie before those of the next.
#[derive(Clone)]
pub(crate) struct SharedMap<K, V> {
    blocks: Vec<Rc<Vec<(K, V)>>>,
    len: usize,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> SharedMap<K, V> {
        SharedMap { blocks: Vec::new(), len: 0 }
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &SharedMap<K, V>) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq> Eq for SharedMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// The location of a key: its block, and its index or insertion point there.
struct Place {
    block: usize,
    at: Result<usize, usize>,
}

impl<K, V> SharedMap<K, V> {
    /// How many entries there are.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Whether there is none.
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// All entries in key order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.blocks.iter().flat_map(|block| block.iter().map(|(key, value)| (key, value)))
    }

    /// The entry with the highest key.
    pub(crate) fn last(&self) -> Option<(&K, &V)> {
        self.blocks.last()?.last().map(|(key, value)| (key, value))
    }

    /// All entries in key order, in blocks that are still shared.
    pub(crate) fn into_blocks(self) -> impl Iterator<Item = Rc<Vec<(K, V)>>> {
        self.blocks.into_iter()
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    fn place<Q: Ord + ?Sized>(&self, key: &Q) -> Place
    where
        K: Borrow<Q>,
    {
        let is_before = |block: &Rc<Vec<(K, V)>>| block.last().is_some_and(|(last, _)| last.borrow() < key);
        let block = self.blocks.partition_point(is_before);
        let at = self
            .blocks
            .get(block)
            .map_or(Err(0), |entries| entries.binary_search_by(|(other, _)| other.borrow().cmp(key)));
        Place { block, at }
    }

    /// The value of a key.
    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let Place { block, at: Ok(at) } = self.place(key) else { return None };
        Some(&self.blocks[block][at].1)
    }

    /// Mutable access to the value of a key.
    pub(crate) fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let Place { block, at: Ok(at) } = self.place(key) else { return None };
        Some(&mut Rc::make_mut(&mut self.blocks[block])[at].1)
    }

    /// The entries from a key on, in key order.
    pub(crate) fn iter_from<'a, Q: Ord + ?Sized>(
        &'a self,
        key: &Q,
    ) -> impl Iterator<Item = &'a (K, V)> + use<'a, Q, K, V>
    where
        K: Borrow<Q>,
    {
        let Place { block, at: Ok(at) | Err(at) } = self.place(key);
        self.blocks[block..].iter().flat_map(|block| block.iter()).skip(at)
    }

    /// The first key at or after this one.
    pub(crate) fn first_from(&self, key: &K) -> Option<&K> {
        let Place { block, at } = self.place(key);
        self.blocks.get(block).map(|entries| &entries[at.unwrap_or_else(|at| at)].0)
    }

    /// Sets the value of a key and returns the previous value.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let Place { mut block, at } = self.place(&key);
        let mut at = match at {
            Ok(at) => {
                let old = &mut Rc::make_mut(&mut self.blocks[block])[at].1;
                return Some(std::mem::replace(old, value));
            }
            Err(at) => at,
        };
        self.len += 1;
        if block == self.blocks.len() {
            // Append. Keys mostly arrive in ascending order, which leaves full blocks.
            match self.blocks.last_mut().filter(|last| last.len() < BLOCK) {
                Some(last) => Rc::make_mut(last).push((key, value)),
                None => self.blocks.push(Rc::new(vec![(key, value)])),
            }
            return None;
        }
        if self.blocks[block].len() == BLOCK {
            let behind = Rc::make_mut(&mut self.blocks[block]).split_off(BLOCK / 2);
            self.blocks.insert(block + 1, Rc::new(behind));
            if at > BLOCK / 2 {
                block += 1;
                at -= BLOCK / 2;
            }
        }
        Rc::make_mut(&mut self.blocks[block]).insert(at, (key, value));
        None
    }

    /// Removes an entry.
    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let Place { block, at: Ok(at) } = self.place(key) else { return None };
        self.len -= 1;
        let entries = Rc::make_mut(&mut self.blocks[block]);
        let (_, value) = entries.remove(at);
        if entries.is_empty() {
            self.blocks.remove(block);
        }
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    #[test]
    fn a_clone_shares_all_blocks_and_a_change_copies_one() {
        let mut map = SharedMap::default();
        (0..1000).for_each(|key| assert_eq!(map.insert(key, key), None));
        assert_eq!(map.blocks.len(), 1000_usize.div_ceil(BLOCK), "rising keys leave full blocks");
        let before = map.clone();
        *map.get_mut(&500).expect("the key exists") = 0;
        let shared = map.blocks.iter().zip(&before.blocks).filter(|(now, then)| Rc::ptr_eq(now, then));
        assert_eq!(shared.count(), map.blocks.len() - 1);
        assert_eq!((before.get(&500), map.get(&500)), (Some(&500), Some(&0)));
    }

    proptest! {
        #[test]
        fn behaves_like_a_btree_map_and_clones_are_unaffected(
            steps in prop::collection::vec((0..8_u8, 0..400_u32, any::<u8>()), 1..1500),
        ) {
            let (mut map, mut model) = (SharedMap::default(), BTreeMap::new());
            let mut clones = Vec::new();
            for (what, key, value) in steps {
                match what {
                    0 => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                    1 => prop_assert_eq!(map.get_mut(&key).map(|old| std::mem::replace(old, value)),
                        model.get_mut(&key).map(|old| std::mem::replace(old, value))),
                    2 if clones.len() < 4 => clones.push((map.clone(), model.clone())),
                    _ => prop_assert_eq!(map.insert(key, value), model.insert(key, value)),
                }
                prop_assert_eq!((map.len(), map.get(&key)), (model.len(), model.get(&key)));
                prop_assert_eq!(map.first_from(&key), model.range(key..).next().map(|(key, _)| key));
                prop_assert_eq!(map.last(), model.last_key_value());
            }
            clones.push((map, model));
            for (map, model) in clones {
                prop_assert!(map.iter().eq(model.iter()));
                let of_blocks = map.into_blocks().flat_map(|block| block.to_vec()).collect::<Vec<_>>();
                prop_assert_eq!(of_blocks, model.into_iter().collect::<Vec<_>>());
            }
        }
    }
}
