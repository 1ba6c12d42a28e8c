//! A bitmap of offsets relative to the start of a round. Its pages are allocated when their first bit is set.

use std::ops::Range;

const PAGE_WORDS: usize = 512;
const PAGE_BITS: usize = PAGE_WORDS * 64;

#[derive(Default)]
pub(super) struct OffsetSet {
    pages: Vec<Option<Box<Page>>>,
}

struct Page {
    ones: usize,
    words: [u64; PAGE_WORDS],
}

impl OffsetSet {
    /// The offset must not be in the set yet.
    #[inline]
    pub(super) fn insert(&mut self, offset: usize) {
        let page = offset / PAGE_BITS;
        let bit = offset % PAGE_BITS;
        if page >= self.pages.len() {
            self.pages.resize_with(page + 1, || None);
        }
        let page = self.pages[page].get_or_insert_with(Page::empty);
        page.words[bit / 64] |= 1 << (bit % 64);
        page.ones += 1;
    }

    #[inline]
    pub(super) fn contains(&self, offset: usize) -> bool {
        let Some(Some(page)) = self.pages.get(offset / PAGE_BITS) else { return false };
        page.words[offset % PAGE_BITS / 64] >> (offset % 64) & 1 == 1
    }

    /// The number of offsets in the range.
    pub(super) fn count(&self, range: Range<usize>) -> usize {
        let pages = range.start / PAGE_BITS..range.end.div_ceil(PAGE_BITS).min(self.pages.len());
        let in_page = |index: usize| {
            let first = index * PAGE_BITS;
            let bits = range.start.saturating_sub(first)..(range.end - first).min(PAGE_BITS);
            self.pages[index].as_ref().map_or(0, |page| page.count(bits))
        };
        pages.map(in_page).sum()
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.pages.iter().flatten().count() * size_of::<Page>()
    }

    /// Frees the last page. Returns false if there is none.
    pub(super) fn release_page(&mut self) -> bool {
        self.pages.pop().is_some()
    }
}

impl Page {
    #[cold]
    fn empty() -> Box<Page> {
        Box::new(Page { ones: 0, words: [0; PAGE_WORDS] })
    }

    fn count(&self, bits: Range<usize>) -> usize {
        if bits.len() == PAGE_BITS {
            return self.ones;
        }
        let in_word = |index: usize| {
            let below = |bit: usize| !u64::MAX.unbounded_shl(bit.saturating_sub(index * 64) as u32);
            (self.words[index] & below(bits.end) & !below(bits.start)).count_ones() as usize
        };
        (bits.start / 64..bits.end.div_ceil(64)).map(in_word).sum()
    }
}
