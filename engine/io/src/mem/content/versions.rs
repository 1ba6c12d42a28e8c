//! The non-durable versions of one page of a simulated file. Each sector has its own history, but a version
//! covers all sectors that one write touched, so that writing and flushing a whole page copies it only once.

use super::{LOST, PAGE_BYTES, Page, SECTOR_BYTES, SECTORS_PER_PAGE};
use std::ops::Range;
use std::rc::Rc;

/// A set of the sectors of a page, one bit each.
pub(super) type SectorMask = u8;

/// The sectors that overlap a range of a page's bytes.
pub(super) fn mask_of(bytes: &Range<usize>) -> SectorMask {
    ((1u16 << bytes.end.div_ceil(SECTOR_BYTES)) - (1 << (bytes.start / SECTOR_BYTES))) as SectorMask
}

/// Splits a mask into its sectors, in ascending order.
pub(super) fn each_sector(mask: SectorMask) -> impl Iterator<Item = SectorMask> {
    (0..SECTORS_PER_PAGE).map(|index| 1 << index).filter(move |sector| mask & sector != 0)
}

/// The part of one write that falls into a page.
#[derive(Clone, Debug)]
pub(super) struct Version {
    /// The number of the write.
    pub(super) seq: u64,
    /// The valid sectors of `data`.
    pub(super) sectors: SectorMask,
    pub(super) data: Page,
}

impl Version {
    pub(super) fn new(seq: u64, part: Range<usize>, bytes: &[u8]) -> Version {
        let sectors = mask_of(&part);
        let data = Rc::<[u8]>::from(bytes).try_into().unwrap_or_else(|_| {
            let mut page = [0; PAGE_BYTES];
            page[part].copy_from_slice(bytes);
            Rc::new(page)
        });
        Version { seq, sectors, data }
    }

    /// Returns `page` with this version's sectors written over it. A missing page is zeros.
    pub(super) fn over(&self, page: Option<Page>) -> Page {
        if self.sectors == SectorMask::MAX {
            return Rc::clone(&self.data);
        }
        let mut page = page.unwrap_or_else(|| Rc::new([0; PAGE_BYTES]));
        for sector in each_sector(self.sectors) {
            let at = sector.ilog2() as usize * SECTOR_BYTES;
            Rc::make_mut(&mut page)[at..at + SECTOR_BYTES].copy_from_slice(&self.data[at..at + SECTOR_BYTES]);
        }
        page
    }
}

/// The versions of a page, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Versions(pub(super) Vec<Version>);

impl Versions {
    /// The sectors that have a version.
    pub(super) fn sectors(&self) -> SectorMask {
        self.0.iter().fold(0, |all, version| all | version.sectors)
    }

    /// Keeps only the last `count` versions of each of these sectors.
    pub(super) fn keep_last(&mut self, sectors: SectorMask, count: usize) {
        if self.0.len() <= count {
            return;
        }
        for sector in each_sector(sectors) {
            let newest_first = self.0.iter_mut().rev().filter(|version| version.sectors & sector != 0);
            newest_first.skip(count).for_each(|version| version.sectors &= !sector);
        }
        self.0.retain(|version| version.sectors != 0);
    }

    /// Passes on the last version of each sector up to write `seq`, and keeps only the later ones.
    pub(super) fn flush(&mut self, seq: u64, mut store: impl FnMut(&Version)) {
        let mut flushed = 0;
        for version in self.0.iter_mut().rev() {
            version.sectors &= !flushed;
            if version.seq <= seq && version.sectors != 0 {
                store(version);
                flushed |= std::mem::take(&mut version.sectors);
            }
        }
        self.0.retain(|version| version.sectors != 0);
    }

    /// Excludes the writes up to `seq` from every later flush.
    pub(super) fn fail_flush(&mut self, seq: u64) {
        self.0.iter_mut().filter(|version| version.seq <= seq).for_each(|version| version.seq = LOST);
    }
}
