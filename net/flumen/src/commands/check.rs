//! `flumen check`, `repair` and `finalize`, which work on a stopped node's data directory. The node crate
//! does the work; this file calls it and prints the results.

use crate::{logging, machine, owner};
use flumen_cli::args::node::{CheckArgs, FinalizeArgs, RepairArgs};
use flumen_cli::exit::Exit;
use flumen_cli::print::table::{Align, Table};
use flumen_cli::print::{OutputFormat, note, units};
use flumen_config::{Config, sizing};
use flumen_model::node::limits::Limits;
use flumen_model::{Code, Error, Offset, Result, UnixMillis};
use flumen_node::DataPaths;
use flumen_node::check::{CorruptionReport, PartitionReport, Report};
use serde::Serialize;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

/// The result of `flumen check`.
#[derive(Serialize)]
struct CheckResult {
    directory: PathBuf,
    ok: bool,
    shards: u16,
    topics: usize,
    journal_bytes: u64,
    journal_frames: u64,
    torn_writes: usize,
    partitions: Vec<PartitionResult>,
    corruptions: Vec<CorruptionResult>,
    backup: Option<BackupInfo>,
}

#[derive(Serialize)]
struct BackupInfo {
    /// `None` if the backup is unfinished.
    snapshot_time_ms: Option<i64>,
    partitions_missing: usize,
}

impl BackupInfo {
    fn is_complete(&self) -> bool {
        self.snapshot_time_ms.is_some() && self.partitions_missing == 0
    }

    fn text(&self) -> String {
        let missing = units::counted(self.partitions_missing as u64, "partition");
        match self.snapshot_time_ms.map(|ms| units::time(UnixMillis(ms))) {
            None => "UNFINISHED: the backup was interrupted; run `flumen backup` on it again".to_owned(),
            Some(moment) if self.is_complete() => format!("a backup as of {moment}"),
            Some(moment) => {
                format!("INCOMPLETE: a backup as of {moment}, which failed to copy {missing}; run it again")
            }
        }
    }
}

#[derive(Serialize)]
struct PartitionResult {
    topic: String,
    partition: u32,
    raft_group: u64,
    shard: u16,
    log_start: u64,
    end: u64,
    bytes: u64,
    corrupt_from: Option<u64>,
    corrupt_to: Option<u64>,
    /// The number of corrupt regions in its segments.
    corrupt_regions: usize,
    /// The offsets that a repair would discard from its segments.
    lost: Vec<Range>,
}

/// Offsets from `from` up to, but not including, `to`.
#[derive(Serialize)]
struct Range {
    from: u64,
    to: u64,
}

impl Range {
    fn all_of(ranges: &[(Offset, Offset)]) -> Vec<Range> {
        ranges.iter().map(|&(from, to)| Range { from: from.0, to: to.0 }).collect()
    }

    fn text(&self) -> String {
        match self.to - self.from {
            1 => format!("offset {}", self.from),
            _ => format!("offsets {} to {}", self.from, self.to - 1),
        }
    }
}

#[derive(Serialize)]
struct CorruptionResult {
    file: PathBuf,
    position: u64,
    description: String,
    /// The affected partition; `None` for the journal, which all partitions of a shard share.
    topic: Option<String>,
    partition: Option<u32>,
}

impl CheckResult {
    fn of(directory: &Path, report: Report) -> CheckResult {
        let partitions = report.partitions.iter().map(|one| PartitionResult::of(one, &report.corruption));
        let partitions: Vec<PartitionResult> = partitions.collect();
        let corruptions = report.corruption.into_iter();
        let corruptions: Vec<CorruptionResult> = corruptions
            .map(|one| {
                let (topic, partition) = one.owner.map(|(topic, number)| (topic, number.0)).unzip();
                CorruptionResult {
                    file: one.file,
                    position: one.position,
                    description: one.what,
                    topic,
                    partition,
                }
            })
            .collect();
        let backup = report.backup.map(|label| BackupInfo {
            snapshot_time_ms: label.moment.map(|moment| moment.0),
            partitions_missing: label.missing,
        });
        CheckResult {
            directory: directory.to_path_buf(),
            ok: corruptions.is_empty()
                && partitions.iter().all(|partition| partition.corrupt_from.is_none())
                && backup.as_ref().is_none_or(BackupInfo::is_complete),
            shards: report.shards,
            topics: report.topics,
            journal_bytes: report.journal_bytes,
            journal_frames: report.journal_frames,
            torn_writes: report.torn,
            partitions,
            corruptions,
            backup,
        }
    }

    fn text(&self) -> String {
        let mut text = String::new();
        let _ = writeln!(
            text,
            "{}: {}, {}, {}; journal {} in {}",
            self.directory.display(),
            units::counted(self.shards.into(), "shard"),
            units::counted(self.topics as u64, "topic"),
            units::counted(self.partitions.len() as u64, "partition"),
            units::bytes(self.journal_bytes),
            units::counted(self.journal_frames, "frame"),
        );
        if self.torn_writes > 0 {
            let writes = units::counted(self.torn_writes as u64, "write");
            let _ = writeln!(text, "{writes} torn by a crash and never acknowledged; this is not corruption");
        }
        if !self.partitions.is_empty() {
            let _ = write!(text, "\n{}", self.table());
        }
        for one in &self.corruptions {
            let _ = writeln!(text, "\n{} at byte {}: {}", one.file.display(), one.position, one.description);
            if let (Some(topic), Some(partition)) = (&one.topic, one.partition) {
                let _ = writeln!(text, "  of {topic}/{partition}");
            }
        }
        if let Some(backup) = &self.backup {
            let _ = writeln!(text, "\n{}", backup.text());
        }
        let _ = match self.ok {
            true => writeln!(text, "\nok: all checksums match"),
            false
                if self.corruptions.is_empty()
                    && self.partitions.iter().all(|one| one.corrupt_from.is_none()) =>
            {
                Ok(())
            }
            false => writeln!(
                text,
                "\nCORRUPT: restore from another copy (docs/recovery.md); `flumen repair --help` is the last resort"
            ),
        };
        text
    }

    fn table(&self) -> Table {
        let mut table = Table::new(&[
            ("TOPIC", Align::Left),
            ("PARTITION", Align::Right),
            ("LOG START", Align::Right),
            ("END", Align::Right),
            ("BYTES", Align::Right),
            ("STATE", Align::Left),
        ]);
        for partition in &self.partitions {
            table.row([
                partition.topic.clone(),
                partition.partition.to_string(),
                partition.log_start.to_string(),
                partition.end.to_string(),
                units::bytes(partition.bytes),
                partition.state(),
            ]);
        }
        table
    }
}

impl PartitionResult {
    /// The cell in the STATE column.
    fn state(&self) -> String {
        match (self.corrupt_from, self.corrupt_to) {
            (Some(from), Some(to)) if to > from => format!("corrupt: offsets {from} to {}", to - 1),
            (Some(_), _) if !self.lost.is_empty() => {
                let first: Vec<String> = self.lost.iter().take(2).map(Range::text).collect();
                let more = if self.lost.len() > 2 { " and more" } else { "" };
                format!("corrupt: {}{more}", first.join(", "))
            }
            (Some(from), _) => format!("corrupt from offset {from}"),
            _ if self.corrupt_regions > 0 => {
                let regions = units::counted(self.corrupt_regions as u64, "region");
                format!("corrupt: {regions} in its segments")
            }
            _ => "ok".to_owned(),
        }
    }

    fn of(report: &PartitionReport, corruptions: &[CorruptionReport]) -> PartitionResult {
        let owner = Some((report.topic.clone(), report.partition));
        let is_in_partition = |one: &&CorruptionReport| one.owner == owner;
        PartitionResult {
            topic: report.topic.clone(),
            partition: report.partition.0,
            raft_group: report.raft_group.0,
            shard: report.shard.0,
            log_start: report.log_start.0,
            end: report.end.0,
            bytes: report.bytes,
            corrupt_from: report.corrupt.map(|corrupt| corrupt.from.0),
            corrupt_to: report.corrupt.map(|corrupt| corrupt.to.0),
            corrupt_regions: corruptions.iter().filter(is_in_partition).count(),
            lost: Range::all_of(&report.lost),
        }
    }
}

/// Rejects a path that is not a directory, which would otherwise be reported as a disk failure.
fn directory(path: &Path) -> Result<&Path> {
    match path.is_dir() {
        true => Ok(path),
        false => {
            let message = format!("{} is not a directory; specify a node's data directory", path.display());
            Err(Error::new(Code::InvalidRequest, message))
        }
    }
}

fn directories(paths: &[PathBuf]) -> Result<DataPaths> {
    let paths = flumen_config::split_directories(paths);
    DataPaths::new(paths.iter().map(|path| directory(path).map(Path::to_path_buf)).collect::<Result<_>>()?)
}

/// `flumen check`
pub(crate) fn check(args: &CheckArgs, output: OutputFormat) -> Result<Exit> {
    let path = &directories(&args.directories)?;
    let report = flumen_real_node::check(machine::for_tool(true)?, path.clone(), Limits::production())?;
    if report.unlocked {
        note(&format!(
            "failed to lock {} because its filesystem is read-only; the results may be wrong if a node \
             writes to it through another mount",
            path.display()
        ));
    }
    let result = CheckResult::of(path, report);
    output.print(&result, CheckResult::text);
    Ok(if result.ok { Exit::Ok } else { Exit::Corrupt })
}

/// The result of `flumen repair`.
#[derive(Serialize, Default)]
struct RepairResult {
    directory: PathBuf,
    accepted: Vec<String>,
    /// The offsets discarded from each partition.
    lost: Vec<LostRange>,
    transactions_in_doubt: Vec<InDoubtResult>,
}

/// The remaining records of a transaction whose marker may have been discarded.
#[derive(Serialize)]
struct InDoubtResult {
    topic: String,
    partition: u32,
    producer_id: i64,
    records: u64,
    #[serde(flatten)]
    range: Range,
}

impl InDoubtResult {
    fn text(&self) -> String {
        format!(
            "warning: {}/{}: a transaction of producer {} may have lost its abort marker; consumers now get \
             its {} at {} as committed; check them, or restore a backup\n",
            self.topic,
            self.partition,
            self.producer_id,
            units::counted(self.records, "record"),
            self.range.text()
        )
    }
}

/// A range of discarded records.
#[derive(Serialize)]
struct LostRange {
    topic: String,
    partition: u32,
    #[serde(flatten)]
    range: Range,
}

impl RepairResult {
    fn text(&self) -> String {
        let line = |name: &String| {
            format!("{name}: discarded the corrupt records; the remaining ones are served again\n")
        };
        let lost =
            |one: &LostRange| format!("  {}/{}: {} lost\n", one.topic, one.partition, one.range.text());
        self.accepted
            .iter()
            .map(line)
            .chain(self.lost.iter().map(lost))
            .chain(self.transactions_in_doubt.iter().map(InDoubtResult::text))
            .collect()
    }
}

/// `flumen repair`
pub(crate) fn repair(args: &RepairArgs, output: OutputFormat) -> Result<Exit> {
    let path = &directories(&args.directories)?;
    logging::start_default()?;
    owner::create_files_as_owner_of(path);
    // The default thresholds would call a small disk full.
    let sized =
        sizing::limits(&Config { data: path.clone(), ..Config::default() }, machine::read_superblock)?;
    let Limits { disk_warn_bytes, disk_refuse_bytes, disk_reserve_bytes, .. } = sized;
    let mut repaired = RepairResult { directory: path.to_path_buf(), ..RepairResult::default() };
    let result = args.accept_loss.iter().try_for_each(|lost| {
        let name = format!("{}/{}", lost.topic, lost.partition);
        let partition = lost.partition.0;
        let machine = machine::for_tool(false)?;
        let topic = lost.topic.clone();
        let limits =
            Limits { disk_warn_bytes, disk_refuse_bytes, disk_reserve_bytes, ..Limits::production() };
        let outcome = flumen_real_node::accept_loss(machine, path.clone(), limits, topic, lost.partition)
            .inspect_err(|_| note(&format!("failed to repair {name}")))?;
        repaired.accepted.push(name);
        let ranges = Range::all_of(&outcome.lost).into_iter();
        repaired.lost.extend(ranges.map(|range| LostRange { topic: lost.topic.clone(), partition, range }));
        repaired.transactions_in_doubt.extend(outcome.in_doubt.iter().map(|one| InDoubtResult {
            topic: lost.topic.clone(),
            partition,
            producer_id: one.producer.0,
            records: one.records,
            range: Range { from: one.from.0, to: one.to.0 },
        }));
        Ok(())
    });
    // The partitions before a failed one stay repaired, and no later run would report them.
    if !repaired.accepted.is_empty() {
        output.print(&repaired, RepairResult::text);
    }
    result.map(|()| Exit::Ok)
}

/// The result of `flumen finalize`.
#[derive(Serialize)]
struct FinalizeResult {
    directory: PathBuf,
    changed: bool,
    level: String,
}

/// `flumen finalize`
pub(crate) fn finalize(args: &FinalizeArgs, output: OutputFormat) -> Result<()> {
    let directory = directory(&args.directory)?.to_path_buf();
    owner::create_files_as_owner_of(&directory);
    let changed = flumen_real_node::finalize(machine::for_tool(false)?, directory.clone())?;
    let level = flumen_model::node::features::Level::NEWEST.to_string();
    output.print(&FinalizeResult { directory, changed, level }, |done| {
        let what = match done.changed {
            true => format!(
                "raised the release level to {}; earlier releases can no longer open the directory",
                done.level
            ),
            false => format!("nothing to do: the release level is already {}", done.level),
        };
        format!("{}: {what}\n", done.directory.display())
    });
    Ok(())
}
