//! Parts that load a node: closed-loop and open-loop producers, a reader, and both together. Setup and
//! cleanup are never within the measured time.

use super::watching::watch;
use super::{Clients, Load, Node, ReadCount, Storm};
use crate::baseline::Testbed;
use crate::baseline::testbed::{on_cpu, warm_up};
use crate::drive::{ClosedLoop, OpenLoop, OpenLoopRun, run_closed, run_count, run_open};
use crate::measure::{Part, Sample};
use flumen_model::error::{Code, Error, Result};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// How often a reader checks whether its time is up.
const READ_WAIT: Duration = Duration::from_millis(50);
/// A reader fails after this long without records.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Payload written between checks of whether the journal has wrapped.
const TURN_STEP_BYTES: u64 = 32 << 20;
/// Give up if the journal has not wrapped after this much payload.
const TURN_BYTES_MAX: u64 = 64 << 30;
/// After a load, the node is polled at this interval, up to this many times, until its background work has
/// stopped.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const POLLS_MAX: usize = 200;
/// Number of time slices in an open-loop throughput timeline.
const SLICES: usize = 60;
/// The longest stalls that are kept.
const STALLS: usize = 10;

/// A node with its testbed.
#[derive(Clone)]
pub struct NodeUnderTest {
    /// The testbed.
    pub testbed: Arc<Testbed>,
    /// The node.
    pub node: Arc<dyn Node>,
    /// The suffix of its parts' names: empty, or the backend's name if several are measured.
    pub suffix: String,
}

/// How a part generates load.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum LoadMode {
    /// Closed loop, with the load's `in_flight` as the window.
    Window,
    /// Open loop, at this many requests per second.
    Rate(f64),
    /// Open loop, while a reader reads the named topic at full speed.
    RateBesideReader(f64, &'static str),
    /// Open loop, beside another open loop with its own rate.
    RateBesideLoad(f64, Load, f64),
    /// Open loop, while other clients connect and log in.
    RateDuringStorm(f64, Storm),
}

/// The part that measures a producer.
pub struct Produce {
    subject: NodeUnderTest,
    name: String,
    about: String,
    load: Load,
    press: LoadMode,
    /// The node that a storm hits, if it is not the subject.
    neighbor: Option<NodeUnderTest>,
}

impl NodeUnderTest {
    /// Creates a part that produces `load` to the node.
    pub fn produce(&self, name: &'static str, load: Load, press: LoadMode) -> Box<dyn Part> {
        Box::new(self.produce_part(name, load, press))
    }

    /// Like [`NodeUnderTest::produce`], with the storm aimed at another node on the same CPUs. It shows how
    /// much of a storm's effect is the machine's.
    pub fn produce_beside(
        &self,
        neighbor: &NodeUnderTest,
        name: &'static str,
        load: Load,
        press: LoadMode,
    ) -> Box<dyn Part> {
        let part = self.produce_part(name, load, press);
        Box::new(Produce {
            about: format!("{} at another node", part.about),
            neighbor: Some(neighbor.clone()),
            ..part
        })
    }

    fn produce_part(&self, name: &'static str, load: Load, press: LoadMode) -> Produce {
        let size = describe(&load);
        let about = match press {
            LoadMode::Window => format!("{size}; {} in flight", load.in_flight),
            LoadMode::Rate(rate) => format!("{size}; open loop at {rate} requests/s"),
            LoadMode::RateBesideReader(rate, topic) => {
                format!("{size}; open loop at {rate} requests/s while a reader reads '{topic}' at full speed")
            }
            LoadMode::RateBesideLoad(rate, other, other_rate) => {
                format!(
                    "{size}; open loop at {rate} requests/s, beside {other_rate}/s of {}",
                    describe(&other)
                )
            }
            LoadMode::RateDuringStorm(rate, storm) => {
                format!("{size}; open loop at {rate} requests/s during {storm}")
            }
        };
        let name = format!("{name}{}", self.suffix);
        Produce { subject: self.clone(), name, about, load, press, neighbor: None }
    }

    /// Creates a part that repeatedly reads `topic` from its first offset.
    pub fn catch_up(&self, name: &str, topic: &'static str) -> Box<dyn Part> {
        Box::new(CatchUp { subject: self.clone(), name: format!("{name}{}", self.suffix), topic })
    }

    /// Resumes the node for `work` and until its background work has finished, then pauses it so that it does
    /// not disturb other parts.
    pub fn while_resumed<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.node.set_paused(false)?;
        let done = work()?;
        let mut before = self.node.counters()?;
        for _ in 0..POLLS_MAX {
            thread::sleep(POLL_INTERVAL);
            let now = self.node.counters()?;
            if now.activities(before).next().is_none() {
                break;
            }
            before = now;
        }
        self.node.set_paused(true)?;
        Ok(done)
    }

    /// Produces `bytes` of payload with `load`, without measuring.
    pub fn fill(&self, load: &Load, bytes: u64) -> Result<()> {
        self.while_resumed(|| self.press(load, bytes))
    }

    fn press(&self, load: &Load, bytes: u64) -> Result<()> {
        let mut target = self.node.producer(load)?;
        let requests = bytes.div_ceil(target.bytes_per_request());
        run_count(target.as_mut(), u64::from(load.in_flight), requests)
    }

    /// Produces `load` until the journal has wrapped `wraps` more times, without measuring.
    pub fn wrap_journal(&self, load: &Load, wraps: f64) -> Result<()> {
        self.while_resumed(|| {
            let before = self.node.counters()?;
            let mut filled = 0;
            while self.node.counters()?.since(before).wraps < wraps {
                if filled > TURN_BYTES_MAX {
                    let text =
                        format!("the journal did not wrap after {} GB of records", filled / 1_000_000_000);
                    return Err(Error::new(Code::LimitReached, text));
                }
                self.press(load, TURN_STEP_BYTES)?;
                filled += TURN_STEP_BYTES;
            }
            Ok(())
        })
    }

    /// Runs `client` on the client's CPU, and adds the resource use to its sample.
    fn counted(&self, client: impl FnOnce() -> Result<Sample> + Send) -> Result<Sample> {
        let pids = self.node.pids();
        let run = || {
            thread::scope(|scope| {
                on_cpu(scope, self.testbed.pins.client, client)
                    .join()
                    .expect("a panic of the client ends the run")
            })
        };
        self.testbed.counted(&pids, run)
    }
}

/// A load's requests and clients, for the description of its part.
fn describe(load: &Load) -> String {
    let until = match (load.clients, load.until) {
        (Clients::Subscribers(count), _) => format!("delivered to the last of {count} subscribers"),
        (Clients::Producers(count), _) => format!("acked, from {count} connections"),
        (Clients::One, super::Until::Delivered) => "delivered to a subscriber".to_owned(),
        (Clients::One, super::Until::Acked) => "acked".to_owned(),
    };
    format!("{} × {} B, {} partitions, until {until}", load.records, load.record_bytes, load.partitions)
}

impl Produce {
    fn measure(&self, length: Duration) -> Result<Sample> {
        let began = Instant::now();
        let before = self.subject.node.counters()?;
        let mut sample = self.subject.counted(|| match self.press {
            LoadMode::Window => {
                let window = u64::from(self.load.in_flight);
                let mut target = self.subject.node.producer(&self.load)?;
                run_closed(target.as_mut(), ClosedLoop { window, warm_up: warm_up(length), length })
            }
            LoadMode::Rate(rate) => self.open(rate, None, length),
            LoadMode::RateDuringStorm(rate, storm) => match &self.neighbor {
                Some(neighbor) => neighbor.while_resumed(|| self.open(rate, Some(storm), length)),
                None => self.open(rate, Some(storm), length),
            },
            LoadMode::RateBesideReader(rate, topic) => self.beside(rate, topic, length),
            LoadMode::RateBesideLoad(rate, other, other_rate) => {
                self.beside_load(rate, (other, other_rate), length)
            }
        })?;
        let after = self.subject.node.counters()?;
        sample.server = after.used_since(before, began.elapsed());
        sample.journal = Some(after.since(before));
        Ok(sample)
    }

    fn open(&self, rate: f64, storm: Option<Storm>, length: Duration) -> Result<Sample> {
        let load = OpenLoop { rate, warm_up: warm_up(length), length, slices: SLICES, stalls: STALLS };
        let mut target = self.subject.node.producer(&self.load)?;
        let over = AtomicBool::new(false);
        // Stall times count from the end of the warm-up, so the server's events must too.
        let before = self.subject.node.counters()?;
        let start = Instant::now() + load.warm_up;
        thread::scope(|scope| {
            let watching = scope.spawn(|| watch(self.subject.node.as_ref(), before, start, &over));
            let subject = self.neighbor.as_ref().unwrap_or(&self.subject);
            let over = &over;
            let storming = storm.map(|storm| scope.spawn(move || storm.run(subject, over)));
            let run = run_open(target.as_mut(), load);
            over.store(true, Ordering::Relaxed);
            storming
                .map_or(Ok(()), |storming| storming.join().expect("a panic of the storm ends the run"))?;
            let events = watching.join().expect("a panic of the watcher ends the run")?;
            let OpenLoopRun { mut sample, stalls, .. } = run?;
            sample.stalls = stalls.explained_by(&events);
            Ok(sample)
        })
    }

    fn beside_load(&self, rate: f64, (other, other_rate): (Load, f64), length: Duration) -> Result<Sample> {
        let (connected, is_connected) = std::sync::mpsc::channel();
        let node = &self.subject.node;
        thread::scope(|scope| {
            let background = on_cpu(scope, self.subject.testbed.pins.client, move || {
                let mut target = node.producer(&other)?;
                drop(connected);
                // It must outlast the measured load, which connects first.
                let length = length + 2 * warm_up(length);
                run_open(
                    target.as_mut(),
                    OpenLoop { rate: other_rate, warm_up: Duration::ZERO, length, slices: 1, stalls: 1 },
                )
            });
            // The channel closes once the other load has connected or failed.
            let _: std::result::Result<(), _> = is_connected.recv();
            let sample = self.open(rate, None, length);
            background.join().expect("a panic of the other load ends the run").and(sample)
        })
    }

    fn beside(&self, rate: f64, topic: &str, length: Duration) -> Result<Sample> {
        let over = AtomicBool::new(false);
        let node = &self.subject.node;
        thread::scope(|scope| {
            let reader = on_cpu(scope, self.subject.testbed.pins.client, || {
                let mut all = ReadCount::default();
                while !over.load(Ordering::Relaxed) {
                    let round = read_to_end(node.as_ref(), topic, || over.load(Ordering::Relaxed))?;
                    all.records += round.records;
                }
                Ok(all)
            });
            let sample = self.open(rate, None, length);
            over.store(true, Ordering::Relaxed);
            let read = reader.join().expect("a panic of the reader ends the run")?;
            match read.records {
                0 => Err(Error::new(
                    Code::InvalidSetting,
                    format!("topic '{topic}' is empty; write to it before reading"),
                )),
                _ => sample,
            }
        })
    }
}

impl Part for Produce {
    fn name(&self) -> &str {
        &self.name
    }

    fn about(&self) -> &str {
        &self.about
    }

    fn pids(&self) -> Vec<u32> {
        self.subject.node.pids()
    }

    fn run(&mut self, length: Duration) -> Result<Sample> {
        let this = &*self;
        this.subject.while_resumed(|| this.measure(length))
    }
}

/// A reader that catches up from the first offset.
struct CatchUp {
    subject: NodeUnderTest,
    name: String,
    topic: &'static str,
}

impl Part for CatchUp {
    fn name(&self) -> &str {
        &self.name
    }

    fn about(&self) -> &str {
        "repeated reads from the first offset to the end; bytes are payload"
    }

    fn pids(&self) -> Vec<u32> {
        self.subject.node.pids()
    }

    fn run(&mut self, length: Duration) -> Result<Sample> {
        let this = &*self;
        let read = || {
            let start = Instant::now();
            let mut sample = Sample::default();
            while start.elapsed() < length {
                let began = Instant::now();
                let taken =
                    read_to_end(this.subject.node.as_ref(), this.topic, || start.elapsed() >= length)?;
                sample.records += taken.records;
                sample.bytes += taken.bytes;
                sample.elapsed += began.elapsed();
            }
            Ok(sample)
        };
        this.subject.while_resumed(|| this.subject.counted(read))
    }
}

/// Reads from the first offset to the end as of the start, or until `over` returns true.
pub(crate) fn read_to_end(node: &dyn Node, topic: &str, over: impl Fn() -> bool) -> Result<ReadCount> {
    let mut reader = node.reader(topic)?;
    let mut all = ReadCount::default();
    let mut last_progress = Instant::now();
    while !reader.at_end() && !over() {
        let taken = reader.read(READ_WAIT)?;
        all.records += taken.records;
        all.bytes += taken.bytes;
        if taken.records > 0 {
            last_progress = Instant::now();
        } else if last_progress.elapsed() > TIMEOUT {
            let text = format!("reading topic '{topic}' stalled before its end; see the node's log");
            return Err(Error::new(Code::Timeout, text));
        }
    }
    Ok(all)
}

#[cfg(test)]
#[path = "parts_tests.rs"]
mod tests;
