//! The contents of one simulated file, both as stored on the device (durable) and as a reader sees them
//! (live). Sectors of 512 bytes are atomic, as on a real device; nothing larger is. This module knows neither
//! file names nor time.

mod crash;
mod versions;

pub(super) use crash::{Loss, Shape};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use versions::{SectorMask, Version, Versions, mask_of};

/// The unit that a device writes atomically.
pub(super) const SECTOR_BYTES: usize = 512;
const PAGE_BYTES: usize = 4096;
const SECTORS_PER_PAGE: u64 = (PAGE_BYTES / SECTOR_BYTES) as u64;

/// Copies of a disk share pages until one of them writes.
type Page = Rc<[u8; PAGE_BYTES]>;

static ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];

/// The write number of data that no flush will ever cover, because it was written before a failed flush.
const LOST: u64 = u64::MAX;

#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    live_size: u64,
    durable_size: u64,
    /// The durable pages; a missing page is zeros.
    durable: BTreeMap<u64, Page>,
    /// The pages that have non-durable sectors.
    volatile: BTreeMap<u64, Versions>,
    /// The smallest size since the last durable one. Durable sectors from there on read as zeros.
    cut_to: Option<u64>,
    flushes_in_flight: usize,
    /// The number of non-durable versions kept per sector for a power loss to choose from. The last is always
    /// kept.
    versions_max: usize,
    /// Sectors that cannot be read before they are written again.
    bad: BTreeSet<u64>,
    /// A bitmap of the blocks that occupy space.
    allocated: Vec<u64>,
}

impl Content {
    pub(super) fn size(&self) -> u64 {
        self.live_size
    }

    /// The space that the file occupies, in bytes.
    pub(super) fn allocated_bytes(&self) -> u64 {
        self.allocated.iter().map(|word| u64::from(word.count_ones())).sum::<u64>() * PAGE_BYTES as u64
    }

    /// The additional space that a write or an allocation would occupy.
    pub(super) fn missing_bytes(&self, position: u64, len: u64) -> u64 {
        pages(position, len).filter(|page| !self.is_allocated(*page)).count() as u64 * PAGE_BYTES as u64
    }

    fn is_allocated(&self, page: u64) -> bool {
        self.allocated.get((page / 64) as usize).is_some_and(|word| word >> (page % 64) & 1 == 1)
    }

    fn allocate_space(&mut self, position: u64, len: u64) {
        for page in pages(position, len) {
            let word = (page / 64) as usize;
            if self.allocated.len() <= word {
                self.allocated.resize(word + 1, 0);
            }
            self.allocated[word] |= 1 << (page % 64);
        }
    }

    fn free_space_from(&mut self, size: u64) {
        let first = size.div_ceil(PAGE_BYTES as u64);
        for (index, word) in self.allocated.iter_mut().enumerate() {
            let keep = first.saturating_sub(index as u64 * 64).min(64);
            *word &= if keep == 64 { u64::MAX } else { (1 << keep) - 1 };
        }
    }

    /// Writes whole sectors, durable or not, as write number `seq`.
    pub(super) fn write(&mut self, position: u64, bytes: &[u8], seq: u64, durable: bool) {
        let end = position + bytes.len() as u64;
        self.allocate_space(position, bytes.len() as u64);
        self.live_size = self.live_size.max(end);
        self.clear_bad(position, bytes.len());
        if durable {
            self.commit_cut();
            self.durable_size = self.durable_size.max(end);
        }
        debug_assert!(bytes.len().is_multiple_of(SECTOR_BYTES), "files are written in whole blocks");
        let mut rest = bytes;
        for (page, part) in parts(position, bytes.len()) {
            let data = rest.split_off(..part.len()).expect("the parts add up to the write");
            if self.is_same_durable(page, part.clone(), data) {
                continue;
            }
            let version = Version::new(seq, part, data);
            if durable {
                self.discard_volatile(page, version.sectors);
                store(&mut self.durable, page, &version);
            } else {
                self.write_volatile(page, version);
            }
        }
    }

    /// Whether the device already holds these bytes, with no newer version over them. This makes pre-zeroing
    /// a file free.
    fn is_same_durable(&self, page: u64, part: Range<usize>, data: &[u8]) -> bool {
        let end = page * PAGE_BYTES as u64 + part.end as u64;
        self.durable.get(&page).map_or(&ZEROS, Rc::as_ref)[part.clone()] == *data
            && self.cut_to.is_none_or(|cut| end <= cut)
            && !self.is_volatile(page, &part)
    }

    fn is_volatile(&self, page: u64, part: &Range<usize>) -> bool {
        self.volatile.get(&page).is_some_and(|versions| versions.sectors() & mask_of(part) != 0)
    }

    fn write_volatile(&mut self, page: u64, version: Version) {
        let versions = self.volatile.entry(page).or_default();
        // It is not known here which older version a flush in flight will need, so all are kept during a
        // flush.
        if self.flushes_in_flight == 0 {
            versions.keep_last(version.sectors, self.versions_max.saturating_sub(1));
        }
        versions.0.push(version);
    }

    fn discard_volatile(&mut self, page: u64, sectors: SectorMask) {
        let Some(versions) = self.volatile.get_mut(&page) else { return };
        versions.keep_last(sectors, 0);
        if versions.0.is_empty() {
            self.volatile.remove(&page);
        }
    }

    fn discard_volatile_from(&mut self, sector: u64) {
        drop(self.volatile.split_off(&sector.div_ceil(SECTORS_PER_PAGE)));
        self.discard_volatile(sector / SECTORS_PER_PAGE, SectorMask::MAX << (sector % SECTORS_PER_PAGE));
    }

    /// A durable page as a pending truncation leaves it.
    fn truncated_page(&self, page: u64) -> Option<Page> {
        let mut data = Rc::clone(self.durable.get(&page)?);
        let kept = self.cut_to.map(|cut| cut.saturating_sub(page * PAGE_BYTES as u64) as usize);
        if let Some(kept) = kept.filter(|kept| *kept < PAGE_BYTES) {
            Rc::make_mut(&mut data)[kept..].fill(0);
        }
        Some(data)
    }

    fn live_page(&self, page: u64) -> Option<Page> {
        let versions = self.volatile.get(&page).map_or(&[][..], |versions| &versions.0);
        versions.iter().fold(self.truncated_page(page), |below, version| Some(version.over(below)))
    }

    /// Reads the live bytes, up to the end of the file.
    pub(super) fn read(&self, position: u64, len: usize) -> Vec<u8> {
        let len = (self.live_size.saturating_sub(position)).min(len as u64) as usize;
        let mut bytes = Vec::with_capacity(len);
        for (page, part) in parts(position, len) {
            bytes.extend_from_slice(&self.live_page(page).as_deref().unwrap_or(&ZEROS)[part]);
        }
        bytes
    }

    /// Allocates space and grows the file with zeros.
    pub(super) fn allocate(&mut self, position: u64, len: u64) {
        self.allocate_space(position, len);
        self.live_size = self.live_size.max(position + len);
    }

    /// Sets the size. Durable with the next durable write or flush.
    pub(super) fn truncate(&mut self, len: u64, seq: u64) {
        if len < self.live_size {
            self.cut_to = Some(self.cut_to.map_or(len, |cut| cut.min(len)));
            self.free_space_from(len);
            self.discard_volatile_from(len.div_ceil(SECTOR_BYTES as u64));
            drop(self.bad.split_off(&len.div_ceil(SECTOR_BYTES as u64)));
            let (page, kept) = locate(len);
            let last = kept..kept.next_multiple_of(SECTOR_BYTES);
            if let Some(mut data) = self.live_page(page).filter(|_| self.is_volatile(page, &last)) {
                Rc::make_mut(&mut data)[kept..].fill(0);
                self.write_volatile(page, Version { seq, sectors: mask_of(&last), data });
            }
        }
        self.live_size = len;
    }

    fn commit_cut(&mut self) {
        let Some(cut) = self.cut_to else { return };
        let (last, kept) = locate(cut);
        if let Some(data) = self.durable.get_mut(&last) {
            Rc::make_mut(data)[kept..].fill(0);
        }
        drop(self.durable.split_off(&cut.div_ceil(PAGE_BYTES as u64)));
        self.durable_size = self.durable_size.min(cut);
        self.cut_to = None;
    }

    /// Starts a flush. Until it ends, older versions of rewritten sectors are kept.
    pub(super) fn begin_flush(&mut self) {
        self.flushes_in_flight += 1;
    }

    /// Ends a flush. On success, writes up to number `seq` are durable. On failure, no later flush covers
    /// them.
    pub(super) fn end_flush(&mut self, seq: u64, size: u64, success: bool) {
        self.flushes_in_flight -= 1;
        if !success {
            self.volatile.values_mut().for_each(|versions| versions.fail_flush(seq));
            return;
        }
        self.commit_cut();
        self.durable_size = self.durable_size.max(size.min(self.live_size));
        for (page, mut versions) in std::mem::take(&mut self.volatile) {
            versions.flush(seq, |version| store(&mut self.durable, page, version));
            if !versions.0.is_empty() {
                self.volatile.insert(page, versions);
            }
        }
    }

    /// A buffered write whose flush failed: readers see it, but no later flush covers it.
    pub(super) fn write_to_cache_only(&mut self, position: u64, bytes: &[u8]) {
        self.write(position, bytes, LOST, false);
    }

    /// Drops the data that failed flushes left in the page cache.
    pub(super) fn drop_cache(&mut self) {
        self.volatile.retain(|_, versions| {
            versions.0.retain(|version| version.seq != LOST);
            !versions.0.is_empty()
        });
    }

    /// Abandons a flush whose process has died.
    pub(super) fn abandon_flush(&mut self) {
        self.flushes_in_flight -= 1;
    }

    /// Whether these live bytes would survive any power loss.
    pub(super) fn is_durable(&self, range: &Range<u64>) -> bool {
        let len = range.end.saturating_sub(range.start) as usize;
        range.end <= self.live_size.min(self.durable_size)
            && self.cut_to.is_none_or(|cut| range.end <= cut)
            && !parts(range.start, len).any(|(page, part)| self.is_volatile(page, &part))
    }

    /// Abandons all flushes, because their processes have died.
    pub(super) fn abandon_flushes(&mut self) {
        self.flushes_in_flight = 0;
    }

    /// Sets the number of non-durable versions kept per sector for a power loss to choose from.
    pub(super) fn set_versions_max(&mut self, versions_max: usize) {
        self.versions_max = versions_max;
    }

    /// Makes sectors unreadable, durably, until they are written again.
    pub(super) fn mark_bad(&mut self, sector: u64, sectors: u64) {
        self.bad.extend(sector..sector + sectors);
    }

    /// Whether the range includes an unreadable sector.
    pub(super) fn is_bad(&self, position: u64, len: usize) -> bool {
        !self.bad.is_empty() && self.bad.range(sectors(position, len)).next().is_some()
    }

    fn clear_bad(&mut self, position: u64, len: usize) {
        if !self.bad.is_empty() {
            let range = sectors(position, len);
            self.bad.retain(|sector| !range.contains(sector));
        }
    }

    /// The first page with durable data within the file, searching from `page` and wrapping around.
    pub(super) fn durable_page(&self, page: u64) -> Option<u64> {
        let pages = self.live_size.min(self.durable_size).div_ceil(PAGE_BYTES as u64);
        let from = |first: u64| self.durable.range(first..pages.max(first)).next();
        from(page).or_else(|| from(0)).map(|(page, _)| *page)
    }

    /// Flips the bits of `mask` in one durable byte. Non-durable versions are unchanged.
    pub(super) fn flip_durable_bits(&mut self, position: u64, mask: u8) {
        if let Some(page) = self.durable.get_mut(&(position / PAGE_BYTES as u64)) {
            Rc::make_mut(page)[(position % PAGE_BYTES as u64) as usize] ^= mask;
        }
    }

    /// Flips the bits of `mask` in one byte, on the device and in all non-durable versions.
    pub(super) fn corrupt(&mut self, position: u64, mask: u8) {
        let (page, offset) = locate(position);
        let mut data = self.truncated_page(page).unwrap_or_else(|| Rc::new(ZEROS));
        Rc::make_mut(&mut data)[offset] ^= mask;
        store(&mut self.durable, page, &Version { seq: 0, sectors: mask_of(&(offset..offset + 1)), data });
        for version in self.volatile.get_mut(&page).into_iter().flat_map(|versions| &mut versions.0) {
            Rc::make_mut(&mut version.data)[offset] ^= mask;
        }
    }

    /// Truncates the file durably.
    pub(super) fn cut(&mut self, len: u64) {
        self.truncate(len, 0);
        self.commit_cut();
        self.durable_size = self.durable_size.min(len);
    }
}

fn sectors(position: u64, len: usize) -> Range<u64> {
    position / SECTOR_BYTES as u64..(position + len as u64).div_ceil(SECTOR_BYTES as u64)
}

fn pages(position: u64, len: u64) -> Range<u64> {
    position / PAGE_BYTES as u64..(position + len).div_ceil(PAGE_BYTES as u64)
}

/// The page of a position, and its offset there.
fn locate(position: u64) -> (u64, usize) {
    (position / PAGE_BYTES as u64, position as usize % PAGE_BYTES)
}

/// Splits a range of the file into a range within each page.
fn parts(position: u64, len: usize) -> impl Iterator<Item = (u64, Range<usize>)> {
    pages(position, len as u64).map(move |page| {
        let at = page * PAGE_BYTES as u64;
        (page, position.saturating_sub(at) as usize..((position + len as u64 - at) as usize).min(PAGE_BYTES))
    })
}

/// Makes a version durable.
fn store(durable: &mut BTreeMap<u64, Page>, page: u64, version: &Version) {
    let below = if version.sectors == SectorMask::MAX { None } else { durable.remove(&page) };
    durable.insert(page, version.over(below));
}
