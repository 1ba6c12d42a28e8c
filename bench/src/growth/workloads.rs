//! The workloads of `bench growth`: many partitions, many connections and much stored data. Each runs to
//! completion and is timed as a whole.

use super::disk;
use crate::drive::run_count;
use crate::error::failed;
use crate::subcommands::node::SINGLE;
use crate::subject::parts::read_to_end;
use crate::subject::{Load, Node, Nodes, Start};
use flumen_model::error::Result;
use std::fs;
use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

pub(super) const GIGABYTE: u64 = 1_000_000_000;
/// How much is written per partition and per connection.
const BATCHES_EACH: u64 = 32;
const RECORDS_EACH: u64 = 500;
/// A node that has flushed nothing to segments for this long is keeping the rest in memory.
const SEGMENT_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

const WIDE: Load = Load { topic: "bench-wide", records: 16, in_flight: 256, ..SINGLE };
const CROWDED: Load = Load { topic: "bench-crowded", partitions: 16, ..SINGLE };
/// Retains everything in small segments, so there are sixteen times as many as by default.
const DEEP: Load = Load {
    topic: "bench-deep",
    partitions: 4,
    records: 2048,
    in_flight: 16,
    keep_bytes: Some(1 << 50),
    ..SINGLE
};

/// Starts the node of a workload. Its directory is empty at the start.
pub(super) struct Site<'a> {
    pub(super) nodes: &'a dyn Nodes,
    pub(super) start: Start,
}

impl Site<'_> {
    /// Empties the directory. The node must have exited.
    pub(super) fn clear(&self) -> Result<()> {
        let cleared = fs::remove_dir_all(&self.start.dir).and_then(|()| fs::create_dir(&self.start.dir));
        cleared.map_err(|error| failed("failed to remove a node's data", error))
    }
}

/// The measurements of one step at one size.
#[derive(Clone, Copy, Debug)]
pub(super) struct Measurement {
    pub(super) step: Step,
    pub(super) size: u64,
    pub(super) seconds: f64,
    /// The node's CPU time, which excludes waiting for the disk.
    pub(super) cpu_seconds: f64,
    /// The node's resident memory after the step.
    pub(super) resident_bytes: u64,
    /// The disk baseline's time for the same number of bytes, if the size is in bytes.
    pub(super) disk_seconds: Option<f64>,
}

/// A step's description and the unit of its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Step(pub(super) &'static str, pub(super) &'static str);

/// A workload that can run at any size.
pub(super) struct Workload {
    pub(super) name: &'static str,
    pub(super) largest: u64,
    pub(super) run: fn(&Site<'_>, u64) -> Result<Vec<Measurement>>,
}

pub(super) fn all(stored_bytes: u64) -> Vec<Workload> {
    vec![
        Workload { name: "partitions", largest: 10_000, run: partitions },
        Workload { name: "connections", largest: 1_000, run: connections },
        Workload { name: "stored", largest: stored_bytes, run: stored },
    ]
}

/// A step's start time, and the node's CPU time at that point.
type Began = (Instant, Duration);

fn begin(node: &dyn Node) -> Result<Began> {
    let cpu = node.counters()?.cpu;
    Ok((Instant::now(), cpu))
}

fn found(step: Step, size: u64, (began, cpu): Began, node: &dyn Node) -> Result<Measurement> {
    let seconds = began.elapsed().as_secs_f64();
    let counters = node.counters()?;
    let cpu_seconds = counters.cpu.saturating_sub(cpu).as_secs_f64();
    Ok(Measurement {
        step,
        size,
        seconds,
        cpu_seconds,
        resident_bytes: counters.resident_bytes,
        disk_seconds: None,
    })
}

fn write(node: &dyn Node, load: &Load, requests: u64) -> Result<()> {
    run_count(node.producer(load)?.as_mut(), load.in_flight.into(), requests)
}

/// Waits until most acknowledged data is in segments. A small size fits in the journal and the cache, and
/// would otherwise be timed without creating its files.
fn wait_for_segments(node: &dyn Node, bytes: u64) -> Result<()> {
    let mut flushed = 0;
    let mut since = Instant::now();
    while flushed < bytes / 10 * 9 && since.elapsed() < SEGMENT_FLUSH_TIMEOUT {
        thread::sleep(Duration::from_millis(10));
        let now = node.counters()?.segment_flush_bytes;
        if now > flushed {
            flushed = now;
            since = Instant::now();
        }
    }
    Ok(())
}

/// Kills and restarts a node, and measures the time until all partitions respond and one acks.
fn restart(
    site: &Site<'_>,
    node: &dyn Node,
    load: &Load,
    (step, size): (Step, u64),
) -> Result<(Box<dyn Node>, Measurement)> {
    node.kill()?;
    let began = (Instant::now(), Duration::ZERO);
    let node = site.nodes.open(&site.start)?;
    write(&*node, load, 1)?;
    let restarted = found(step, size, began, &*node)?;
    Ok((node, restarted))
}

fn partitions(site: &Site<'_>, count: u64) -> Result<Vec<Measurement>> {
    let node = site.nodes.open(&site.start)?;
    let load = Load { partitions: count as u32, ..WIDE };
    let began = begin(&*node)?;
    write(&*node, &load, count * BATCHES_EACH)?;
    wait_for_segments(&*node, count * BATCHES_EACH * u64::from(WIDE.records * WIDE.record_bytes))?;
    let written = found(Step("make them, and write 128 KiB to each", "partitions"), count, began, &*node)?;
    let (_, restarted) = restart(site, &*node, &load, (Step("restart after kill -9", "partitions"), count))?;
    Ok(vec![written, restarted])
}

fn connections(site: &Site<'_>, count: u64) -> Result<Vec<Measurement>> {
    let node = site.nodes.open(&site.start)?;
    write(&*node, &CROWDED, 1)?;
    // All connections open before the first write, and stay open until the node's memory is measured.
    let barrier = Barrier::new(count as usize + 1);
    let writer = || {
        let mut target = node.producer(&CROWDED);
        barrier.wait();
        let written = target
            .as_mut()
            .map_err(|error| error.clone())
            .and_then(|to| run_count(to.as_mut(), 1, RECORDS_EACH));
        barrier.wait();
        barrier.wait();
        written
    };
    thread::scope(|scope| {
        let writers: Vec<_> = (0..count).map(|_| scope.spawn(writer)).collect();
        barrier.wait();
        let began = begin(&*node);
        barrier.wait();
        let step = Step("each writes 500 records, one in flight", "connections");
        let written = began.and_then(|began| found(step, count, began, &*node));
        barrier.wait();
        writers
            .into_iter()
            .try_for_each(|writer| writer.join().expect("a panic of a writer ends the run"))?;
        Ok(vec![written?])
    })
}

fn stored(site: &Site<'_>, bytes: u64) -> Result<Vec<Measurement>> {
    let node = site.nodes.open(&site.start)?;
    let began = begin(&*node)?;
    write(&*node, &DEEP, bytes.div_ceil(u64::from(DEEP.records * DEEP.record_bytes)))?;
    let written = found(Step("write", "bytes"), bytes, began, &*node)?;
    let (node, restarted) = restart(site, &*node, &DEEP, (Step("restart after kill -9", "bytes"), bytes))?;
    // Disable the cache, which would hold much of a small size and little of a large one.
    node.kill()?;
    let node = site.nodes.open(&Start { caches: false, ..site.start.clone() })?;
    write(&*node, &DEEP, 1)?;
    let began = begin(&*node)?;
    read_to_end(&*node, DEEP.topic, || false)?;
    let read = found(Step("catch up from the start", "bytes"), bytes, began, &*node)?;
    node.kill()?;
    site.clear()?;
    let disk = disk::write_and_read(&site.start.dir, bytes)?;
    Ok(vec![
        Measurement { disk_seconds: Some(disk.write_seconds), ..written },
        restarted,
        Measurement { disk_seconds: Some(disk.read_seconds), ..read },
    ])
}
