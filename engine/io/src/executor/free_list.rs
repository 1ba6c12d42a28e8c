//! The free address ranges of an arena: best fit, and adjacent ranges are joined.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

#[derive(Default)]
pub(super) struct FreeList {
    ends_by_start: BTreeMap<usize, usize>,
    /// Lengths and starts.
    by_len: BTreeSet<(usize, usize)>,
    /// The range that was freed last, which is in neither tree. Consecutive writes often have the same size.
    newest: Range<usize>,
}

impl FreeList {
    pub(super) fn take(&mut self, len: usize) -> Option<Range<usize>> {
        let newest = std::mem::take(&mut self.newest);
        if newest.len() == len {
            return Some(newest);
        }
        self.join(newest);
        let &(_, start) = self.by_len.range((len, 0)..).next()?;
        let end = self.remove(start)?;
        self.insert(start + len..end);
        Some(start..start + len)
    }

    pub(super) fn put(&mut self, range: Range<usize>) {
        let older = std::mem::replace(&mut self.newest, range);
        self.join(older);
    }

    fn join(&mut self, Range { mut start, end }: Range<usize>) {
        if start == end {
            return;
        }
        if let Some((&before, _)) =
            self.ends_by_start.range(..start).next_back().filter(|(_, end)| **end == start)
        {
            self.remove(before);
            start = before;
        }
        let end = self.remove(end).unwrap_or(end);
        self.insert(start..end);
    }

    fn insert(&mut self, range: Range<usize>) {
        if !range.is_empty() {
            self.ends_by_start.insert(range.start, range.end);
            self.by_len.insert((range.len(), range.start));
        }
    }

    /// Removes the range with this start, and returns its end.
    fn remove(&mut self, start: usize) -> Option<usize> {
        let end = self.ends_by_start.remove(&start)?;
        self.by_len.remove(&(end - start, start));
        Some(end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn ranges_never_overlap_and_every_gap_is_found(steps in prop::collection::vec((1..40usize, 0..20usize), 1..200)) {
            let (mut list, mut taken, mut is_used) = (FreeList::default(), Vec::new(), [false; 200]);
            list.put(0..is_used.len());
            for (len, freed) in steps {
                match list.take(len) {
                    Some(range) => {
                        prop_assert!(range.len() == len && !is_used[range.clone()].contains(&true));
                        is_used[range.clone()].fill(true);
                        taken.push(range);
                    }
                    None => prop_assert!(is_used.windows(len).all(|window| window.contains(&true))),
                }
                if freed < taken.len() {
                    is_used[taken[freed].clone()].fill(false);
                    list.put(taken.swap_remove(freed));
                }
            }
        }
    }
}
