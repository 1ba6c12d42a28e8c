//! The comparison of each key's newest value in a compacted partition. No I/O.
//!
//! The two sides compact at different times, so a record on only one side is no difference in itself. It is one
//! if it is still its key's newest value at the end.

use flumen_model::Offset;
use std::collections::BTreeMap;

/// With more unmatched keys than this, half of the remaining key hashes are left out. Each takes about 70 bytes.
const UNMATCHED_MAX: usize = 250_000;

/// One of the two clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Here,
    Source,
}

/// The keys whose newest value so far is on only one side. Records are added in the order of their offsets.
#[derive(Debug, Default)]
pub(super) struct UnmatchedKeys {
    /// The offset of that value on each side, by the hash of the key.
    values: BTreeMap<u64, [Option<Offset>; 2]>,
    /// Only hashes with at least this many leading zeros are compared.
    sample_bits: u32,
}

impl UnmatchedKeys {
    /// Takes a record that makes all earlier values of its key irrelevant on both sides.
    pub(super) fn supersede(&mut self, key: u64) {
        self.values.remove(&key);
    }

    /// Takes a record that only one side has. `value` is its offset, or `None` for a tombstone.
    pub(super) fn add(&mut self, key: u64, side: Side, value: Option<Offset>) {
        if key.leading_zeros() < self.sample_bits {
            return;
        }
        let values = self.values.entry(key).or_default();
        values[side as usize] = value;
        if *values == [None, None] {
            self.values.remove(&key);
        }
        if self.values.len() > UNMATCHED_MAX {
            self.sample_bits += 1;
            self.values.split_off(&(1 << (u64::BITS - self.sample_bits)));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// One in this many keys is compared.
    pub(super) fn sampled_one_in(&self) -> u64 {
        1 << self.sample_bits
    }

    pub(super) fn difference(&self) -> Option<String> {
        let sides = |[here, source]: &[Option<Offset>; 2]| {
            [here.map(|offset| (offset, "here")), source.map(|offset| (offset, "at the source"))]
        };
        let (offset, place) = self.values.values().flat_map(sides).flatten().min()?;
        let count = self.values.len();
        Some(format!(
            "{count} of its keys have another newest value here than at the source; for example, the record at \
             offset {offset} exists only {place}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_on_one_side_counts_until_a_later_record_replaces_it() {
        let mut keys = UnmatchedKeys::default();
        (0..4).for_each(|key| keys.add(key, Side::Here, Some(Offset(key))));
        keys.supersede(0);
        keys.add(1, Side::Here, None);
        keys.add(2, Side::Source, None);
        let difference = keys.difference().unwrap();
        assert!(
            difference.starts_with("2 of") && difference.ends_with("offset 2 exists only here"),
            "{difference}"
        );
    }

    #[test]
    fn too_many_keys_are_sampled_in_bounded_memory() {
        let mut keys = UnmatchedKeys::default();
        for number in 0..3 * UNMATCHED_MAX as u64 {
            keys.add(number.wrapping_mul(0x9E37_79B9_7F4A_7C15), Side::Source, Some(Offset(number)));
            assert!(keys.values.len() <= UNMATCHED_MAX + 1);
        }
        assert_eq!((keys.sampled_one_in(), keys.is_empty()), (4, false));
    }
}
