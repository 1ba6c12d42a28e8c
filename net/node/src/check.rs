//! `flumen check`: reports the contents of a stopped node's data directory and all corruption in it, with
//! file and byte position. Read-only; memory use is bounded by twice the journal size.

use crate::backup::Label;
use crate::directory::{DataPaths, drive_ids, drives, start_counts};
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

/// The check result of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionReport {
    /// The topic's name; empty if it is not in the metadata.
    pub topic: String,
    /// The topic's id.
    pub topic_id: TopicId,
    /// The partition's number.
    pub partition: PartitionNumber,
    /// The partition's Raft group.
    pub raft_group: RaftGroupId,
    /// The shard that holds it.
    pub shard: ShardId,
    /// The log start offset.
    pub log_start: Offset,
    /// The offset after the last record that is known to be committed. Durable records beyond it are
    /// recovered at the next start.
    pub end: Offset,
    /// The total size of its batches.
    pub bytes: u64,
    /// Acked data that is missing or unreadable, in the journal or in the partition's segments.
    pub corrupt: Option<CorruptRange>,
    /// The corrupt offset ranges in its segments, half-open. A repair would discard them.
    pub lost: Vec<(Offset, Offset)>,
}

/// One instance of corruption.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptionReport {
    /// The file.
    pub file: PathBuf,
    /// The byte position in the file.
    pub position: u64,
    /// A description for the operator.
    pub what: String,
    /// The affected topic and partition, if known. A journal is shared by all partitions of its shard.
    pub owner: Option<(String, PartitionNumber)>,
}

/// The result of a check.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The filesystem is read-only, so the directory could not be locked. A node may be writing to it through
    /// another mount.
    pub unlocked: bool,
    /// The label, if the directory is a backup on which no node has run.
    pub backup: Option<Label>,
    /// The number of shards.
    pub shards: u16,
    /// The number of topics in the metadata.
    pub topics: usize,
    /// The partitions, ordered by Raft group.
    pub partitions: Vec<PartitionReport>,
    /// All corruption that was found.
    pub corruption: Vec<CorruptionReport>,
    /// Bytes of intact journal writes.
    pub journal_bytes: u64,
    /// The number of frames in the journal's writes.
    pub journal_frames: u64,
    /// Writes that were torn by a crash. They were never acked and are not corruption.
    pub torn: usize,
}

/// Checks a data directory on one core. The machine does not need write access.
///
/// # Errors
/// The directory is in use by a running node, holds no node, is an old copy, or has a newer format.
/// Corruption is reported, not an error.
pub fn check<M: Machine>(machine: M, data: DataPaths, limits: Limits) -> Result<Report> {
    on_one_core(machine, |backend| async move { check_directory(&backend, &data, &limits).await })
}

/// Checks a data directory.
///
/// # Errors
/// See [`check`].
pub async fn check_directory<B: IoBackend>(backend: &B, data: &DataPaths, limits: &Limits) -> Result<Report> {
    let lock = lock_if_writable(backend, data).await?;
    let (superblock, corrupt_copies) =
        Superblock::read(backend, data).await?.ok_or_else(|| holds_no_node(data))?;
    drives::verify(backend, data.all(), &superblock).await?;
    drive_ids::refuse_old(backend, data.all()).await?;
    start_counts::verify(backend, data.all()).await?;
    for name in corrupt_copies {
        tracing::warn!(copy = name, "a copy of the superblock is corrupt; the next start rewrites it");
    }
    let mut report = Report {
        unlocked: lock.is_none(),
        backup: Label::read(backend, data, &superblock).await?,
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

/// Locks the directory; `None` on a read-only filesystem.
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
        // A deleted topic's Raft groups remain until the shard has purged them.
        let Some((topic, _)) = view.partition(log.raft_group()) else { continue };
        let mut partition = partition_report(topic.name.as_str(), shard, log);
        if let Some(segments) = log.segments() {
            let owner = (partition.topic.clone(), partition.partition);
            let mut collector =
                Collector { owner, corruption: &mut report.corruption, lost: &mut partition.lost };
            segments.repairer().verify_from(backend, &budget, partition.log_start, &mut collector).await;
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

/// Reports a partition that is in the metadata but has no state in the journal.
fn add_lost(
    report: &mut Report,
    topic: &Topic,
    (partition, replica): (&Partition, &Replica),
    journal_dir: &Path,
    end: Offset,
) {
    let name = topic.name.to_string();
    let raft_group = partition.raft_group;
    report.corruption.push(CorruptionReport {
        file: journal_dir.to_path_buf(),
        position: 0,
        what: format!(
            "no journal file has a checkpoint of partition {name}/{}; its records are lost",
            partition.number
        ),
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

/// Reports corruption that an earlier start found, even if the corrupt bytes are gone by now.
fn add_known(report: &mut Report, partition: &PartitionReport, journal_dir: &Path) {
    let Some(corrupt) = partition.corrupt else { return };
    let owner = Some((partition.topic.clone(), partition.partition));
    let is_named = report
        .corruption
        .iter()
        .any(|one| one.owner == owner || (one.owner.is_none() && one.file.starts_with(journal_dir)));
    if !is_named {
        let what = format!(
            "an earlier start found corruption from offset {} on and marked the partition as corrupt",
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

/// Marks a partition as corrupt if its segments are, even if no consumer has read that range yet.
fn note_lost(partition: &mut PartitionReport) {
    let log_start = partition.log_start;
    let Some(&(from, _)) = partition.lost.iter().find(|(_, to)| *to > log_start) else { return };
    let from = from.max(log_start);
    let known = partition.corrupt.filter(|known| known.to > known.from);
    let from = partition.corrupt.map_or(from, |known| known.from.min(from));
    partition.corrupt = Some(CorruptRange { from, to: known.map_or(from, |known| known.to) });
}

/// Collects the corruption found in one partition's segments.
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
