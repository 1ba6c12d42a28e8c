//! The holds with which running backups keep a shard from deleting and compacting the records that they still
//! need. The log start offset moves as usual; only the files stay. A hold ends when it is not renewed, and is
//! ignored while the disk is nearly full. A backup notices a missing record, so it is correct without a hold.

use crate::shard::ShardHandle;
use flumen_io::{IoBackend, Mono};
use flumen_model::node::limits::Limits;
use flumen_model::{Offset, RaftGroupId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// A hold lasts for this many compaction checks.
const LEASE_CHECKS: u32 = 30;
/// Further concurrent backups get no hold.
const RUNS_MAX: usize = 16;
/// Holds give way this many free space checks before the disk would be nearly full.
const LOOKAHEAD_CHECKS: u64 = 4;

struct Hold {
    until: Mono,
    needed_from: BTreeMap<RaftGroupId, Offset>,
    /// The free bytes, if the hold was ignored since its last renewal.
    ignored_at: Option<u64>,
}

/// The holds on one shard.
#[derive(Default)]
struct HoldTable {
    by_run: BTreeMap<u64, Hold>,
    /// The compacted partitions that a backup is reading, and when it counts as interrupted.
    reads: BTreeMap<RaftGroupId, Mono>,
    /// The replicas that keep files below their log start offset, and from which offset.
    kept: BTreeMap<RaftGroupId, Offset>,
    free_bytes: u64,
    is_disk_low: bool,
}

impl HoldTable {
    fn renew(&mut self, run: u64, needed_from: BTreeMap<RaftGroupId, Offset>, until: Mono) -> Option<u64> {
        let ignored_at = self.by_run.remove(&run).and_then(|hold| hold.ignored_at);
        if !needed_from.is_empty() && self.by_run.len() < RUNS_MAX {
            self.by_run.insert(run, Hold { until, needed_from, ignored_at: None });
        }
        self.is_disk_low.then_some(self.free_bytes).or(ignored_at)
    }

    fn needed_from(&self, raft_group: RaftGroupId) -> Option<Offset> {
        let offsets = self.by_run.values().filter_map(|hold| hold.needed_from.get(&raft_group));
        offsets.min().copied().filter(|_| !self.is_disk_low)
    }

    /// The offset below which a replica may delete its files now. [`HoldTable::expire`] returns it for the
    /// rest.
    fn deletable_below(&mut self, raft_group: RaftGroupId, log_start: Offset) -> Offset {
        let kept = self.needed_from(raft_group).filter(|from| *from < log_start);
        self.kept.extend(kept.map(|from| (raft_group, from)));
        kept.unwrap_or(log_start)
    }

    /// Ends the holds on a replica that was removed or has skipped records.
    fn forget(&mut self, raft_group: RaftGroupId) {
        self.reads.remove(&raft_group);
        for hold in self.by_run.values_mut() {
            hold.needed_from.remove(&raft_group);
        }
    }

    fn observe_space(&mut self, free: u64, is_full: bool, limits: &Limits) {
        let used = std::mem::replace(&mut self.free_bytes, free).saturating_sub(free);
        let low = limits
            .disk_refuse_bytes
            .saturating_mul(2)
            .min(limits.disk_warn_bytes)
            .max(limits.disk_refuse_bytes);
        self.is_disk_low = is_full || free.saturating_sub(used.saturating_mul(LOOKAHEAD_CHECKS)) <= low;
        if self.is_disk_low {
            self.by_run.values_mut().for_each(|hold| hold.ignored_at = Some(free));
        }
    }

    /// Ends the holds that were not renewed, and returns the replicas that may delete more files.
    fn expire(&mut self, now: Mono) -> Vec<RaftGroupId> {
        self.by_run.retain(|_, hold| now < hold.until);
        self.reads.retain(|_, until| now < *until);
        let mut kept = std::mem::take(&mut self.kept);
        let released = kept.extract_if(.., |raft_group, from| self.needed_from(*raft_group) != Some(*from));
        let released = released.map(|(raft_group, _)| raft_group).collect();
        self.kept = kept;
        released
    }
}

/// Keeps the records that running backups need.
pub struct BackupHolds<B: IoBackend> {
    shard: Rc<ShardHandle<B>>,
    table: RefCell<HoldTable>,
}

impl<B: IoBackend> BackupHolds<B> {
    pub(crate) fn new(shard: &Rc<ShardHandle<B>>) -> Self {
        BackupHolds { shard: shard.clone(), table: RefCell::default() }
    }

    /// Replaces a backup run's hold. Returns the free bytes if the disk was too full for it.
    pub fn hold_records(&self, run: u64, partitions: Vec<(RaftGroupId, Offset)>) -> Option<u64> {
        self.table.borrow_mut().renew(run, partitions.into_iter().collect(), self.backup_lease_end())
    }

    /// Notes whether a backup is reading a compacted partition.
    pub(crate) fn set_reading(&self, raft_group: RaftGroupId, is_reading: bool) {
        let reads = &mut self.table.borrow_mut().reads;
        match is_reading {
            true => reads.insert(raft_group, self.backup_lease_end()),
            false => reads.remove(&raft_group),
        };
    }

    pub(crate) fn deletable_below(&self, raft_group: RaftGroupId, log_start: Offset) -> Offset {
        self.table.borrow_mut().deletable_below(raft_group, log_start)
    }

    pub(crate) fn forget(&self, raft_group: RaftGroupId) {
        self.table.borrow_mut().forget(raft_group);
    }

    pub(crate) fn is_disk_low(&self) -> bool {
        self.table.borrow().is_disk_low
    }

    fn backup_lease_end(&self) -> Mono {
        self.shard
            .backend
            .now()
            .plus(Duration::from_millis(self.shard.limits.compaction_check_ms) * LEASE_CHECKS)
    }

    /// Whether a backup needs a partition. If it is compacted, its leader then defers compaction orders and
    /// retention.
    pub fn is_backup_reading(&self, raft_group: RaftGroupId) -> bool {
        let holds = self.table.borrow();
        holds.needed_from(raft_group).is_some()
            || (holds.reads.contains_key(&raft_group) && !holds.is_disk_low)
    }

    /// Whether a backup has yet to copy a partition, even if the disk is nearly full.
    pub(crate) fn has_hold(&self, raft_group: RaftGroupId) -> bool {
        self.table.borrow().by_run.values().any(|hold| hold.needed_from.contains_key(&raft_group))
    }

    /// Deletes the files that are no longer held. It runs after each free space check.
    pub(crate) fn release(&self, free: Option<u64>) {
        let mut holds = self.table.borrow_mut();
        if let Some(free) = free {
            holds.observe_space(free, self.shard.log.is_full(), &self.shard.limits);
        }
        let released = holds.expire(self.shard.backend.now());
        drop(holds);
        for log in released.into_iter().filter_map(|raft_group| self.shard.log.raft_group(raft_group)) {
            self.shard.log_start_moved(&log, log.log_start());
        }
    }
}
