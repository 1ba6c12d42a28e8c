//! A hash table keyed by Raft group id, with a fixed hash function so that two runs of one seed iterate in
//! the same order.

use flumen_model::RaftGroupId;
use std::hash::{BuildHasherDefault, Hash, Hasher};

/// Fibonacci hashing for dense ids. The ids come from the controller's counter, never from untrusted input,
/// so collisions cannot be forced.
#[derive(Clone, Copy, Debug, Default)]
pub struct IdHasher(u64);

impl Hasher for IdHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.write_u64(u64::from(byte));
        }
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = (self.0 ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(26);
    }
}

/// A hash map with the fixed hasher.
#[expect(clippy::disallowed_types, reason = "the hasher is not random")]
pub type ById<K, T> = std::collections::HashMap<K, T, BuildHasherDefault<IdHasher>>;

/// The keys in ascending order, for any iteration whose order is observable.
pub fn sorted_keys<K: Copy + Ord + Hash, T>(table: &ById<K, T>) -> Vec<K> {
    let mut keys: Vec<K> = table.keys().copied().collect();
    keys.sort_unstable();
    keys
}

/// Values by Raft group id.
pub type RaftGroupTable<T> = ById<RaftGroupId, T>;
