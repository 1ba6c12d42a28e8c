//! The nodes of `flumen bench cluster`: the command that starts one, and a reader for a stopped node's
//! records.

use crate::machine;
use flumen_bench::cluster::{Member, Members};
use flumen_model::node::limits::Limits;
use flumen_model::{Code, Error, Result};
use flumen_node::DataPaths;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::sync_channel;
use std::thread;

/// The capacity of the channel from the reader thread, in reads.
const RUNS_MAX: usize = 8;

/// Runs this program as the nodes of a cluster.
pub(super) struct Processes {
    pub(super) program: PathBuf,
    pub(super) journal_mib: u32,
    /// The I/O backend; `None` means `auto`.
    pub(super) backend: Option<String>,
}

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
        command.args(self.backend.iter().flat_map(|backend| ["--io-backend", backend]));
        let initial_cluster: Vec<String> =
            member.form.iter().map(|(number, at)| format!("{number}={at}")).collect();
        let join: Vec<String> = member.join.iter().map(ToString::to_string).collect();
        if !initial_cluster.is_empty() {
            command.args([
                "--node",
                &member.number.to_string(),
                "--initial-cluster",
                &initial_cluster.join(","),
            ]);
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
        let machine = machine::for_tool(true)?;
        let data = DataPaths::new(member.directories().cloned().collect())?;
        let (sender, receiver) = sync_channel(RUNS_MAX);
        let reading = thread::spawn(move || flumen_real_node::send_stored_batches(machine, data, sender));
        for stored in receiver {
            visit(&stored.topic, stored.partition.0, &stored.batches);
        }
        reading.join().map_err(|_| Error::new(Code::LogFailed, "the data directory reader panicked"))?
    }
}
