//! A compact table of the scheduled jobs that are the only ones with their keys, as most reminders are. It
//! has a fingerprint of each key, so the caller must check each candidate against the job's whole key.

use flumen_model::Offset;
use std::num::NonZeroU64;

/// With the most scheduled jobs of a partition, a lookup scans 400 fingerprints, and one in 170 has a false
/// candidate.
const BUCKETS: usize = if cfg!(test) { 2 } else { 256 };
/// A bucket grows and shrinks by this many entries, because doubling would waste a third of the memory.
const GROWTH: usize = 32;
/// The memory of an entry, with its share of the unused capacity.
const ENTRY_BYTES: usize = 7;

#[derive(Clone, Debug, Default)]
struct Bucket {
    fingerprints: Vec<u16>,
    /// The distances of the jobs' offsets from the table's base, in ascending order.
    distances: Vec<u32>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct LoneKeys {
    /// The offset of the first job that was added since the table was empty.
    base: Offset,
    /// [`BUCKETS`] buckets, or none while the table is empty.
    buckets: Vec<Bucket>,
    len: usize,
}

/// A key's bucket and fingerprint.
fn locate(key: NonZeroU64) -> (usize, u16) {
    ((key.get() >> 1) as usize % BUCKETS, (key.get() >> 48) as u16)
}

impl LoneKeys {
    /// Adds a job after all others. Returns false if it is too far from the first one.
    pub(super) fn insert(&mut self, key: NonZeroU64, offset: Offset) -> bool {
        if self.len == 0 {
            self.base = offset;
            self.buckets.resize_with(BUCKETS, Bucket::default);
        }

        let Some(distance) = self.distance_of(offset) else { return false };
        let (number, fingerprint) = locate(key);
        let bucket = &mut self.buckets[number];
        debug_assert!(bucket.distances.last() < Some(&distance), "jobs are added in offset order");

        if bucket.distances.len() == bucket.distances.capacity() {
            bucket.fingerprints.reserve_exact(GROWTH);
            bucket.distances.reserve_exact(GROWTH);
        }
        bucket.fingerprints.push(fingerprint);
        bucket.distances.push(distance);
        self.len += 1;
        true
    }

    /// Removes a job that the table has.
    pub(super) fn remove(&mut self, key: NonZeroU64, offset: Offset) {
        let distance = self.distance_of(offset).expect("the job is in the table");
        let bucket = &mut self.buckets[locate(key).0];
        let at = bucket.distances.binary_search(&distance).expect("the job is in the table");
        bucket.fingerprints.remove(at);
        bucket.distances.remove(at);

        if bucket.distances.capacity() >= bucket.distances.len() + 2 * GROWTH {
            bucket.fingerprints.shrink_to_fit();
            bucket.distances.shrink_to_fit();
        }

        self.len -= 1;
        if self.len == 0 {
            *self = LoneKeys::default();
        }
    }

    /// The job with a key. `has_key` checks a candidate.
    pub(super) fn find(&self, key: NonZeroU64, has_key: impl Fn(Offset) -> bool) -> Option<Offset> {
        let (number, fingerprint) = locate(key);
        let bucket = self.buckets.get(number)?;

        // `contains` uses vector instructions, and most lookups end there.
        if !bucket.fingerprints.contains(&fingerprint) {
            return None;
        }

        for (other, distance) in bucket.fingerprints.iter().zip(&bucket.distances) {
            if *other == fingerprint {
                let offset = self.base.plus(u64::from(*distance));
                if has_key(offset) {
                    return Some(offset);
                }
            }
        }
        None
    }

    fn distance_of(&self, offset: Offset) -> Option<u32> {
        u32::try_from(offset.0 - self.base.0).ok()
    }

    pub(super) fn bytes(&self) -> usize {
        self.len * ENTRY_BYTES + self.buckets.len() * (size_of::<Bucket>() + GROWTH * ENTRY_BYTES / 2)
    }
}
