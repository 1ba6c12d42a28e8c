//! The random faults of the simulated disk: whether an operation hits one, and its effect. The disk consults
//! this module on each operation, and handles scripted failures itself.

use super::content::SECTOR_BYTES;
use super::disk::{Disk, InFlight};
use super::faults::{DiskFaults, FileRate};
use super::injector::{Fault, matches_any};
use super::names::{Inode, Node};
use flumen_model::node::limits::BLOCK_BYTES;
use std::path::{Path, PathBuf};

/// The number of versions kept per sector for shaped crashes.
const VERSIONS_MAX: usize = 8;
/// The maximum number of sectors that go bad at once.
const BAD_SECTORS_MAX: u64 = 8;
/// The maximum number of overdue bit flips applied at one operation; the rest follow at the next.
const BIT_FLIPS_PER_OP_MAX: u64 = 16;

/// The file or path that an operation works on.
#[derive(Clone, Copy, Debug)]
pub(super) enum Target<'a> {
    File(Inode),
    Path(&'a Path),
}

/// Where a write actually goes.
pub(super) enum WriteDestination {
    AsRequested,
    Nowhere,
    At(Inode, u64),
}

impl Disk {
    pub(super) fn target_path(&self, target: Target<'_>) -> Option<PathBuf> {
        match target {
            Target::File(inode) => self.tree.path_of(inode),
            Target::Path(path) => Some(path.to_owned()),
        }
    }

    /// Draws whether an operation hits this fault, and if so returns the operation's path.
    pub(super) fn draw_fault(
        &self,
        fault: Fault,
        rate: impl FnOnce(&DiskFaults) -> &FileRate,
        target: Target<'_>,
    ) -> Option<PathBuf> {
        let faults = self.injector.faults();
        let FileRate { rate, paths } = rate(&faults.disk);
        if !self.injector.draws(fault, *rate) {
            return None;
        }
        self.target_path(target).filter(|path| matches_any(path, paths))
    }

    /// Draws the extra latency of an operation, in nanoseconds.
    pub(super) fn slowness(&self, target: Target<'_>) -> u64 {
        let Some(path) = self.draw_fault(Fault::Slow, |disk| &disk.slow, target) else { return 0 };
        let nanos = self.injector.tail_nanos(Fault::Slow, self.injector.faults().disk.slow_max);
        self.injector
            .record(Fault::Slow, nanos, || format!("{} ms on {}", nanos / 1_000_000, path.display()));
        nanos
    }

    /// Applies the time-driven faults that are due: bit rot, and changes of the free space.
    pub(super) fn pass_time(&mut self) {
        let (bit_rot, squeeze) = {
            let faults = self.injector.faults();
            (faults.disk.bit_rot, faults.disk.squeeze)
        };
        for _ in 0..self.injector.times_due(Fault::BitRot, bit_rot, BIT_FLIPS_PER_OP_MAX) {
            self.flip_random_bit();
        }
        if self.injector.is_due(Fault::Squeeze, squeeze) {
            self.turn_squeeze();
        }
    }

    /// Applies new fault settings.
    pub(super) fn faults_changed(&mut self) {
        let faults = self.injector.faults();
        if faults.disk.squeeze.every.is_zero() {
            self.squeeze = None;
        }
        self.versions_max = if faults.disk.shaped_crashes { VERSIONS_MAX } else { 0 };
        for content in self.files.values_mut() {
            content.set_versions_max(self.versions_max);
        }
    }

    fn turn_squeeze(&mut self) {
        self.squeeze = match self.squeeze {
            Some(_) => None,
            None => {
                let free =
                    self.injector.below(Fault::Squeeze, self.injector.faults().disk.squeeze_free_max + 1);
                Some(self.used().saturating_add(free))
            }
        };
        let limit = self.squeeze.unwrap_or(u64::MAX);
        self.injector.record(Fault::Squeeze, limit, || match self.squeeze {
            Some(limit) => format!("the disk holds {limit} bytes"),
            None => "the space is back".to_owned(),
        });
    }

    /// Flips one bit in a durable sector of an eligible file, if there is one.
    fn flip_random_bit(&mut self) {
        let paths = self.injector.faults().disk.bit_rot_paths.clone();
        let mut files = self.tree.files();
        files.retain(|(path, inode)| {
            matches_any(path, &paths) && self.content(*inode).durable_page(0).is_some()
        });
        if files.is_empty() {
            return;
        }
        let (path, inode) =
            files.swap_remove(self.injector.below(Fault::BitRot, files.len() as u64) as usize);
        let pages = self.size(inode).div_ceil(BLOCK_BYTES as u64).max(1);
        let page = self.injector.below(Fault::BitRot, pages);
        let Some(page) = self.content(inode).durable_page(page) else { return };
        let position = page * BLOCK_BYTES as u64 + self.injector.below(Fault::BitRot, BLOCK_BYTES as u64);
        let mask = 1 << self.injector.below(Fault::BitRot, 8);
        if position >= self.size(inode) || !self.injector.may_corrupt(&path, position, 1) {
            return;
        }
        self.content(inode).flip_durable_bits(position, mask);
        self.injector.record(Fault::BitRot, position, || format!("{} at {position}", path.display()));
        self.injector.record_corruption(Fault::BitRot, path, position, 1);
    }

    /// Draws where a write goes. Only a write within the file's size may be lost or misdirected, so that
    /// sizes stay correct.
    pub(super) fn write_destination(&mut self, write: &InFlight) -> WriteDestination {
        let len = write.bytes.len() as u64;
        if write.position + len > self.size(write.inode) {
            return WriteDestination::AsRequested;
        }
        let target = Target::File(write.inode);
        if let Some(path) = self.draw_fault(Fault::LostWrite, |disk| &disk.lost_write, target)
            && self.injector.may_corrupt(&path, write.position, len)
        {
            self.injector.record(Fault::LostWrite, write.position, || {
                format!("{} at {} + {len}", path.display(), write.position)
            });
            self.injector.record_corruption(Fault::LostWrite, path, write.position, len);
            return WriteDestination::Nowhere;
        }
        match self.draw_fault(Fault::MisdirectedWrite, |disk| &disk.misdirected_write, target) {
            Some(path) => self.misdirect(write, path).unwrap_or(WriteDestination::AsRequested),
            None => WriteDestination::AsRequested,
        }
    }

    fn misdirect(&mut self, write: &InFlight, path: PathBuf) -> Option<WriteDestination> {
        let len = write.bytes.len() as u64;
        let (other_path, inode) = self.victim(write.inode, &path, len)?;
        let last_block = (self.size(inode) - len) / BLOCK_BYTES as u64;
        let position = self.injector.below(Fault::MisdirectedWrite, last_block + 1) * BLOCK_BYTES as u64;
        if (inode, position) == (write.inode, write.position)
            || !self.injector.may_corrupt(&path, write.position, len)
            || !self.injector.may_corrupt(&other_path, position, len)
        {
            return None;
        }
        self.injector.record(Fault::MisdirectedWrite, position, || {
            let path = path.display();
            let other_path = other_path.display();
            format!("{path} at {} + {len} went to {other_path} at {position}", write.position)
        });
        self.injector.record_corruption(Fault::MisdirectedWrite, path, write.position, len);
        self.injector.record_corruption(Fault::MisdirectedWrite, other_path, position, len);
        Some(WriteDestination::At(inode, position))
    }

    /// Picks the target of a misdirected write: with equal probability the same file, or a large enough file
    /// in the same directory.
    fn victim(&mut self, inode: Inode, path: &Path, len: u64) -> Option<(PathBuf, Inode)> {
        let same = (path.to_owned(), inode);
        if self.injector.coin(Fault::MisdirectedWrite) {
            return Some(same);
        }
        let paths = self.injector.faults().disk.misdirected_write.paths.clone();
        let mut others: Vec<(PathBuf, Inode)> = Vec::new();
        for other in self.tree.list(path.parent()?).ok()? {
            if let Ok(Node::File(inode)) = self.tree.find(&other)
                && matches_any(&other, &paths)
                && self.size(inode) >= len
            {
                others.push((other, inode));
            }
        }
        let place = self.injector.below(Fault::MisdirectedWrite, others.len().max(1) as u64) as usize;
        Some(others.into_iter().nth(place).unwrap_or(same))
    }

    /// Whether a read fails. It may also make its sectors unreadable for later reads.
    pub(super) fn read_fails(&mut self, inode: Inode, position: u64, len: usize) -> bool {
        let target = Target::File(inode);
        if let Some(path) = self.draw_fault(Fault::BadSectors, |disk| &disk.bad_sectors, target) {
            self.mark_bad_under(inode, path, position, len);
        }
        if self.content(inode).is_bad(position, len) {
            self.injector.record(Fault::BadSectorRead, position, || format!("at {position} + {len}"));
            return true;
        }
        let failed = self.draw_fault(Fault::ReadError, |disk| &disk.read_error, target);
        if let Some(path) = &failed {
            self.injector.record(Fault::ReadError, position, || format!("{} at {position}", path.display()));
        }
        failed.is_some()
    }

    fn mark_bad_under(&mut self, inode: Inode, path: PathBuf, position: u64, len: usize) {
        let held = self.size(inode).saturating_sub(position).min(len as u64) / SECTOR_BYTES as u64;
        if held == 0 {
            return;
        }
        let first = self.injector.below(Fault::BadSectors, held);
        let count = 1 + self.injector.below(Fault::BadSectors, BAD_SECTORS_MAX.min(held - first));
        let at = position + first * SECTOR_BYTES as u64;
        let bytes = count * SECTOR_BYTES as u64;
        if !self.injector.may_corrupt(&path, at, bytes) {
            return;
        }
        self.content(inode).mark_bad(at / SECTOR_BYTES as u64, count);
        self.injector.record(Fault::BadSectors, at, || format!("{} at {at} + {bytes}", path.display()));
        self.injector.record_corruption(Fault::BadSectors, path, at, bytes);
    }

    /// Whether an open fails with `EMFILE`.
    pub(super) fn open_fails(&self, path: &Path) -> bool {
        let failed = self.draw_fault(Fault::ExhaustedOpen, |disk| &disk.exhausted_open, Target::Path(path));
        if let Some(path) = &failed {
            self.injector.record(Fault::ExhaustedOpen, 0, || path.display().to_string());
        }
        failed.is_some()
    }

    /// Whether a write fails.
    pub(super) fn write_fails(&self, write: &InFlight) -> bool {
        let target = Target::File(write.inode);
        let failed = self.draw_fault(Fault::WriteError, |disk| &disk.write_error, target);
        if let Some(path) = &failed {
            self.injector.record(Fault::WriteError, write.position, || {
                format!("{} at {} + {}", path.display(), write.position, write.bytes.len())
            });
        }
        failed.is_some()
    }

    /// Whether a flush of a file or a directory fails.
    pub(super) fn flush_fails(&self, fault: Fault, target: Target<'_>) -> bool {
        let failed = match fault {
            Fault::DirFlushError => self.draw_fault(fault, |disk| &disk.dir_flush_error, target),
            _ => self.draw_fault(fault, |disk| &disk.flush_error, target),
        };
        if let Some(path) = &failed {
            self.injector.record(fault, 0, || path.display().to_string());
        }
        failed.is_some()
    }

    /// Drops durable directory entries after a power loss, as a fault.
    pub(super) fn lose_names(&mut self) {
        let FileRate { rate, paths } = self.injector.faults().disk.vanished_name.clone();
        for (path, inode) in self.tree.files() {
            let size = self.size(inode);
            if matches_any(&path, &paths)
                && self.injector.draws(Fault::VanishedName, rate)
                && self.injector.may_corrupt(&path, 0, size)
            {
                self.tree.lose(&path);
                self.injector.record(Fault::VanishedName, 0, || path.display().to_string());
                self.injector.record_corruption(Fault::VanishedName, path, 0, size);
            }
        }
    }
}
