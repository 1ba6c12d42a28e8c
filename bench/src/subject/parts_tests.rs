//! Tests of the load parts against an in-process fake node.

use super::*;
use crate::baseline::{FileSizes, Pins};
use crate::drive::{SendOutcome, Target};
use crate::measure::ServerCounters;
use crate::subject::{Clients, IdleConnections, Reader, Until};
use std::sync::atomic::AtomicU64;

/// A fake node that acks everything at the next poll and counts the bytes.
#[derive(Default)]
struct FakeNode {
    taken: Arc<AtomicU64>,
    /// Counter reads so far. Each read reports one more checkpoint.
    looks: AtomicU64,
    mute: bool,
}

struct FakeTarget {
    load: Load,
    taken: Arc<AtomicU64>,
    open: Vec<u64>,
    mute: bool,
}

impl Target for FakeTarget {
    fn send(&mut self, id: u64) -> Result<SendOutcome> {
        assert!(self.open.len() < self.load.in_flight as usize, "never more in flight than was said");
        self.open.push(id);
        Ok(SendOutcome::Accepted)
    }
    fn poll(&mut self, wait: Duration, done: &mut Vec<u64>) -> Result<()> {
        if self.mute {
            return Err(Error::new(Code::Timeout, "mute"));
        }
        if self.open.is_empty() {
            thread::sleep(wait.min(Duration::from_millis(1)));
        }
        let bytes = self.open.len() as u64 * self.bytes_per_request();
        self.taken.fetch_add(bytes, Ordering::Relaxed);
        done.append(&mut self.open);
        Ok(())
    }
    fn records_per_request(&self) -> u64 {
        u64::from(self.load.records)
    }
    fn bytes_per_request(&self) -> u64 {
        u64::from(self.load.records * self.load.record_bytes)
    }
}

/// Returns, in pieces, the bytes that were written before it was opened.
struct FakeReader(u64);

impl Reader for FakeReader {
    fn read(&mut self, _: Duration) -> Result<ReadCount> {
        let bytes = self.0.min(64 * 1024);
        self.0 -= bytes;
        Ok(ReadCount { records: bytes / 256, bytes })
    }
    fn at_end(&self) -> bool {
        self.0 == 0
    }
}

impl Node for FakeNode {
    fn pids(&self) -> Vec<u32> {
        Vec::new()
    }
    fn durability(&self) -> String {
        "none".into()
    }
    fn producer(&self, load: &Load) -> Result<Box<dyn Target>> {
        Ok(Box::new(FakeTarget { load: *load, taken: self.taken.clone(), open: Vec::new(), mute: self.mute }))
    }
    fn reader(&self, _: &str) -> Result<Box<dyn Reader>> {
        Ok(Box::new(FakeReader(self.taken.load(Ordering::Relaxed))))
    }
    fn counters(&self) -> Result<ServerCounters> {
        let wraps = self.taken.load(Ordering::Relaxed) as f64 / 1e6;
        let checkpoints = self.looks.fetch_add(1, Ordering::Relaxed);
        Ok(ServerCounters { wraps, checkpoints, ..ServerCounters::default() })
    }
    fn idle_connections(&self, _: usize) -> Result<IdleConnections> {
        Ok(IdleConnections::default())
    }
    fn set_paused(&self, _: bool) -> Result<()> {
        Ok(())
    }
    fn kill(&self) -> Result<()> {
        Err(Error::new(Code::Unsupported, "it is this process"))
    }
}

const LOAD: Load = Load {
    topic: "t",
    partitions: 1,
    records: 16,
    record_bytes: 256,
    in_flight: 4,
    until: Until::Acked,
    keep_bytes: None,
    in_memory: false,
    clients: Clients::One,
};
const SHORT: Duration = Duration::from_millis(500);

fn scene(node: FakeNode) -> (tempfile::TempDir, NodeUnderTest) {
    let dir = tempfile::tempdir_in(".").unwrap();
    let testbed = Testbed::build(dir.path(), Pins::choose(&[]).unwrap(), None, FileSizes::TINY).unwrap();
    (dir, NodeUnderTest { testbed: Arc::new(testbed), node: Arc::new(node), suffix: String::new() })
}

#[test]
fn a_closed_loop_part_reports_journal_wraps() {
    let (_dir, scene) = scene(FakeNode::default());
    let sample = scene.produce("window", LOAD, LoadMode::Window).run(SHORT).unwrap();
    assert!(sample.records > 0 && sample.bytes == sample.records * 256);
    assert!(sample.journal.unwrap().wraps > 0.0);
}

#[test]
fn an_open_loads_stalls_come_with_their_causes() {
    let (_dir, scene) = scene(FakeNode::default());
    let load = Load { in_flight: u32::MAX, ..LOAD };
    let sample = scene.produce("rate", load, LoadMode::Rate(2_000.0)).run(SHORT).unwrap();
    assert!(!sample.stalls.is_empty() && sample.stalls.iter().all(|stall| stall.cause == "checkpoint"));
    assert!(sample.timeline.iter().sum::<u64>() == sample.records);
}

#[test]
fn a_reader_beside_producers_must_have_something_to_read() {
    let (_dir, scene) = scene(FakeNode::default());
    let load = Load { in_flight: u32::MAX, ..LOAD };
    let mut beside = scene.produce("beside", load, LoadMode::RateBesideReader(2_000.0, "t"));
    scene.fill(&LOAD, 1 << 20).unwrap();
    assert!(beside.run(SHORT).unwrap().latencies.count() > 0);
    let caught = scene.catch_up("read", "t").run(SHORT).unwrap();
    assert!(caught.bytes > 0 && caught.elapsed > Duration::ZERO);
}

#[test]
fn a_node_that_fails_ends_the_part() {
    let (_dir, scene) = scene(FakeNode { mute: true, ..FakeNode::default() });
    assert_eq!(scene.produce("window", LOAD, LoadMode::Window).run(SHORT).unwrap_err().code, Code::Timeout);
    assert!(scene.fill(&LOAD, 1).is_err());
}
