//! `flumen bench cluster`: fault injection against three real node processes, under a load of Kafka and
//! native clients. A checker reports `0 anomalies` or shows the evidence.
//!
//! ```text
//!  injector ── kill, pause, terminate, start ──► nodes 1 2 3 ◄── proxies that can block ──► each other
//!      │ phase                                       ▲
//!      └──► clients: writers, readers, a group ──────┘ ── sent, acked, read ──► checker ──► anomalies
//! ```
//! Replicas are compared on disk. At the end the nodes are stopped, and every batch on each is compared with
//! what was acknowledged and read. That needs no leadership changes, and no node can respond for another.

mod checker;
mod context;
mod drive_faults;
mod failover;
mod faults;
mod findings;
mod fleet;
mod growth;
mod layout;
mod ledger;
mod link;
mod load;
mod native;
mod node_status;
mod offsets;
mod pauses;
mod proxy;
mod reader;
mod record_id;
mod releases;
mod report;
mod routes;
mod small_disk;
mod spans;
mod three_nodes;
mod transfers;
mod writer;

pub(crate) use failover::Failover;
pub use findings::{Anomaly, Kind};
pub use report::Report;
pub(crate) use three_nodes::{Setup, ThreeNodes};

use crate::args::Common;
use crate::baseline::scratch::ScratchDir;
use crate::error::failed;
use crate::report::progress::Progress;
use checker::{Event, Reader};
use context::{Phase, RunContext, Workload};
use drive_faults::FaultyDisks;
use faults::{Fault, FaultInjector};
use fleet::Fleet;
use flumen_io::rng::Rng;
use flumen_model::error::{Code, Error, Result};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use transfers::Transfers;

const NODES: usize = 3;
const WORKLOAD: Workload = Workload {
    topics: &[("orders", 4), ("payments", 2)],
    writers: 2,
    native_writers: 1,
    burst_every: Duration::from_millis(40),
};
/// Shards of each node.
const SHARDS: u16 = 2;
/// How many times a lagging replica is compared, and how long it gets to catch up in between.
const ATTEMPTS_MAX: usize = 5;
const CATCH_UP: Duration = Duration::from_secs(3);

/// One node of a cluster.
#[derive(Clone, Debug)]
pub struct Member {
    /// Its node id (from 1) if it is an initial member; otherwise its machine's number.
    pub number: u32,
    /// Its data directory, initially empty.
    pub data: PathBuf,
    /// Its second data directory, if it has one.
    pub second_drive: Option<PathBuf>,
    /// Its native protocol listener.
    pub native: SocketAddr,
    /// Its Kafka listener.
    pub kafka: SocketAddr,
    /// Its peer listener. Other nodes may connect through a proxy instead.
    pub peer: SocketAddr,
    /// The initial cluster members, as node id and peer address. Empty for a node that starts alone or joins.
    pub form: Vec<(u32, SocketAddr)>,
    /// Peer addresses of the cluster that it joins.
    pub join: Vec<SocketAddr>,
    /// Extra settings, each as `key=value`.
    pub settings: &'static [&'static str],
    /// How many shards it has.
    pub shards: u16,
}

impl Member {
    /// All its data directories.
    pub fn directories(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.data].into_iter().chain(&self.second_drive)
    }
}

/// Provided by the binary: starts a node and reads its data directory.
pub trait Members: Send + Sync {
    /// The command that starts a node.
    fn start(&self, member: &Member) -> Command;

    /// Passes all committed batches in a stopped node's directory to `take`, in offset order: topic,
    /// partition and a run of whole batches.
    fn read(&self, member: &Member, take: &mut dyn FnMut(&str, u32, &[u8])) -> Result<()>;
}

/// How a cluster starts.
#[derive(Clone, Copy, Debug)]
pub enum Origin<'a> {
    /// Three nodes.
    Formed,
    /// Three nodes that run the binary of an earlier release.
    Earlier(&'a Path),
    /// One node; others join, leave and die.
    Alone,
}

/// Runs a cluster through one fault per round and returns the report.
pub fn run(common: &Common, seed: u64, origin: Origin<'_>, members: &Arc<dyn Members>) -> Result<Report> {
    if common.html.is_some() || common.server.is_some() {
        let text = "bench cluster starts its own nodes and has no HTML report; omit --html and --server";
        return Err(Error::new(Code::InvalidSetting, text));
    }
    let mut faults = Fault::named(&common.only, origin)?;
    ScratchDir::go_with_signals(&common.dir)?;
    let dir = ScratchDir::create(&common.dir)?;
    let progress = Progress::new(1, common.rounds.into(), common.json_only);
    progress.line(&format!("seed {seed}: the nodes are in {}", dir.path().display()));
    let mut rng = Rng::new(seed);
    let mut report = Report::new(common, seed);
    let disks = FaultyDisks::mount(dir.path(), &faults, rng.index(NODES)).unwrap_or_else(|why| {
        for fault in faults.extract_if(.., |fault| fault.needs_mount()) {
            let text = format!("left out: {}: {}", fault.name(), why.message);
            progress.line(&text);
            report.left_out.push(text);
        }
        FaultyDisks::default()
    });
    if faults.is_empty() {
        return Err(Error::new(
            Code::Unsupported,
            format!("no fault to inject: {}", report.left_out.join(", ")),
        ));
    }
    let (context, mut injector) = set_up(dir.path(), (members, origin), WORKLOAD, disks, &mut rng)?;
    let load = begin_load(&context, rng.fork())?;
    // Wait for the topics and their first records.
    let result = injector.wait_until_healthy().and_then(|()| {
        let transfers = Transfers::begin(&context, &mut Rng::new(seed))?;
        inject_faults(&mut injector, &faults, common, &progress, &mut report)?;
        progress.set_message("auditing the transfers, also in a backup".to_owned());
        report.transfers_committed = transfers.finish(dir.path(), members)?;
        Ok(())
    });
    progress.set_message("reading everything".to_owned());
    // After a failure the clients stop at once. Otherwise they finish writing and read everything again.
    context.phase.send_replace(if result.is_ok() { Phase::Finish } else { Phase::Over });
    let loaded = wait_for(load, &mut injector);
    let result = loaded.and(result).and_then(|()| compare_replicas(&mut injector, members, &progress));
    if let Err(error) = result {
        // A node's misbehavior is an anomaly. A failure of the benchmark itself is an error.
        let kind = match error.code {
            Code::Closed => Kind::Fell,
            Code::Timeout => Kind::Stuck,
            _ => return Err(error),
        };
        context.report_anomaly(kind, "the cluster", error.message);
    }
    drop(injector);
    drop(progress);
    report.add_findings(&context);
    if !report.is_clean() {
        report.kept = Some(dir.keep());
    }
    Ok(report)
}

/// Starts the nodes and the proxies between them.
fn set_up(
    dir: &Path,
    (members, origin): (&Arc<dyn Members>, Origin<'_>),
    workload: Workload,
    disks: FaultyDisks,
    rng: &mut Rng,
) -> Result<(Arc<RunContext>, FaultInjector)> {
    let earlier = if let Origin::Earlier(file) = origin { Some(releases::program(file)?) } else { None };
    let (mut all, formed) = match origin {
        Origin::Alone => (growth::machines(dir)?, 0),
        _ => (layout::members(dir, SHARDS, NODES)?, NODES),
    };
    if let Some(disk) = &disks.second {
        all[disk.node].second_drive = Some(disk.path().to_owned());
    }
    let proxies = layout::connect(&mut all[..formed])?;
    let (nodes, natives) = all.iter().map(|member| (member.kafka, member.native)).unzip();
    let context = Arc::new(RunContext::new(nodes, natives, workload));
    let fleet = Fleet::new(members.clone(), all, earlier.as_deref());
    let mut injector =
        FaultInjector { fleet, proxies, context: context.clone(), rng: rng.fork(), disks: Arc::new(disks) };
    injector.start(&Vec::from_iter(0..formed.max(1)))?;
    Ok((context, injector))
}

/// Starts the clients on their own thread.
fn begin_load(context: &Arc<RunContext>, rng: Rng) -> Result<JoinHandle<Result<()>>> {
    let context = context.clone();
    let clients = thread::Builder::new().name("clients".into());
    clients
        .spawn(move || load::run(&context, rng))
        .map_err(|e| failed("failed to start the clients' thread", e))
}

/// Injects all faults once in random order, and repeats until the requested number of rounds is reached.
fn inject_faults(
    injector: &mut FaultInjector,
    faults: &[Fault],
    common: &Common,
    progress: &Progress,
    report: &mut Report,
) -> Result<()> {
    let mut pending = vec![Fault::Join; injector.context.nodes.len() - injector.fleet.running().len()];
    for round in 0..usize::from(common.rounds) {
        if pending.is_empty() {
            pending = injector.rng.shuffled(faults.to_vec());
        }
        let fault = pending.pop().expect("there is at least one fault");
        progress.part(round, round, fault.name());
        let result = injector.round(fault, common.seconds)?;
        progress.line(&result.line());
        report.rounds.push(result);
    }
    if faults.contains(&Fault::Upgrade) {
        let result = injector.round(Fault::Finalize, common.seconds)?;
        progress.line(&result.line());
        report.rounds.push(result);
    }
    Ok(())
}

/// Waits until the clients have finished. If a node exits meanwhile, they are stopped.
fn wait_for(load: JoinHandle<Result<()>>, injector: &mut FaultInjector) -> Result<()> {
    let mut node_failure = Ok(());
    while !load.is_finished() {
        if node_failure.is_ok() {
            node_failure = injector.fleet.check_alive();
            if node_failure.is_err() {
                injector.context.phase.send_replace(Phase::Over);
            }
        }
        thread::sleep(Duration::from_millis(50));
    }
    let ended = load.join();
    ended
        .unwrap_or_else(|_| Err(Error::new(Code::LogFailed, "the benchmark's clients panicked")))
        .and(node_failure)
}

/// Stops all nodes and checks the records on each disk. Lagging replicas get several chances to catch up.
fn compare_replicas(
    injector: &mut FaultInjector,
    members: &Arc<dyn Members>,
    progress: &Progress,
) -> Result<()> {
    let context = injector.context.clone();
    let ends: Vec<u64> =
        (0..context.partitions.len()).map(|partition| context.checker().end(partition)).collect();
    let all = injector.fleet.running();
    let holders = injector.holders()?;
    for attempt in 1.. {
        progress.set_message("comparing the disks of the nodes".to_owned());
        injector.fleet.terminate(&all)?;
        let mut behind = Vec::new();
        for &node in &all {
            let by = Reader::Disk(node as u32 + 1);
            context.checker().forget(by);
            let read = members.read(injector.fleet.member(node), &mut |topic, number, batches| {
                let named =
                    |place: &context::TopicPartition| place.topic == topic && place.number as u32 == number;
                if let Some(partition) = context.partitions.iter().position(named) {
                    reader::record_batches(&context, (partition, by), 0, batches);
                }
            });
            if let Err(error) = read {
                context.report_anomaly(
                    Kind::Nonsense,
                    &format!("the disk of node {}", node + 1),
                    error.message,
                );
                return Ok(());
            }
            for (partition, end) in
                ends.iter().enumerate().filter(|(partition, _)| holders[*partition].contains(&node))
            {
                let has = context.checker().position(by, partition);
                match has < *end {
                    true => behind.push((node, partition, has, *end)),
                    false => context.record(Event::AtEnd { by, partition }),
                }
            }
        }
        if behind.is_empty() {
            return Ok(());
        }
        if attempt == ATTEMPTS_MAX {
            for (node, partition, has, end) in behind {
                let what =
                    format!("node {} has the log up to offset {has}, the others up to {end}", node + 1);
                context.report_anomaly(Kind::Behind, &context.partitions[partition].name(), what);
            }
            return Ok(());
        }
        injector.start(&all)?;
        thread::sleep(CATCH_UP);
    }
    unreachable!("the last attempt returns")
}
