//! The hash table of the key map. It is split into parts that grow separately, so that memory follows the number of keys,
//! and no allocation, rehash or release takes long.

use siphasher::sip128::SipHasher13;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasherDefault, Hash, Hasher};

/// The memory of a fully grown part: 4,096 buckets with a hash, an offset and a control byte.
const PART_BYTES: usize = 4096 * (size_of::<(KeyHash, u32)>() + 1);
/// The mean number of keys in a part of a full table: five standard deviations below the 3,584 at which a part doubles.
const PART_KEYS: usize = 3300;
/// The estimated cost of a lookup that misses the CPU cache.
pub(super) const LOOKUP_NANOS: usize = 50;
/// The estimated cost of moving one key when its part grows, including page faults.
const REHASH_NANOS: usize = 20;

/// The 128-bit SipHash of a key. Its secret keeps producers from constructing a collision, which would delete a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct KeyHash([u32; 4]);

impl Hash for KeyHash {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(u64::from(self.0[0]) << 32 | u64::from(self.0[1]));
    }
}

/// A hasher that passes on the bits of a [`KeyHash`].
#[derive(Default)]
struct Prehashed(u64);

impl Hasher for Prehashed {
    fn write(&mut self, _: &[u8]) {
        unreachable!("a key hash writes one u64");
    }

    #[inline]
    fn write_u64(&mut self, bits: u64) {
        self.0 = bits;
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
}

/// The result of [`KeyTable::insert`].
pub(super) enum Insertion {
    /// The key is new. Making space for it took this much work.
    New { nanos: usize },
    /// The key's previous offset.
    Replaced(u32),
    /// The key is new, and the table is full.
    Refused,
}

pub(super) struct KeyTable {
    hasher: SipHasher13,
    parts: Vec<HashMap<KeyHash, u32, BuildHasherDefault<Prehashed>>>,
    keys: usize,
    keys_max: usize,
}

impl KeyTable {
    pub(super) fn new(secret: [u8; 16], bytes_max: usize) -> KeyTable {
        let keys_max = match bytes_max / PART_BYTES {
            0 => (bytes_max * PART_KEYS / PART_BYTES).max(1),
            parts => parts * PART_KEYS,
        };
        let parts = vec![HashMap::default(); keys_max.div_ceil(PART_KEYS)];
        KeyTable { hasher: SipHasher13::new_with_key(&secret), parts, keys: 0, keys_max }
    }

    pub(super) fn keys(&self) -> usize {
        self.keys
    }

    /// How many more keys fit.
    pub(super) fn keys_left(&self) -> usize {
        self.keys_max - self.keys
    }

    pub(super) fn bytes(&self) -> usize {
        let buckets = self.parts.iter().map(|part| part.capacity() * 8 / 7).sum::<usize>();
        buckets * (PART_BYTES / 4096)
    }

    #[inline]
    pub(super) fn hash(&self, key: &[u8]) -> KeyHash {
        let hash = self.hasher.hash(key);
        KeyHash([hash.h1 as u32, (hash.h1 >> 32) as u32, hash.h2 as u32, (hash.h2 >> 32) as u32])
    }

    #[inline]
    pub(super) fn contains(&self, hash: KeyHash) -> bool {
        self.parts[self.part_of(hash)].contains_key(&hash)
    }

    #[inline]
    pub(super) fn insert(&mut self, hash: KeyHash, offset: u32) -> Insertion {
        let index = self.part_of(hash);
        let part = &mut self.parts[index];
        let rehashed_keys = if part.len() == part.capacity() { part.len() } else { 0 };
        match part.entry(hash) {
            Entry::Occupied(mut entry) => Insertion::Replaced(entry.insert(offset)),
            Entry::Vacant(_) if self.keys == self.keys_max => Insertion::Refused,
            Entry::Vacant(entry) => {
                entry.insert(offset);
                self.keys += 1;
                Insertion::New { nanos: rehashed_keys * REHASH_NANOS }
            }
        }
    }

    /// Frees one part and returns its capacity. The table must not be used for anything else afterwards.
    pub(super) fn release_part(&mut self) -> Option<usize> {
        self.parts.pop().map(|part| part.capacity())
    }

    #[inline]
    fn part_of(&self, hash: KeyHash) -> usize {
        ((u64::from(hash.0[2]) * self.parts.len() as u64) >> 32) as usize
    }
}
