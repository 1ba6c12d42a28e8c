//! A generic copy-on-write sorted map. Clones share pages: a clone costs one pointer per page, and a change
//! copies one page.

use std::borrow::Borrow;
use std::slice;
use std::sync::Arc;

/// A page is split when it exceeds this many entries. A thousand pages hold 100,000 entries.
const PAGE_ENTRIES_MAX: usize = 128;

/// Entries in the order of their keys, on pages that are never empty.
#[derive(Clone, Debug)]
pub(crate) struct Paged<K, V> {
    pages: Vec<Arc<Vec<(K, V)>>>,
    len: usize,
}

/// An iterator over the entries from some key on.
pub(crate) struct Entries<'a, K, V> {
    page: slice::Iter<'a, (K, V)>,
    pages: slice::Iter<'a, Arc<Vec<(K, V)>>>,
}

impl<'a, K, V> Iterator for Entries<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<(&'a K, &'a V)> {
        if self.page.len() == 0 {
            self.page = self.pages.next()?.iter();
        }
        self.page.next().map(|(key, value)| (key, value))
    }
}

impl<K, V> Default for Paged<K, V> {
    fn default() -> Paged<K, V> {
        Paged { pages: Vec::new(), len: 0 }
    }
}

impl<K: Ord + Clone, V: Clone> Paged<K, V> {
    /// How many entries there are.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The value of a key.
    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let page = self.pages.get(self.page_of(key))?;
        page.binary_search_by(|(k, _)| k.borrow().cmp(key)).ok().map(|place| &page[place].1)
    }

    /// Sets the value of a key and returns the previous value.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let at = self.page_of(&key);
        let Some(page) = self.pages.get_mut(at) else {
            self.pages.push(Arc::new(vec![(key, value)]));
            self.len += 1;
            return None;
        };
        let page = Arc::make_mut(page);
        match page.binary_search_by(|(k, _)| k.cmp(&key)) {
            Ok(place) => Some(std::mem::replace(&mut page[place].1, value)),
            Err(place) => {
                page.insert(place, (key, value));
                self.len += 1;
                if page.len() > PAGE_ENTRIES_MAX {
                    let upper = page.split_off(PAGE_ENTRIES_MAX / 2);
                    self.pages.insert(at + 1, Arc::new(upper));
                }
                None
            }
        }
    }

    /// Removes a key and returns its value.
    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let at = self.page_of(key);
        let page = self.pages.get_mut(at)?;
        let place = page.binary_search_by(|(k, _)| k.borrow().cmp(key)).ok()?;
        let page = Arc::make_mut(page);
        let (_, value) = page.remove(place);
        if page.is_empty() {
            self.pages.remove(at);
        }
        self.len -= 1;
        Some(value)
    }

    /// The last key.
    pub(crate) fn last_key(&self) -> Option<&K> {
        self.pages.last().and_then(|page| page.last()).map(|(key, _)| key)
    }

    /// All entries in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> + Clone {
        self.pages.iter().flat_map(|page| page.iter()).map(|(key, value)| (key, value))
    }

    /// The entries from the first key for which `is_before` is false. It must be true for all smaller keys,
    /// and false for all larger ones.
    pub(crate) fn iter_from(&self, is_before: impl Fn(&K) -> bool) -> Entries<'_, K, V> {
        let (at, place) = self.seek(is_before);
        let mut pages = self.pages[at..].iter();
        Entries { page: pages.next().map_or([].iter(), |page| page[place..].iter()), pages }
    }

    /// The last key for which `is_before` is true; see [`Paged::iter_from`].
    pub(crate) fn last_key_where(&self, is_before: impl Fn(&K) -> bool) -> Option<&K> {
        let (at, place) = self.seek(is_before);
        Some(&self.pages.get(at)?[place.checked_sub(1)?].0)
    }

    /// The page with the last key for which `is_before` is true, and the index after that key.
    fn seek(&self, is_before: impl Fn(&K) -> bool) -> (usize, usize) {
        let at = self.pages.partition_point(|page| is_before(&page[0].0)).saturating_sub(1);
        (at, self.pages.get(at).map_or(0, |page| page.partition_point(|(key, _)| is_before(key))))
    }

    /// The entries of all pages that are not shared with another clone. They include every entry that
    /// differs.
    pub(crate) fn unshared(&self, other: &Paged<K, V>) -> impl Iterator<Item = &(K, V)> {
        let is_shared = |page: &Arc<Vec<(K, V)>>| {
            other.pages.get(other.page_of(&page[0].0)).is_some_and(|theirs| Arc::ptr_eq(page, theirs))
        };
        self.pages.iter().filter(move |page| !is_shared(page)).flat_map(|page| page.iter())
    }

    /// The index of the page that holds, or would hold, a key; 0 if there are no pages.
    fn page_of<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        self.pages.partition_point(|page| page[0].0.borrow() <= key).saturating_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn behaves_like_a_btree_map_and_clones_are_unaffected(ops in prop::collection::vec((any::<bool>(), 0..400_u32), 0..2000)) {
            let (mut paged, mut map) = (Paged::default(), BTreeMap::new());
            let mut copies = Vec::new();
            for (time, (insert, key)) in ops.into_iter().enumerate() {
                if insert {
                    prop_assert_eq!(paged.insert(key, time), map.insert(key, time));
                } else {
                    prop_assert_eq!(paged.remove(&key), map.remove(&key));
                }
                prop_assert_eq!(paged.get(&key), map.get(&key));
                prop_assert!(paged.iter_from(|one| *one < key).take(3).eq(map.range(key..).take(3)));
                prop_assert_eq!(paged.last_key_where(|one| *one < key), map.range(..key).next_back().map(|(one, _)| one));
                if time % 300 == 0 {
                    copies.push((paged.clone(), map.clone()));
                }
            }
            copies.push((paged, map));
            for (paged, map) in copies {
                prop_assert!(paged.iter().eq(map.iter()));
                prop_assert_eq!(paged.len(), map.len());
                prop_assert!(paged.pages.iter().all(|page| !page.is_empty() && page.len() <= PAGE_ENTRIES_MAX));
            }
        }
    }

    #[test]
    fn a_change_copies_one_page_and_shares_the_others() {
        let mut paged = Paged::default();
        (0..10_000_u32).for_each(|key| assert_eq!(paged.insert(key, key), None));
        let before = paged.clone();
        paged.insert(5000, 0);
        let shared = paged.pages.iter().zip(&before.pages).filter(|(a, b)| Arc::ptr_eq(a, b)).count();
        assert_eq!(shared, paged.pages.len() - 1);
    }
}
