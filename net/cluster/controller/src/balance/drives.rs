//! The free space that each drive will have after the plan so far, and the moves that it allows. A drive
//! without a report allows every move.

use super::layout::PlannedPartition;
use crate::drive_reports::DriveReports;
use flumen_engine::metadata::ShardAddress;
use flumen_rpc::DriveReport;
use std::collections::BTreeMap;

/// A plan aims at this multiple of the low-space threshold, so that a drive is not low again at once.
const HEADROOM: i128 = 2;
/// Relief needs a drive that keeps more than this multiple of the source's free space. No other move may
/// create such a gap, so plans do not undo each other. Directories on one filesystem never have it.
const GAP: i128 = 2;

pub(super) struct Drive<'a> {
    /// The first of its shards.
    pub(super) shard: ShardAddress,
    pub(super) report: &'a DriveReport,
    /// The free space once all moves are done.
    pub(super) free: i128,
    /// The bytes that are copied to it. They may all arrive before any replica is deleted.
    incoming: i128,
}

impl Drive<'_> {
    fn goal(&self) -> i128 {
        HEADROOM * i128::from(self.report.low_bytes)
    }

    pub(super) fn needs_relief(&self) -> bool {
        self.report.free_bytes < self.report.low_bytes && self.free < self.goal()
    }

    pub(super) fn stays_full(&self) -> bool {
        self.free < self.report.full_bytes.into()
    }

    fn holds(&self, bytes: i128) -> bool {
        i128::from(self.report.free_bytes) - bytes >= self.report.full_bytes.into()
    }
}

pub(super) struct Drives<'a> {
    all: Vec<Drive<'a>>,
    by_shard: BTreeMap<ShardAddress, usize>,
}

impl<'a> Drives<'a> {
    pub(super) fn new(reports: &'a DriveReports) -> Drives<'a> {
        let mut all = Vec::new();
        let mut by_directory = BTreeMap::new();
        let mut by_shard = BTreeMap::new();
        for (&shard, report) in reports {
            let index = by_directory.entry((shard.0, &report.directory)).or_insert_with(|| {
                all.push(Drive { shard, report, free: report.free_bytes.into(), incoming: 0 });
                all.len() - 1
            });
            by_shard.insert(shard, *index);
        }
        Drives { all, by_shard }
    }

    pub(super) fn all(&self) -> &[Drive<'a>] {
        &self.all
    }

    pub(super) fn of(&self, shard: ShardAddress) -> Option<&Drive<'a>> {
        self.by_shard.get(&shard).map(|index| &self.all[*index])
    }

    /// Adds (1) or removes (−1) the effect of a partition's planned placement. A copy in progress counts in
    /// full.
    pub(super) fn count(&mut self, part: &PlannedPartition<'_>, more: i64) {
        let bytes = i128::from(more) * part.bytes();
        let stored = part.partition.replicas.iter().filter(|replica| !part.partition.is_adding(replica));
        let stored = stored.filter_map(|replica| self.by_shard.get(&replica.place()));
        stored.clone().for_each(|index| self.all[*index].free += bytes);
        for index in part.places.iter().filter_map(|place| self.by_shard.get(place)) {
            self.all[*index].free -= bytes;
            if stored.clone().all(|other| other != index) {
                self.all[*index].incoming += bytes;
            }
        }
    }

    /// Whether a new replica can be copied to the shard before its drive is full.
    pub(super) fn fits(&self, bytes: i128, to: ShardAddress) -> bool {
        self.of(to).is_none_or(|target| target.holds(target.incoming + bytes))
    }

    /// Whether the shard's drive would still be far from low on space with a new replica.
    pub(super) fn has_spare(&self, bytes: i128, to: ShardAddress) -> bool {
        self.fits(bytes, to) && self.of(to).is_none_or(|target| target.free - bytes >= target.goal())
    }

    /// Whether there is enough space for a move that only evens out counts or load.
    pub(super) fn allows(&self, bytes: i128, from: ShardAddress, to: ShardAddress) -> bool {
        match (self.of(from), self.of(to)) {
            (Some(source), Some(target)) if source.shard == target.shard => target.holds(bytes),
            (Some(source), Some(target)) => {
                self.fits(bytes, to) && target.free - bytes >= target.goal().min((source.free + bytes) / GAP)
            }
            _ => self.fits(bytes, to),
        }
    }

    /// Whether a move reduces the shortage of space, and does not just pass it on.
    pub(super) fn relieves(&self, bytes: i128, source: &Drive<'_>, target: &Drive<'_>) -> bool {
        let left = target.free - bytes;
        self.fits(bytes, target.shard)
            && left > GAP * source.free
            && left >= (source.free + bytes).min(target.report.low_bytes.into())
    }
}
