//! A set of offsets that takes about four bytes for each of its ranges. Every unfinished job can split the
//! finished ones into another range, and a node can have millions of them.

use flumen_model::Offset;
use flumen_model::node::codec::{Reader, put_varint};
use std::collections::BTreeMap;
use std::ops::Range;

const CHUNK_RANGES: usize = if cfg!(test) { 4 } else { 64 };
const RECENT_RANGES_MAX: usize = if cfg!(test) { 8 } else { 1024 };

/// A set of offsets. Its ranges neither overlap nor touch.
#[derive(Clone, Default)]
pub struct OffsetRanges {
    /// By its first offset, each chunk has the distances between its bounds as varints.
    chunks: BTreeMap<Offset, Box<[u8]>>,
    /// The last ranges. Workers mostly change these, which needs no allocation.
    recent: Vec<Range<Offset>>,
}

/// Decodes the ranges of a chunk that starts at `first`.
fn unpack(first: Offset, bytes: &[u8]) -> impl Iterator<Item = Range<Offset>> {
    let mut reader = Reader::new(bytes);
    let mut previous_end = first;
    std::iter::from_fn(move || {
        if reader.is_empty() {
            return None;
        }

        let start = read_bound(&mut reader, previous_end);
        let end = read_bound(&mut reader, start);
        previous_end = end;
        Some(start..end)
    })
}

/// Reads a bound as its distance from the previous one.
#[inline]
fn read_bound(reader: &mut Reader<'_>, previous: Offset) -> Offset {
    let distance = reader.long().expect("a chunk is valid");
    Offset(previous.0.wrapping_add(distance as u64))
}

/// Writes a bound as its distance from the previous one.
#[inline]
fn put_bound(bytes: &mut Vec<u8>, bound: Offset, previous: Offset) {
    put_varint(bytes, bound.0.wrapping_sub(previous.0) as i64);
}

/// Adds sorted ranges as the fewest chunks that can hold them, with about the same number in each.
fn pack(chunks: &mut BTreeMap<Offset, Box<[u8]>>, ranges: &[Range<Offset>]) {
    if ranges.is_empty() {
        return;
    }
    let chunk_count = ranges.len().div_ceil(CHUNK_RANGES);
    let ranges_per_chunk = ranges.len().div_ceil(chunk_count);

    let mut bytes = Vec::with_capacity(8 * ranges_per_chunk);
    for chunk in ranges.chunks(ranges_per_chunk) {
        let first = chunk[0].start;
        let mut previous_end = first;
        for range in chunk {
            put_bound(&mut bytes, range.start, previous_end);
            put_bound(&mut bytes, range.end, range.start);
            previous_end = range.end;
        }
        chunks.insert(first, bytes[..].into());
        bytes.clear();
    }
}

/// Adds a range to sorted ones, or cuts it out.
fn change(ranges: &mut Vec<Range<Offset>>, range: Range<Offset>, is_member: bool) {
    let first = ranges.partition_point(|known| known.end < range.start);
    let end = ranges.partition_point(|known| known.start <= range.end);

    // The hull covers `range` and the known ranges that overlap or touch it.
    let hull = if first < end {
        ranges[first].start.min(range.start)..ranges[end - 1].end.max(range.end)
    } else {
        range.clone()
    };

    if is_member {
        ranges.splice(first..end, [hull]);
    } else {
        let rest = [hull.start..range.start, range.end..hull.end];
        ranges.splice(first..end, rest.into_iter().filter(|part| !part.is_empty()));
    }
}

impl OffsetRanges {
    /// Whether it has no offset.
    pub fn is_empty(&self) -> bool {
        self.recent.is_empty() && self.chunks.is_empty()
    }

    /// Adds offsets.
    pub fn insert(&mut self, range: Range<Offset>) {
        if self.recent.last().is_some_and(|last| last.end < range.start) && !range.is_empty() {
            self.recent.push(range);
            self.pack_recent();
        } else {
            self.set(range, true);
        }
    }

    /// Removes offsets.
    #[inline]
    pub fn remove(&mut self, range: Range<Offset>) {
        if !self.is_empty() {
            self.set(range, false);
        }
    }

    fn set(&mut self, range: Range<Offset>, is_member: bool) {
        if range.is_empty() {
            return;
        }
        let recent_from = self.recent.first().map(|first| first.start);
        if !self.chunks.is_empty() && recent_from.is_none_or(|from| range.start < from) {
            let taken = self.chunks.extract_if(self.chunk_of(range.start)..=range.end, |_, _| true);
            let mut ranges = Vec::with_capacity(2 * CHUNK_RANGES);
            taken.for_each(|(first, bytes)| ranges.extend(unpack(first, &bytes)));
            if let Some((&next, _)) = self.chunks.range(range.end..).next() {
                if ranges.len() < CHUNK_RANGES / 2 {
                    ranges.extend(unpack(next, &self.chunks.remove(&next).expect("it was just found")));
                }
                change(&mut ranges, range, is_member);
                return pack(&mut self.chunks, &ranges);
            }
            self.recent.splice(..0, ranges);
        }
        change(&mut self.recent, range, is_member);
        self.pack_recent();
    }

    fn pack_recent(&mut self) {
        if self.recent.len() > RECENT_RANGES_MAX {
            pack(&mut self.chunks, self.recent.drain(..self.recent.len() - RECENT_RANGES_MAX / 2).as_slice());
        }
        self.recent.shrink_to(2 * RECENT_RANGES_MAX);
    }

    /// No earlier chunk reaches this offset.
    fn chunk_of(&self, offset: Offset) -> Offset {
        self.chunks.range(..=offset).next_back().map_or(offset, |(first, _)| *first)
    }

    /// The first range.
    pub fn first(&self) -> Option<Range<Offset>> {
        match self.chunks.first_key_value() {
            Some((first, bytes)) => unpack(*first, bytes).next(),
            None => self.recent.first().cloned(),
        }
    }

    /// All ranges, in order.
    pub fn iter(&self) -> impl Iterator<Item = Range<Offset>> {
        self.within(Offset(0)..Offset(u64::MAX))
    }

    /// The ranges, cut to some bounds.
    pub fn within(&self, Range { start, end }: Range<Offset>) -> impl Iterator<Item = Range<Offset>> {
        let packed =
            self.chunks.range(self.chunk_of(start)..).flat_map(|(first, bytes)| unpack(*first, bytes));
        let recent = &self.recent[self.recent.partition_point(|known| known.end <= start)..];
        let all = packed.skip_while(move |known| known.end <= start).chain(recent.iter().cloned());
        all.map(move |known| known.start.max(start)..known.end.min(end)).take_while(|part| !part.is_empty())
    }

    /// The ranges within some bounds that it lacks.
    pub fn gaps(&self, bounds: Range<Offset>) -> impl Iterator<Item = Range<Offset>> {
        let ranges = self.within(bounds.clone()).chain(std::iter::once(bounds.end..bounds.end));
        let gaps =
            ranges.scan(bounds.start, |from, range| Some(std::mem::replace(from, range.end)..range.start));
        gaps.filter(|gap| !gap.is_empty())
    }

    /// The number of its offsets within some bounds.
    pub fn count(&self, bounds: Range<Offset>) -> u64 {
        self.within(bounds).map(|range| range.end.0 - range.start.0).sum()
    }

    /// Whether it has an offset.
    pub fn contains(&self, offset: Offset) -> bool {
        self.within(offset..offset.plus(1)).next().is_some()
    }
}

impl Extend<Range<Offset>> for OffsetRanges {
    fn extend<I: IntoIterator<Item = Range<Offset>>>(&mut self, ranges: I) {
        ranges.into_iter().for_each(|range| self.insert(range));
    }
}

impl PartialEq for OffsetRanges {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for OffsetRanges {}

impl std::fmt::Debug for OffsetRanges {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn it_equals_an_uncompressed_set(
            base in prop_oneof![Just(0), Just(u64::MAX - 1000)],
            steps in prop::collection::vec((0..400_u64, prop_oneof![20 => 1..4_u64, 1 => 1..200_u64], any::<bool>()), 0..200),
        ) {
            let (mut ranges, mut model) = (OffsetRanges::default(), rangemap::RangeSet::new());
            for (start, length, is_member) in steps {
                let range = Offset(base + start)..Offset(base + start + length);
                prop_assert_eq!(ranges.contains(range.start), model.contains(&range.start));
                prop_assert!(ranges.gaps(range.clone()).eq(model.gaps(&range)));
                if is_member {
                    ranges.insert(range.clone());
                    model.insert(range);
                } else {
                    ranges.remove(range.clone());
                    model.remove(range);
                }
                prop_assert!(ranges.iter().eq(model.iter().cloned()));
                prop_assert_eq!(ranges.first(), model.first().cloned());
            }
        }
    }
}
