//! `flumen bench cluster`: three nodes as real processes under a load of Kafka's protocol and ours, real faults, and a checker
//! that says `0 anomalies` or shows the evidence.
//!
//! ```text
//!  conductor ── kill, stop, end, start ──► nodes 1 2 3 ◄── ways that can be cut ──► each other
//!      │ phase                                 ▲
//!      └──► clients: writers, readers, a group ┘ ── what was sent, acked, read ──► ledger ──► anomalies
//! ```
//! Replicas are compared on disk: in the end the nodes are stopped, and every batch of each is read and held against what
//! was acked and read before. No leadership has to move for that, and no node can answer for another.

mod chance;
mod checker;
mod context;
mod failover;
mod faults;
mod findings;
mod fleet;
mod growth;
mod layout;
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
mod writer;

pub(crate) use failover::Failover;
pub use findings::{Anomaly, Kind};
pub use report::Report;
pub(crate) use three_nodes::{Setup, ThreeNodes};

use crate::args::Common;
use crate::baseline::scratch::ScratchDir;
use crate::error::failed;
use crate::report::progress::Progress;
use chance::Chance;
use checker::{Event, Reader};
use context::{Phase, RunContext, Workload};
use faults::{Fault, FaultInjector};
use fleet::Fleet;
use flumen_model::error::{Code, Error, Result};
use small_disk::SmallDisk;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

const NODES: usize = 3;
const WORKLOAD: Workload = Workload {
    topics: &[("orders", 4), ("payments", 2)],
    writers: 2,
    native_writers: 1,
    burst_every: Duration::from_millis(40),
};
/// Shards of each node.
const SHARDS: u16 = 2;
/// How often a replica that is behind may be looked at again, and what it is given to catch up each time.
const ATTEMPTS_MAX: usize = 5;
const CATCH_UP: Duration = Duration::from_secs(3);

/// One node of a cluster.
#[derive(Clone, Debug)]
pub struct Member {
    /// Its number, from 1: in the cluster that it forms, or else that of its machine.
    pub number: u32,
    /// Where it keeps its data; empty at first.
    pub data: PathBuf,
    /// Where it serves native clients.
    pub native: SocketAddr,
    /// Where it serves Kafka's.
    pub kafka: SocketAddr,
    /// Where it listens for the other nodes, which do not reach it there.
    pub peer: SocketAddr,
    /// Where the nodes reach each other, by their numbers; none of one that begins alone, or joins.
    pub form: Vec<(u32, SocketAddr)>,
    /// Nodes of the cluster that it joins.
    pub join: Vec<SocketAddr>,
    /// Keys of its configuration, each with `=` and a value.
    pub settings: &'static [&'static str],
    /// How many shards it has.
    pub shards: u16,
}

/// What the binary brings: how a node is started, and how its directory is read.
pub trait Members: Send + Sync {
    /// The command that starts a node.
    fn start(&self, member: &Member) -> Command;

    /// Hands out all batches in a stopped node's directory that are known to be committed: topic, partition, and a run of
    /// whole batches, in the order of the offsets.
    fn read(&self, data: &Path, take: &mut dyn FnMut(&str, u32, &[u8])) -> Result<()>;
}

/// What a cluster begins as.
#[derive(Clone, Copy, Debug)]
pub enum Origin<'a> {
    /// Three nodes.
    Formed,
    /// Three nodes with the program of an earlier release.
    Earlier(&'a Path),
    /// One node; others join, leave and die.
    Alone,
}

/// Runs a cluster through so many faults and tells what came of it.
pub fn run(common: &Common, seed: u64, origin: Origin<'_>, members: &Arc<dyn Members>) -> Result<Report> {
    if common.html.is_some() || common.server.is_some() {
        let text = "bench cluster starts its own nodes and writes no page: leave --html and --server out";
        return Err(Error::new(Code::InvalidSetting, text));
    }
    let mut faults = Fault::named(&common.only, origin)?;
    ScratchDir::go_with_signals(&common.dir)?;
    let dir = ScratchDir::create(&common.dir)?;
    let progress = Progress::new(1, common.rounds.into(), common.json_only);
    progress.line(&format!("seed {seed}: the nodes are in {}", dir.path().display()));
    let mut rng = Chance::new(seed);
    let mut report = Report::new(common, seed);
    let disk = small_disk(dir.path(), &mut faults, &mut rng).unwrap_or_else(|why| {
        let text = format!("left out: {}: {}", Fault::Fill.name(), why.message);
        progress.line(&text);
        report.left_out.push(text);
        None
    });
    if faults.is_empty() {
        return Err(Error::new(Code::Unsupported, format!("nothing to do: {}", report.left_out.join(", "))));
    }
    let (context, mut injector) = set_up(dir.path(), (members, origin), WORKLOAD, &mut rng)?;
    injector.disk = disk;
    let load = begin_load(&context, rng.fork())?;
    let played = inject_faults(&mut injector, &faults, common, &progress, &mut report);
    progress.says("reading everything".to_owned());
    // After a failure nobody goes on; else everything is written, and read twice.
    context.phase.send_replace(if played.is_ok() { Phase::Finish } else { Phase::Over });
    let loaded = wait_for(load, &mut injector);
    let played = loaded.and(played).and_then(|()| compare_replicas(&mut injector, members, &progress));
    if let Err(error) = played {
        // What the nodes did is an anomaly; a run that could not be made is an error.
        let kind = match error.code {
            Code::Closed => Kind::Fell,
            Code::Timeout => Kind::Stuck,
            _ => return Err(error),
        };
        context.report_anomaly(kind, "the cluster", error.message);
    }
    drop(injector);
    drop(progress);
    report.judge(&context);
    if !report.is_clean() {
        report.kept = Some(dir.keep());
    }
    Ok(report)
}

/// A disk for one of the nodes when one shall be filled; where none can be had, that fault is left out.
fn small_disk(dir: &Path, faults: &mut Vec<Fault>, rng: &mut Chance) -> Result<Option<SmallDisk>> {
    let node = rng.below(NODES);
    if !faults.contains(&Fault::Fill) {
        return Ok(None);
    }
    let disk = SmallDisk::mount(&dir.join(format!("node-{}", node + 1)), node);
    disk.map(Some).inspect_err(|_| faults.retain(|fault| *fault != Fault::Fill))
}

/// Starts the nodes, and the ways between them.
fn set_up(
    dir: &Path,
    (members, origin): (&Arc<dyn Members>, Origin<'_>),
    workload: Workload,
    rng: &mut Chance,
) -> Result<(Arc<RunContext>, FaultInjector)> {
    let earlier = if let Origin::Earlier(file) = origin { Some(releases::program(file)?) } else { None };
    let (mut all, formed) = match origin {
        Origin::Alone => (growth::machines(dir)?, 0),
        _ => (layout::members(dir, SHARDS, NODES)?, NODES),
    };
    let proxies = layout::connect(&mut all[..formed])?;
    let (nodes, natives) = all.iter().map(|member| (member.kafka, member.native)).unzip();
    let context = Arc::new(RunContext::new(nodes, natives, workload));
    let fleet = Fleet::new(members.clone(), all, earlier.as_deref());
    let mut injector =
        FaultInjector { fleet, proxies, context: context.clone(), rng: rng.fork(), disk: None };
    injector.start(&Vec::from_iter(0..formed.max(1)))?;
    Ok((context, injector))
}

/// Lets the clients begin, on a thread of their own.
fn begin_load(context: &Arc<RunContext>, rng: Chance) -> Result<JoinHandle<Result<()>>> {
    let context = context.clone();
    let clients = thread::Builder::new().name("clients".into());
    clients.spawn(move || load::run(&context, rng)).map_err(|e| failed("no thread for clients", e))
}

/// All faults once in any order, then again, for as many rounds as are wanted.
fn inject_faults(
    injector: &mut FaultInjector,
    faults: &[Fault],
    common: &Common,
    progress: &Progress,
    report: &mut Report,
) -> Result<()> {
    // The first records wait for the topics.
    injector.wait_until_healthy()?;
    let mut deck = vec![Fault::Join; injector.context.nodes.len() - injector.fleet.running().len()];
    for round in 0..usize::from(common.rounds) {
        if deck.is_empty() {
            deck = injector.rng.shuffled(faults.to_vec());
        }
        let fault = deck.pop().expect("there is at least one fault");
        progress.part(round, round, fault.name());
        let played = injector.round(fault, common.seconds)?;
        progress.line(&played.line());
        report.rounds.push(played);
    }
    if faults.contains(&Fault::Upgrade) {
        let played = injector.round(Fault::Finalize, common.seconds)?;
        progress.line(&played.line());
        report.rounds.push(played);
    }
    Ok(())
}

/// Waits until the clients have ended. A node that falls meanwhile ends them.
fn wait_for(load: JoinHandle<Result<()>>, injector: &mut FaultInjector) -> Result<()> {
    let mut fell = Ok(());
    while !load.is_finished() {
        if fell.is_ok() {
            fell = injector.fleet.check_alive();
            if fell.is_err() {
                injector.context.phase.send_replace(Phase::Over);
            }
        }
        thread::sleep(Duration::from_millis(50));
    }
    let ended = load.join();
    ended
        .unwrap_or_else(|_| Err(Error::new(Code::LogFailed, "the clients of the bench have failed")))
        .and(fell)
}

/// Stops all nodes and reads what each has on its disk. One that is behind may catch up.
fn compare_replicas(
    injector: &mut FaultInjector,
    members: &Arc<dyn Members>,
    progress: &Progress,
) -> Result<()> {
    let context = injector.context.clone();
    let ends: Vec<u64> =
        (0..context.partitions.len()).map(|partition| context.checker().end(partition)).collect();
    let (all, holders) = (injector.fleet.running(), injector.holders()?);
    for attempt in 1.. {
        progress.says("comparing the disks of the nodes".to_owned());
        injector.fleet.terminate(&all)?;
        let mut behind = Vec::new();
        for &node in &all {
            let by = Reader::Disk(node as u32 + 1);
            context.checker().forget(by);
            let read = members.read(injector.fleet.data(node), &mut |topic, number, batches| {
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
    unreachable!("the last look ends it")
}
