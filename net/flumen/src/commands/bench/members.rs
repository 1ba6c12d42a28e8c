//! The nodes of `flumen bench cluster`: the command that starts one, and a reader for a stopped node's
//! records.

use crate::machine;
use bytes::Bytes;
use flumen_bench::cluster::{Member, Members};
use flumen_engine::inspect;
use flumen_engine::metadata::MetadataView;
use flumen_io::{IoBackend, Machine};
use flumen_log::segment::ReadBudget;
use flumen_log::superblock::Superblock;
use flumen_model::batch::Batches;
use flumen_model::node::limits::Limits;
use flumen_model::{Code, Error, Result, ShardId};
use flumen_node::{DataPaths, shard_spec};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

/// Bytes of batches per read.
const RUN_BYTES: usize = 1 << 20;
/// The capacity of the channel from the reader thread, in reads.
const RUNS_MAX: usize = 8;

/// Runs this program as the nodes of a cluster.
pub(super) struct Processes {
    pub(super) program: PathBuf,
    pub(super) journal_mib: u32,
    /// The I/O backend; `None` means `auto`.
    pub(super) backend: Option<String>,
}

/// A sequence of whole batches, with its topic and partition.
type Run = (String, u32, Bytes);

impl Members for Processes {
    fn start(&self, member: &Member) -> Command {
        let mut command = Command::new(&self.program);
        command.args(["start", "--shards", &member.shards.to_string(), "--log-level", "info"]);
        command.arg("--set").arg(format!("journal_bytes={}MiB", self.journal_mib));
        // The nodes share the machine with the load generator, so they must not spin.
        command.args(["--set", "spin_us=0"]);
        // They also share its disk, on which each would reserve 1 GiB.
        command.arg("--set").arg(format!("limits.disk_reserve_bytes={}", Limits::small().disk_reserve_bytes));
        // The catch-up benchmark must be able to exceed the cache.
        command.arg("--set").arg(format!("cache_bytes={}", Limits::production().cache_bytes));
        // The released flag names, because `bench cluster --previous` passes these arguments to an older binary.
        command.args(self.backend.iter().flat_map(|backend| ["--host", backend]));
        let initial_cluster: Vec<String> =
            member.form.iter().map(|(number, at)| format!("{number}={at}")).collect();
        let join: Vec<String> = member.join.iter().map(ToString::to_string).collect();
        if !initial_cluster.is_empty() {
            command.args(["--node", &member.number.to_string(), "--form", &initial_cluster.join(",")]);
        } else if !join.is_empty() {
            command.args(["--join", &join.join(",")]);
        }
        command.args(member.settings.iter().flat_map(|setting| ["--set", setting]));
        let listeners = [("--native", member.native), ("--kafka", member.kafka), ("--peer", member.peer)];
        command.args(listeners.iter().flat_map(|(flag, at)| [flag.to_string(), at.to_string()]));
        command.args(member.directories().flat_map(|path| [Path::new("--data"), path]));
        command
    }

    fn read(&self, member: &Member, visit: &mut dyn FnMut(&str, u32, &[u8])) -> Result<()> {
        let (machine, data) =
            (machine::for_tool(true)?, DataPaths::new(member.directories().cloned().collect())?);
        let (sender, receiver) = sync_channel(RUNS_MAX);
        let main = move |backend| async move {
            if let Err(error) = send_batches(&backend, &data, &sender).await {
                let _ = sender.send(Err(error));
            }
        };
        let reading = thread::spawn(move || machine.run(vec![main]));
        for run in receiver {
            let (topic, partition, batches): Run = run?;
            visit(&topic, partition, &batches);
        }
        let result =
            reading.join().map_err(|_| Error::new(Code::LogFailed, "the data directory reader panicked"))?;
        result.map_err(|error| Error::new(Code::LogFailed, format!("the I/O backend failed: {error}")))
    }
}

/// Reads every partition in a data directory, from the log start offset to the high watermark.
async fn send_batches<B: IoBackend>(
    backend: &B,
    data: &DataPaths,
    sender: &SyncSender<Result<Run>>,
) -> Result<()> {
    let not_a_data_directory =
        || Error::new(Code::InvalidRequest, format!("{} is not a data directory", data.display()));
    let (superblock, _) = Superblock::read(backend, data).await?.ok_or_else(not_a_data_directory)?;
    let limits = Limits::production();
    let budget = ReadBudget::new(limits.read_bytes_in_flight_max, limits.read_request_bytes);
    let mut view = MetadataView::default();
    for shard in (0..superblock.shards).map(ShardId) {
        let found = inspect(backend, shard_spec(data, &superblock, shard, &limits)).await?;
        if shard.0 == 0 {
            view = found.view.clone();
        }
        for log in &found.raft_groups {
            let (Some((topic, partition)), Some(segments)) =
                (view.partition(log.raft_group()), log.segments())
            else {
                continue;
            };
            let (mut from, end) = (log.log_start(), log.high_watermark());
            while from < end {
                let runs = segments.read(backend, &budget, from, end, RUN_BYTES).await?;
                let last = runs.last().and_then(|run| Batches::new(run).last());
                let Some(last) = last else { break };
                from = last.next_offset();
                for run in runs {
                    // The receiver may have stopped.
                    let _ = sender.send(Ok((topic.name.to_string(), partition.number.0, run)));
                }
            }
        }
    }
    Ok(())
}
