//! From journal and segments back to groups after a stop of any kind. Two passes over the journal: the survey
//! finds each group's newest checkpoint, the replay puts the frames behind it back, in journal order. Bounded by
//! the journal, never by what is stored. It drops only a torn tail; acked data that is missing is reported.

mod checkpoints;
mod corruption;
mod orphans;
mod raft_group_replay;
mod references;
mod replayed_tail;
mod replayer;

use crate::journal::{self, Journal, JournalSpec, ScanReport};
use crate::raft_group_log::RaftGroupLog;
use crate::raft_group_state::RaftGroupState;
use crate::segment::{OpenFiles, ReadBudget, SegmentCorruption};
use crate::shard_log::{ShardLog, ShardLogSpec};
use crate::superblock::{Feature, Superblock};
use checkpoints::CheckpointScan;
use flumen_io::IoBackend;
use flumen_model::node::limits::{BATCH_BYTES_HARD_MAX, BLOCK_BYTES, WRITE_GROUP_BYTES_MAX};
use flumen_model::{Offset, RaftGroupId, Result};
use flumen_replication::{Entry, Restored};
use raft_group_replay::RaftGroupReplay;
use replayer::Replayer;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

pub use orphans::{LostState, OrphanFrames};

/// The engine's ear during recovery: the state machines are rebuilt while the frames go by.
pub trait Replay {
    /// A group's checkpoint: everything before its applied point is in here.
    fn restore(&mut self, raft_group: RaftGroupId, state: &RaftGroupState) -> Result<()>;
    /// A committed entry behind the checkpoint, in order. Returns the log start that it moves to, if it does.
    fn apply(&mut self, raft_group: RaftGroupId, entry: &Entry) -> Result<Option<Offset>>;
    /// The log start that an entry asks for, if it does, committed or not. Changes nothing.
    fn log_start(&self, raft_group: RaftGroupId, entry: &Entry) -> Option<Offset>;
}

/// One group as it was found.
pub struct RecoveredRaftGroup<B: IoBackend> {
    /// Its log, spread as far as memory asked for.
    pub log: Rc<RaftGroupLog<B>>,
    /// What the Raft driver starts from; `None` while the group is damaged, for it may not lead nor vote.
    pub restored: Option<Restored>,
}

/// What was found in a shard's directory.
pub struct Recovered<B: IoBackend> {
    /// The log, ready to run.
    pub log: Rc<ShardLog<B>>,
    /// All groups, ascending.
    pub raft_groups: Vec<RecoveredRaftGroup<B>>,
    /// As [`Inspected::unread`].
    pub unread: BTreeMap<RaftGroupId, SegmentCorruption>,
    /// What the journal shows of other groups.
    pub orphans: OrphanFrames,
    /// What the scan of the journal said.
    pub report: ScanReport,
}

/// What [`inspect`] found.
pub struct Inspected<B: IoBackend> {
    /// All groups, ascending.
    pub raft_groups: Vec<Rc<RaftGroupLog<B>>>,
    /// The first batch of a group that the journal refers to, and that is not there.
    pub unread: BTreeMap<RaftGroupId, SegmentCorruption>,
    /// What the journal shows of other groups.
    pub orphans: OrphanFrames,
    /// What the scan of the journal said.
    pub report: ScanReport,
}

impl ShardLogSpec {
    /// The journal's part of this.
    pub fn journal_spec(&self) -> JournalSpec {
        JournalSpec {
            dir: self.dir.join("journal"),
            file_bytes: self.journal_file_bytes,
            files: self.journal_files,
            write_bytes_max: WRITE_GROUP_BYTES_MAX,
            append_bytes_max: append_bytes_max(self.journal_file_bytes),
            directory_id: self.directory_id,
            shard: self.shard,
            mark_idle: Duration::from_millis(self.limits.mark_idle_ms),
        }
    }
}

/// The largest append that a journal of such files takes: a file holds two of them.
pub fn append_bytes_max(journal_file_bytes: u64) -> usize {
    let of_file = journal_file_bytes as usize / 2 - 64 * BLOCK_BYTES;
    of_file.min(BATCH_BYTES_HARD_MAX + WRITE_GROUP_BYTES_MAX / 2)
}

/// Recovers a shard. Damage is no error: the groups it hits come back read-only.
///
/// # Errors
/// What makes the whole shard unreadable: the journal's directory is missing, a format is newer, a read fails.
pub async fn recover<B: IoBackend>(
    backend: &B,
    spec: ShardLogSpec,
    replay: &mut impl Replay,
) -> Result<Recovered<B>> {
    let open_files = Rc::new(OpenFiles::new(spec.limits.open_segments_max));
    let budget =
        Rc::new(ReadBudget::new(spec.limits.read_bytes_in_flight_max, spec.limits.read_request_bytes));
    let ReplayResult { raft_groups: mut replaying, by_file, unread, orphans, report } =
        replay_journal(backend, &spec, &open_files, replay).await?;
    // A damaged group has no driver that would commit what only its journal has: else nothing ever checkpoints it,
    // and the journal could free no file behind it.
    for (&id, raft_group) in
        replaying.iter_mut().filter(|(_, raft_group)| raft_group.log.corrupt_range().is_some())
    {
        raft_group.apply_durable(id, replay)?;
        raft_group.discard_uncommitted();
    }
    let journal = Rc::new(Journal::open(backend, spec.journal_spec(), &report).await?);
    let logs = replaying.iter().map(|(&id, raft_group)| (id, raft_group.log.clone())).collect();
    let node_dir = spec.dir.parent().expect("a shard lies in a node's directory");
    let superblock = Superblock::read(backend, node_dir).await?;
    let has = |feature| superblock.as_ref().is_some_and(|(block, _)| block.has(feature));
    let log = ShardLog::assemble(backend.clone(), spec, journal, logs, by_file, budget, open_files);
    log.is_member.set(has(Feature::Cluster));
    if has(Feature::JournalBypass) {
        log.enable_bypass();
    }
    let mut raft_groups = Vec::with_capacity(replaying.len());
    for (_, raft_group) in replaying {
        log.adopt(&raft_group.log);
        raft_groups.push(raft_group.finish());
    }
    Ok(Recovered { log, raft_groups, unread, orphans, report })
}

/// What [`recover`] would find, without writing anything: for `check`. Holds in memory what the journal has and
/// the segments have not, and what it refers to: at most twice the journal's size.
///
/// # Errors
/// As [`recover`].
pub async fn inspect<B: IoBackend>(
    backend: &B,
    mut spec: ShardLogSpec,
    replay: &mut impl Replay,
) -> Result<Inspected<B>> {
    spec.limits.cache_bytes = usize::MAX;
    let open_files = Rc::new(OpenFiles::new(spec.limits.open_segments_max));
    let ReplayResult { raft_groups: mut replaying, unread, orphans, report, .. } =
        replay_journal(backend, &spec, &open_files, replay).await?;
    for (&id, raft_group) in &mut replaying {
        raft_group.apply_durable(id, replay)?;
    }
    let raft_groups = replaying.into_values().map(|raft_group| raft_group.log).collect();
    Ok(Inspected { raft_groups, unread, orphans, report })
}

struct ReplayResult<B: IoBackend> {
    raft_groups: BTreeMap<RaftGroupId, RaftGroupReplay<B>>,
    by_file: BTreeMap<u64, Vec<RaftGroupId>>,
    unread: BTreeMap<RaftGroupId, SegmentCorruption>,
    orphans: OrphanFrames,
    report: ScanReport,
}

async fn replay_journal<B: IoBackend>(
    backend: &B,
    spec: &ShardLogSpec,
    open_files: &Rc<OpenFiles<B>>,
    replay: &mut impl Replay,
) -> Result<ReplayResult<B>> {
    let journal_spec = spec.journal_spec();
    let mut checkpoint_scan = CheckpointScan::new(replay);
    journal::scan(backend, &journal_spec, &mut checkpoint_scan).await?;
    let checkpoints = checkpoint_scan.finish();
    let mut replayer = Replayer::new(backend.clone(), spec.clone(), open_files, checkpoints, replay)?;
    let report = journal::scan(backend, &journal_spec, &mut replayer).await?;
    replayer.assess_corruption(&report.corruption);
    let unread = replayer.assess_unreadable();
    for (&id, raft_group) in &replayer.raft_groups {
        raft_group.check_consistency(id);
    }
    Ok(ReplayResult {
        raft_groups: replayer.raft_groups,
        by_file: replayer.by_file,
        unread,
        orphans: replayer.orphans,
        report,
    })
}

#[cfg(test)]
mod tests;
