//! The hash table of the key map. It is split into parts that grow separately, so that memory follows the
//! number of keys, and no allocation, rehash or release takes long. Cache misses decide its speed, and the
//! standard map cannot prefetch.

use siphasher::sip128::SipHasher13;

/// The memory of a fully grown part.
const PART_BYTES: usize = 4096 * size_of::<Slot>();
/// The mean number of keys in a part of a full table: five standard deviations below the 3,584 at which a
/// part doubles.
const PART_KEYS: usize = 3300;
/// The estimated cost of a lookup that misses the CPU cache.
pub(super) const LOOKUP_NANOS: usize = 50;
/// The estimated cost of moving one key when its part grows, including page faults.
const REHASH_NANOS: usize = 20;

/// The 128-bit SipHash of a key. Its secret keeps producers from constructing a collision, which would delete
/// a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct KeyHash([u32; 4]);

#[derive(Clone, Copy)]
struct Slot {
    hash: KeyHash,
    offset: u32,
}

impl Slot {
    const EMPTY: Slot = Slot { hash: KeyHash([0; 4]), offset: u32::MAX };

    #[inline]
    fn is_empty(&self) -> bool {
        self.offset == Slot::EMPTY.offset
    }
}

/// A table with linear probing. Its size is a power of two, and it always has an empty slot.
#[derive(Clone)]
struct Part {
    slots: Vec<Slot>,
    keys: usize,
}

impl Part {
    #[inline]
    fn home(&self, hash: KeyHash) -> usize {
        hash.0[0] as usize & (self.slots.len() - 1)
    }

    /// The slot that has a key, or the empty one that would take it.
    #[inline]
    fn find(&self, hash: KeyHash) -> usize {
        let mut index = self.home(hash);
        while !self.slots[index].is_empty() && self.slots[index].hash != hash {
            index = (index + 1) & (self.slots.len() - 1);
        }
        index
    }

    /// Doubles the size if needed, and returns the number of keys that were moved.
    #[inline]
    fn grow_if_crowded(&mut self) -> usize {
        // Probes get long above half the size, which only a fully grown part puts up with.
        let eighths_max = if size_of_val(&*self.slots) < PART_BYTES { 4 } else { 7 };
        if self.keys * 8 <= self.slots.len() * eighths_max {
            return 0;
        }
        let doubled = vec![Slot::EMPTY; 2 * self.slots.len()];
        for slot in std::mem::replace(&mut self.slots, doubled).into_iter().filter(|slot| !slot.is_empty()) {
            let index = self.find(slot.hash);
            self.slots[index] = slot;
        }
        self.keys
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
    parts: Vec<Part>,
    keys: usize,
    keys_max: usize,
}

impl KeyTable {
    pub(super) fn new(secret: [u8; 16], bytes_max: usize) -> KeyTable {
        let keys_max = match bytes_max / PART_BYTES {
            0 => (bytes_max * PART_KEYS / PART_BYTES).max(1),
            parts => parts * PART_KEYS,
        };
        let parts = vec![Part { slots: vec![Slot::EMPTY], keys: 0 }; keys_max.div_ceil(PART_KEYS)];
        KeyTable { hasher: SipHasher13::new_with_key(&secret), parts, keys: 0, keys_max }
    }

    pub(super) fn keys(&self) -> usize {
        self.keys
    }

    /// How many more keys fit.
    pub(super) fn keys_left(&self) -> usize {
        self.keys_max - self.keys
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.parts.iter().map(|part| size_of_val(&*part.slots)).sum()
    }

    #[inline]
    pub(super) fn hash(&self, key: &[u8]) -> KeyHash {
        let hash = self.hasher.hash(key);
        KeyHash([hash.h1 as u32, (hash.h1 >> 32) as u32, hash.h2 as u32, (hash.h2 >> 32) as u32])
    }

    #[inline]
    pub(super) fn contains(&self, hash: KeyHash) -> bool {
        let part = &self.parts[self.part_of(hash)];
        !part.slots[part.find(hash)].is_empty()
    }

    /// Loads the slots of some keys into the CPU cache. No branch depends on them, so the cache misses
    /// overlap.
    #[inline]
    pub(super) fn prefetch(&self, hashes: impl Iterator<Item = KeyHash>) {
        let load = |hash| {
            let part = &self.parts[self.part_of(hash)];
            let home = part.home(hash);
            // The second load reaches the next cache line.
            part.slots[home].hash.0[0] ^ part.slots[(home + 3) & (part.slots.len() - 1)].hash.0[1]
        };
        std::hint::black_box(hashes.map(load).fold(0, |all, one| all ^ one));
    }

    /// `offset` must be below `u32::MAX`.
    #[inline]
    pub(super) fn insert(&mut self, hash: KeyHash, offset: u32) -> Insertion {
        let number = self.part_of(hash);
        let part = &mut self.parts[number];
        let index = part.find(hash);
        if !part.slots[index].is_empty() {
            return Insertion::Replaced(std::mem::replace(&mut part.slots[index].offset, offset));
        }
        if self.keys == self.keys_max {
            return Insertion::Refused;
        }
        part.slots[index] = Slot { hash, offset };
        part.keys += 1;
        self.keys += 1;
        Insertion::New { nanos: part.grow_if_crowded() * REHASH_NANOS }
    }

    /// Frees one part and returns its capacity. The table must not be used for anything else afterwards.
    pub(super) fn release_part(&mut self) -> Option<usize> {
        self.parts.pop().map(|part| part.slots.len())
    }

    #[inline]
    fn part_of(&self, hash: KeyHash) -> usize {
        ((u64::from(hash.0[2]) * self.parts.len() as u64) >> 32) as usize
    }
}
