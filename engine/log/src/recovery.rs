//! Recovery: rebuilds a shard's Raft groups from the journal and the segments, after a clean shutdown or a
//! crash.
//!
//! It makes two passes over the journal. The first finds each Raft group's newest checkpoint, and the second
//! replays the later frames in journal order. The second pass also reads the batches that bypassed the
//! journal, which are capped at the journal's size. So recovery reads up to three times the journal's size,
//! however much is stored.
//!
//! Only a torn tail is discarded. Missing acknowledged data is reported.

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
use flumen_model::{Code, Error, Offset, RaftGroupId, Result};
use flumen_replication::{Entry, Restored};
use raft_group_replay::RaftGroupReplay;
use replayer::Replayer;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

pub use orphans::{LostState, OrphanFrames};

/// The engine's callbacks during recovery, which rebuild the state machines as frames are replayed.
pub trait Replay {
    /// Restores a Raft group from its checkpoint, which covers all entries up to its applied index.
    fn restore(&mut self, raft_group: RaftGroupId, state: &RaftGroupState) -> Result<()>;
    /// Applies the next committed entry after the checkpoint. Returns the new log start offset if the entry
    /// advances it.
    fn apply(&mut self, raft_group: RaftGroupId, entry: &Entry) -> Result<Option<Offset>>;
    /// The log start offset that an entry requests, if any, whether or not it is committed. Has no side
    /// effects.
    fn log_start(&self, raft_group: RaftGroupId, entry: &Entry) -> Option<Offset>;
}

/// One recovered Raft group.
pub struct RecoveredRaftGroup<B: IoBackend> {
    /// Its log. Replayed batches were flushed to segments only as needed to stay within the cache size.
    pub log: Rc<RaftGroupLog<B>>,
    /// The initial state of the Raft driver; `None` if the replica is corrupt, since it must then neither
    /// lead nor vote.
    pub restored: Option<Restored>,
}

/// The result of [`recover`].
pub struct Recovered<B: IoBackend> {
    /// The log, ready to run.
    pub log: Rc<ShardLog<B>>,
    /// All Raft groups, by ascending id.
    pub raft_groups: Vec<RecoveredRaftGroup<B>>,
    /// As [`Inspected::unread`].
    pub unread: BTreeMap<RaftGroupId, SegmentCorruption>,
    /// The journal's evidence of Raft groups without a checkpoint.
    pub orphans: OrphanFrames,
    /// The report of the journal scan.
    pub report: ScanReport,
}

/// The result of [`inspect`].
pub struct Inspected<B: IoBackend> {
    /// All Raft groups, by ascending id.
    pub raft_groups: Vec<Rc<RaftGroupLog<B>>>,
    /// For each affected Raft group, the first batch that bypassed the journal and cannot be read from its
    /// segment.
    pub unread: BTreeMap<RaftGroupId, SegmentCorruption>,
    /// The journal's evidence of Raft groups without a checkpoint.
    pub orphans: OrphanFrames,
    /// The report of the journal scan.
    pub report: ScanReport,
}

impl ShardLogSpec {
    /// The configuration of the shard's journal.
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

/// The largest append for journal files of this size. A file must hold two of them.
pub fn append_bytes_max(journal_file_bytes: u64) -> usize {
    let of_file = journal_file_bytes as usize / 2 - 64 * BLOCK_BYTES;
    of_file.min(BATCH_BYTES_HARD_MAX + WRITE_GROUP_BYTES_MAX / 2)
}

/// Recovers a shard. Corruption is not an error: the affected Raft groups come back read-only.
///
/// # Errors
/// The whole shard is unreadable: the journal directory is missing, a format is too new, or a read fails.
pub async fn recover<B: IoBackend>(
    backend: &B,
    spec: ShardLogSpec,
    replay: &mut impl Replay,
) -> Result<Recovered<B>> {
    let open_files = Rc::new(OpenFiles::new(spec.limits.open_segments_max));
    let budget =
        Rc::new(ReadBudget::new(spec.limits.read_bytes_in_flight_max, spec.limits.read_request_bytes));
    let ReplayResult { raft_groups: mut replayed, by_file, unread, orphans, report } =
        replay_journal(backend, &spec, spec.journal_spec(), &open_files, replay).await?;
    // A corrupt replica has no Raft driver to commit the entries that are only in the journal. Unless they
    // are applied or discarded here, no checkpoint would cover them, and the journal could not free their
    // file or any later one.
    for (&id, raft_group) in
        replayed.iter_mut().filter(|(_, raft_group)| raft_group.log.corrupt_range().is_some())
    {
        raft_group.apply_durable(id, replay)?;
        raft_group.discard_uncommitted();
    }
    let journal = Rc::new(Journal::open(backend, spec.journal_spec(), &report).await?);
    let logs = replayed.iter().map(|(&id, raft_group)| (id, raft_group.log.clone())).collect();
    let superblock = Superblock::read(backend, &spec.superblock_dir).await?;
    let has = |feature| superblock.as_ref().is_some_and(|(block, _)| block.has(feature));
    let log = ShardLog::assemble(backend.clone(), spec, journal, logs, by_file, budget, open_files);
    log.is_member.set(has(Feature::Cluster));
    log.has_term_ids.set(has(Feature::TermIds));
    if has(Feature::JournalBypass) {
        log.enable_bypass();
    }
    let mut raft_groups = Vec::with_capacity(replayed.len());
    for (_, raft_group) in replayed {
        log.adopt(&raft_group.log);
        raft_groups.push(raft_group.finish());
    }
    Ok(Recovered { log, raft_groups, unread, orphans, report })
}

/// The empty log of a shard whose drive has failed. It must get no Raft group.
pub fn offline<B: IoBackend>(backend: &B, spec: ShardLogSpec) -> Recovered<B> {
    let open_files = Rc::new(OpenFiles::new(spec.limits.open_segments_max));
    let budget =
        Rc::new(ReadBudget::new(spec.limits.read_bytes_in_flight_max, spec.limits.read_request_bytes));
    let journal = Rc::new(Journal::offline(backend, spec.journal_spec()));
    let (logs, by_file, raft_groups, unread, orphans, report) = Default::default();
    let log = ShardLog::assemble(backend.clone(), spec, journal, logs, by_file, budget, open_files);
    Recovered { log, raft_groups, unread, orphans, report }
}

/// Recovers a shard of a backup, and continues in a new [staged](journal::staged) journal. The caller must
/// checkpoint every Raft group that it wants to keep.
///
/// # Errors
/// As [`recover`].
pub async fn recover_staged<B: IoBackend>(
    backend: &B,
    spec: ShardLogSpec,
    replay: &mut impl Replay,
) -> Result<Rc<ShardLog<B>>> {
    let open_files = Rc::new(OpenFiles::new(spec.limits.open_segments_max));
    let budget =
        Rc::new(ReadBudget::new(spec.limits.read_bytes_in_flight_max, spec.limits.read_request_bytes));
    let replayed =
        replay_journal(backend, &spec, spec.journal_spec(), &open_files, replay).await?.raft_groups;
    let logs: BTreeMap<_, _> = replayed.into_iter().map(|(id, raft_group)| (id, raft_group.log)).collect();
    logs.values().for_each(|log| log.forget_journal());
    let staged = journal::staged::create(backend, &spec.journal_spec()).await?;
    let report = journal::scan(backend, &staged, &mut CheckpointScan::new(replay)).await?;
    let journal = Rc::new(Journal::open(backend, staged, &report).await?);
    Ok(ShardLog::assemble(backend.clone(), spec, journal, logs, BTreeMap::new(), budget, open_files))
}

/// Like [`recover`], but writes nothing; for `flumen check`. It keeps in memory the batches that are only in
/// the journal and those that bypassed it: at most twice the journal's size.
///
/// # Errors
/// As [`recover`].
pub async fn inspect<B: IoBackend>(
    backend: &B,
    mut spec: ShardLogSpec,
    replay: &mut impl Replay,
) -> Result<Inspected<B>> {
    spec.limits.cache_bytes = usize::MAX;
    let journal_spec = journal::staged::committed(backend, &spec).await?;
    let open_files = Rc::new(OpenFiles::new(spec.limits.open_segments_max));
    let ReplayResult { raft_groups: mut replayed, unread, orphans, report, .. } =
        replay_journal(backend, &spec, journal_spec, &open_files, replay).await?;
    for (&id, raft_group) in &mut replayed {
        raft_group.apply_durable(id, replay)?;
    }
    let raft_groups = replayed.into_values().map(|raft_group| raft_group.log).collect();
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
    journal_spec: JournalSpec,
    open_files: &Rc<OpenFiles<B>>,
    replay: &mut impl Replay,
) -> Result<ReplayResult<B>> {
    let mut checkpoint_scan = CheckpointScan::new(replay);
    // Only the visitor fails with `Unsupported`. The scan's own errors already have a path.
    journal::scan(backend, &journal_spec, &mut checkpoint_scan)
        .await
        .map_err(|error| if error.code == Code::Unsupported { failed_in(spec, error) } else { error })?;
    let checkpoints = checkpoint_scan.finish();
    let mut replayer = Replayer::new(backend.clone(), spec.clone(), open_files, checkpoints, replay)
        .map_err(|error| failed_in(spec, error))?;
    let report = journal::scan(backend, &journal_spec, &mut replayer).await?;
    replayer.assess_corruption(&report.corruption);
    let unread = replayer.assess_unreadable();
    for raft_group in replayer.raft_groups.values() {
        raft_group.check_consistency(&journal_spec.dir);
    }
    Ok(ReplayResult {
        raft_groups: replayer.raft_groups,
        by_file: replayer.by_file,
        unread,
        orphans: replayer.orphans,
        report,
    })
}

/// Adds the shard's directory to an error about a Raft group, whose topic name recovery cannot know yet.
fn failed_in(spec: &ShardLogSpec, error: Error) -> Error {
    Error::new(error.code, format!("failed to recover {}: {error}", spec.dir.display()))
}

#[cfg(test)]
mod tests;
