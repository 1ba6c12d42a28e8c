//! The effect of a power loss on one file: which of the non-durable sector versions the device ends up with.
//! All files of a disk get the same shape of loss.

use super::versions::{Version, each_sector};
use super::{Content, LOST, PAGE_BYTES, SECTOR_BYTES, store};
use crate::rng::Rng;
use std::collections::BTreeSet;

/// Which non-durable writes a power loss keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::mem) enum Shape {
    /// Each sector independently, in any of its versions.
    EachSector,
    /// Each write as a whole, decided by this salt and the write's number.
    WholeWrites(u64),
    /// Every write up to this number, none after it.
    UpTo(u64),
    /// Everything.
    Everything,
    /// Nothing.
    Nothing,
}

impl Shape {
    /// Draws a shape; `last` is the number of the last write.
    pub(in crate::mem) fn draw(rng: &mut Rng, last: u64) -> Shape {
        match rng.below(6) {
            0 | 1 => Shape::EachSector,
            2 => Shape::WholeWrites(rng.next_u64()),
            3 => Shape::UpTo(rng.below(last + 1)),
            4 => Shape::Everything,
            _ => Shape::Nothing,
        }
    }

    /// The index of the sector version that is kept; `versions.len()` means none.
    fn choose(self, versions: &[&Version], rng: &mut Rng) -> usize {
        let len = versions.len();
        let last_kept = |kept: &dyn Fn(u64) -> bool| {
            versions.iter().rposition(|version| version.seq != LOST && kept(version.seq)).unwrap_or(len)
        };
        match self {
            Shape::EachSector => rng.below(len as u64 + 1) as usize,
            Shape::WholeWrites(salt) => last_kept(&|number| Rng::with_salt(salt, number).coin()),
            Shape::UpTo(last) => last_kept(&|number| number <= last),
            Shape::Everything => len - 1,
            Shape::Nothing => len,
        }
    }

    /// Whether a change of the size is kept.
    fn keeps_size(self, rng: &mut Rng) -> bool {
        match self {
            Shape::Everything => true,
            Shape::Nothing => false,
            _ => rng.coin(),
        }
    }
}

/// The effects of a power loss on one file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::mem) struct Loss {
    /// The number of writes that were kept in part.
    pub(in crate::mem) torn: u64,
    /// Whether a later write was kept while an earlier one was lost.
    pub(in crate::mem) reordered: bool,
    /// The number of sectors that kept a version other than the last.
    pub(in crate::mem) old_versions: u64,
}

#[derive(Default)]
struct Tally {
    kept: BTreeSet<u64>,
    lost: BTreeSet<u64>,
    old_versions: u64,
}

impl Tally {
    fn add(&mut self, versions: &[&Version], choice: usize) {
        let number = |version: &&Version| version.seq;
        let lost_from = if choice < versions.len() { choice + 1 } else { 0 };
        self.kept.extend(versions.get(choice).map(number));
        self.lost.extend(versions[lost_from..].iter().map(number));
        self.old_versions += u64::from(choice + 1 < versions.len());
    }

    fn loss(&self) -> Loss {
        let reordered = match (self.kept.last(), self.lost.first()) {
            (Some(kept), Some(lost)) => *kept != LOST && kept > lost,
            _ => false,
        };
        Loss {
            torn: self.kept.intersection(&self.lost).filter(|number| **number != LOST).count() as u64,
            reordered,
            old_versions: self.old_versions,
        }
    }
}

impl Content {
    /// Simulates a power loss. The shape decides whether non-durable data, growth and truncation are kept. If
    /// a truncation is lost, so is everything written beyond it since.
    pub(in crate::mem) fn crash(&mut self, rng: &mut Rng, shape: Shape) -> Loss {
        self.abandon_flushes();
        if let Some(cut) = self.cut_to {
            if shape.keeps_size(rng) {
                self.commit_cut();
            } else {
                self.cut_to = None;
                self.discard_volatile_from(cut / SECTOR_BYTES as u64);
                self.live_size = self.durable_size;
            }
        }
        let mut tally = Tally::default();
        for (page, versions) in std::mem::take(&mut self.volatile) {
            for sector in each_sector(versions.sectors()) {
                let history: Vec<_> =
                    versions.0.iter().filter(|version| version.sectors & sector != 0).collect();
                let choice = shape.choose(&history, rng);
                tally.add(&history, choice);
                if let Some(&kept) = history.get(choice) {
                    store(&mut self.durable, page, &Version { sectors: sector, ..kept.clone() });
                }
            }
        }
        let size = if shape.keeps_size(rng) { self.live_size } else { self.durable_size };
        self.live_size = size;
        self.durable_size = size;
        drop(self.durable.split_off(&size.div_ceil(PAGE_BYTES as u64)));
        self.free_space_from(size);
        tally.loss()
    }
}
