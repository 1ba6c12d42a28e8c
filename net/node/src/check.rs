//! `check`: what a stopped node's directory holds, and everything in it that is damaged, with file and position.
//! Reads only; memory is bounded by twice the journal's size.

use crate::backup::Label;
use crate::directory::{holds_no_node, lock, on_one_core, shard_spec};
use flumen_engine::metadata::{MetadataView, Partition, Replica, Topic};
use flumen_engine::{Inspected, inspect};
use flumen_io::{IoBackend, Lock, Machine};
use flumen_log::journal::ScanReport;
use flumen_log::segment::{ReadBudget, SegmentCorruption, VerifyVisitor};
use flumen_log::superblock::Superblock;
use flumen_log::{CorruptRange, RaftGroupLog};
use flumen_model::node::limits::Limits;
use flumen_model::{NodeId, Offset, PartitionNumber, RaftGroupId, Result, ShardId, TopicId};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// One partition as it was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionReport {
    /// The topic's name; empty when the metadata do not know it.
    pub topic: String,
    /// The topic's id.
    pub topic_id: TopicId,
    /// The partition's number.
    pub partition: PartitionNumber,
    /// Its group.
    pub raft_group: RaftGroupId,
    /// Its shard.
    pub shard: ShardId,
    /// The first offset that it still has.
    pub log_start: Offset,
    /// The offset behind the last record that is known to be committed. Records that were durable without that
    /// knowledge come back at the next start.
    pub end: Offset,
    /// Bytes of batches.
    pub bytes: u64,
    /// Acked data that is missing or cannot be served, in the journal or in its segments.
    pub corrupt: Option<CorruptRange>,
    /// Offset ranges, half open, that are damaged in its segments: a repair would give them up.
    pub lost: Vec<(Offset, Offset)>,
}

/// One damaged place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptionReport {
    /// The file.
    pub file: PathBuf,
    /// Where in it.
    pub position: u64,
    /// What is wrong, for a person.
    pub what: String,
    /// Whose it is: topic and partition, where that is known. The journal belongs to all of its shard.
    pub owner: Option<(String, PartitionNumber)>,
}

/// Everything that was found.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The filesystem is read-only, so that no lock was to be had: a node may write to it from elsewhere.
    pub unlocked: bool,
    /// What it says of itself, if it is a backup on which no node has run.
    pub backup: Option<Label>,
    /// Shards.
    pub shards: u16,
    /// Topics that the metadata know.
    pub topics: usize,
    /// Partitions, by group.
    pub partitions: Vec<PartitionReport>,
    /// Damage.
    pub corruption: Vec<CorruptionReport>,
    /// Bytes of intact journal writes.
    pub journal_bytes: u64,
    /// Frames in them.
    pub journal_frames: u64,
    /// Writes that a crash cut off, never acked: no damage.
    pub torn: usize,
}

/// Checks a directory on one core of a machine, which need not be able to write.
///
/// # Errors
/// A running node has the directory, it holds none, or it is of a newer format. Damage is no error.
pub fn check<M: Machine>(machine: M, data: PathBuf, limits: Limits) -> Result<Report> {
    on_one_core(machine, |backend| async move { check_directory(&backend, &data, &limits).await })
}

/// Checks a directory.
///
/// # Errors
/// As [`check`].
pub async fn check_directory<B: IoBackend>(backend: &B, data: &Path, limits: &Limits) -> Result<Report> {
    let lock = lock_if_writable(backend, data).await?;
    let (superblock, corrupt_copies) =
        Superblock::read(backend, data).await?.ok_or_else(|| holds_no_node(data))?;
    for name in corrupt_copies {
        tracing::warn!(copy = name, "a copy of the superblock is damaged: the next start writes it again");
    }
    let mut report = Report {
        unlocked: lock.is_none(),
        backup: Label::of(&superblock),
        shards: superblock.shards,
        ..Report::default()
    };
    let mut view = MetadataView::default();
    let node = superblock.member.as_ref().map_or(NodeId::FIRST, |member| member.node);
    for id in (0..superblock.shards).map(ShardId) {
        let found = inspect(backend, shard_spec(data, &superblock, id, limits)).await?;
        if id.0 == 0 {
            view = found.view.clone();
            report.topics = view.topic_count();
        }
        add_journal(&mut report, &found.report);
        let journal_dir = shard_spec(data, &superblock, id, limits).journal_spec().dir;
        add_partitions(backend, &mut report, &view, (node, id), found, limits, journal_dir).await;
    }
    report.partitions.sort_by_key(|partition| partition.raft_group);
    Ok(report)
}

/// Takes the directory's lock; none where no file can be written.
async fn lock_if_writable<B: IoBackend>(backend: &B, data: &Path) -> Result<Option<Lock>> {
    match backend.lock(&data.join("lock")).await {
        Ok(lock) => Ok(Some(lock)),
        Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => Ok(None),
        Err(_) => lock(backend, data).await.map(Some),
    }
}

fn add_journal(report: &mut Report, scan: &ScanReport) {
    report.journal_bytes += scan.bytes;
    report.journal_frames += scan.frames;
    report.torn += usize::from(scan.torn.is_some());
    for one in &scan.corruption {
        report.corruption.push(CorruptionReport {
            file: one.file.clone(),
            position: one.position,
            what: one.what.clone(),
            owner: None,
        });
    }
}

async fn add_partitions<B: IoBackend>(
    backend: &B,
    report: &mut Report,
    view: &MetadataView,
    (node, shard): (NodeId, ShardId),
    found: Inspected<B>,
    limits: &Limits,
    journal_dir: PathBuf,
) {
    let budget = ReadBudget::new(limits.read_bytes_in_flight_max, limits.read_request_bytes);
    for (topic, partition, replica) in view.partitions_of(node, shard) {
        let is_here = found.raft_groups.iter().any(|log| log.raft_group() == partition.raft_group);
        if let Some(lost) = found.traces.lost(partition.raft_group, replica.id, true).filter(|_| !is_here) {
            add_lost(report, topic, (partition, replica), &journal_dir, lost.end);
        }
    }
    for log in found.raft_groups.iter().filter(|log| !log.raft_group().is_state()) {
        // A topic that was deleted leaves groups behind until its shard has purged them.
        let Some((topic, _)) = view.partition(log.raft_group()) else { continue };
        let mut partition = partition_report(topic.name.as_str(), shard, log);
        if let Some(segments) = log.segments() {
            let owner = (partition.topic.clone(), partition.partition);
            let mut collector =
                Collector { owner, corruption: &mut report.corruption, lost: &mut partition.lost };
            segments.verify_from(backend, &budget, partition.log_start, &mut collector).await;
            found
                .unread
                .get(&log.raft_group())
                .into_iter()
                .for_each(|corruption| collector.on_corruption(corruption.clone()));
        }
        note_lost(&mut partition);
        add_known(report, &partition, &journal_dir);
        report.partitions.push(partition);
    }
}

/// A partition that the metadata know and of which the journal has no state.
fn add_lost(
    report: &mut Report,
    topic: &Topic,
    (partition, replica): (&Partition, &Replica),
    journal_dir: &Path,
    end: Offset,
) {
    let (name, raft_group) = (topic.name.to_string(), partition.raft_group);
    report.corruption.push(CorruptionReport {
        file: journal_dir.to_path_buf(),
        position: 0,
        what: format!("no file has a checkpoint of group {raft_group}: what the partition held is lost"),
        owner: Some((name.clone(), partition.number)),
    });
    report.partitions.push(PartitionReport {
        topic: name,
        topic_id: topic.id,
        partition: partition.number,
        raft_group,
        shard: replica.shard,
        log_start: Offset(0),
        end: Offset(0),
        bytes: 0,
        corrupt: Some(CorruptRange { from: Offset(0), to: end }),
        lost: Vec::new(),
    });
}

/// Damage that an earlier start found has a name too, when the place itself is gone meanwhile.
fn add_known(report: &mut Report, partition: &PartitionReport, journal_dir: &Path) {
    let Some(corrupt) = partition.corrupt else { return };
    let owner = Some((partition.topic.clone(), partition.partition));
    let is_named = report
        .corruption
        .iter()
        .any(|one| one.owner == owner || (one.owner.is_none() && one.file.starts_with(journal_dir)));
    if !is_named {
        let what = format!(
            "an earlier start found the partition damaged from offset {} on and marked it",
            corrupt.from
        );
        report.corruption.push(CorruptionReport {
            file: journal_dir.to_path_buf(),
            position: 0,
            what,
            owner,
        });
    }
}

fn partition_report<B: IoBackend>(topic: &str, shard: ShardId, log: &Rc<RaftGroupLog<B>>) -> PartitionReport {
    let state = log.state();
    PartitionReport {
        topic: topic.to_string(),
        topic_id: state.topic,
        partition: state.partition,
        raft_group: log.raft_group(),
        shard,
        log_start: state.log_start,
        end: state.next_offset,
        bytes: log.segments().map_or(0, |segments| segments.stored_bytes()),
        corrupt: state.corrupt_range,
        lost: Vec::new(),
    }
}

/// Damage in its segments names a partition as damaged, whether or not a reader has met it yet.
fn note_lost(partition: &mut PartitionReport) {
    let log_start = partition.log_start;
    let Some(&(from, _)) = partition.lost.iter().find(|(_, to)| *to > log_start) else { return };
    let from = from.max(log_start);
    let known = partition.corrupt.filter(|known| known.to > known.from);
    let from = partition.corrupt.map_or(from, |known| known.from.min(from));
    partition.corrupt = Some(CorruptRange { from, to: known.map_or(from, |known| known.to) });
}

/// What the check of one partition's segments finds.
struct Collector<'a> {
    owner: (String, PartitionNumber),
    corruption: &'a mut Vec<CorruptionReport>,
    lost: &'a mut Vec<(Offset, Offset)>,
}

impl VerifyVisitor for Collector<'_> {
    fn on_corruption(&mut self, corruption: SegmentCorruption) {
        let SegmentCorruption { file, position, what, .. } = corruption;
        self.corruption.push(CorruptionReport { file, position, what, owner: Some(self.owner.clone()) });
    }

    fn lost(&mut self, from: Offset, to: Offset) {
        self.lost.push((from, to));
    }
}
