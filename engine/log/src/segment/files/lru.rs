//! A bounded map with LRU eviction. It uses ordered maps, so that eviction is deterministic in simulation.

use std::collections::BTreeMap;

/// An LRU map of at most `max` values.
pub(crate) struct Lru<K, V> {
    max: usize,
    clock: u64,
    values: BTreeMap<K, (u64, V)>,
    by_use: BTreeMap<u64, K>,
}

impl<K: Ord + Copy, V> Lru<K, V> {
    /// Creates an empty map with a capacity of `max`, at least one.
    pub(crate) fn new(max: usize) -> Lru<K, V> {
        Lru { max: max.max(1), clock: 0, values: BTreeMap::new(), by_use: BTreeMap::new() }
    }

    /// Sets the capacity to `max`, at least one. The map must not hold more values than that.
    pub(crate) fn allow(&mut self, max: usize) {
        debug_assert!(self.len() <= max.max(1), "the caller evicts before lowering the capacity");
        self.max = max.max(1);
    }

    /// The capacity.
    pub(crate) fn allowed(&self) -> usize {
        self.max
    }

    /// Evicts and returns the `count` least recently used values.
    pub(crate) fn forget_oldest(&mut self, count: usize) -> Vec<V> {
        (0..count).map_while(|_| self.take_oldest()).collect()
    }

    fn take_oldest(&mut self) -> Option<V> {
        let (_, oldest) = self.by_use.pop_first()?;
        self.values.remove(&oldest).map(|(_, value)| value)
    }

    /// Returns the value of a key and marks it as most recently used.
    pub(crate) fn get(&mut self, key: K) -> Option<&V> {
        let (used, value) = self.values.get_mut(&key)?;
        self.by_use.remove(used);
        self.clock += 1;
        *used = self.clock;
        self.by_use.insert(self.clock, key);
        Some(value)
    }

    /// Inserts a value. Returns the value that it displaces: the previous one for this key, or the least
    /// recently used if the map is full.
    pub(crate) fn put(&mut self, key: K, value: V) -> Option<V> {
        self.clock += 1;
        let replaced = self.values.insert(key, (self.clock, value));
        self.by_use.insert(self.clock, key);
        if let Some((used, value)) = replaced {
            self.by_use.remove(&used);
            return Some(value);
        }
        if self.values.len() <= self.max {
            return None;
        }
        self.take_oldest()
    }

    /// Removes and returns the values of all keys in a range.
    pub(crate) fn forget(&mut self, range: std::ops::RangeInclusive<K>) -> Vec<V> {
        let keys: Vec<K> = self.values.range(range).map(|(&key, _)| key).collect();
        let mut forgotten = Vec::with_capacity(keys.len());
        for key in keys {
            let (used, value) = self.values.remove(&key).expect("the key was just listed");
            self.by_use.remove(&used);
            forgotten.push(value);
        }
        forgotten
    }

    /// The number of values.
    pub(crate) fn len(&self) -> usize {
        debug_assert_eq!(self.values.len(), self.by_use.len());
        self.values.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_value_is_evicted_first() {
        let mut lru = Lru::new(2);
        assert_eq!(lru.put(1, "a"), None);
        assert_eq!(lru.put(2, "b"), None);
        assert_eq!(lru.get(1), Some(&"a"));
        assert_eq!(lru.put(3, "c"), Some("b"));
        assert_eq!(lru.get(2), None);
        assert_eq!(lru.get(1), Some(&"a"));
        assert_eq!(lru.put(1, "d"), Some("a"));
        assert_eq!(lru.len(), 2);
        assert_eq!(lru.forget(1..=2), ["d"]);
        assert_eq!((lru.len(), lru.get(1)), (1, None));
        assert_eq!(lru.get(3), Some(&"c"));
    }

    #[test]
    fn the_capacity_can_be_changed() {
        let mut lru = Lru::new(4);
        for key in 1..=4 {
            lru.put(key, key);
        }
        lru.get(1);
        assert_eq!(lru.forget_oldest(2), [2, 3]);
        lru.allow(2);
        assert_eq!(lru.put(5, 5), Some(4));
        lru.allow(3);
        assert_eq!((lru.put(6, 6), lru.len()), (None, 3));
        assert_eq!(lru.forget_oldest(9), [1, 5, 6]);
    }
}
