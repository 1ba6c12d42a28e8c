//! Three nodes as one subject of a load, which goes to whoever leads its topic. The leader has the server's CPU for itself; its
//! followers share the client's, as those of the floor do.

use super::fleet::Fleet;
use super::link::Links;
use super::proxy::Ways;
use super::standing::Standing;
use super::{Members, NODES, form, routes};
use crate::drive::{Target, run_count};
use crate::fault::failed;
use crate::floor::Pins;
use crate::measure::accounts::resident_bytes;
use crate::measure::{Part, RunAs, ServerCounters};
use crate::subject::native::NativeNode;
use crate::subject::{Crowd, Load, Node, Reader};
use crate::sys;
use flumen_model::error::{Code, Error, Result};
use flumen_model::limits::{FILL_BYTES_PER_SECOND, Limits};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::runtime::Builder;

/// A leader is known soon, unless the machine has much else to do.
const PATIENCE: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// See the head of this file.
pub(crate) struct Trio {
    nodes: Vec<NativeNode>,
    kafka: Vec<SocketAddr>,
    pids: Vec<u32>,
    pins: Pins,
    /// Where the nodes reach each other over ways that can be slowed.
    ways: Option<Ways>,
    fleet: Mutex<Fleet>,
}

impl Trio {
    /// Starts three nodes with directories in `dir`, and waits until they serve.
    pub(crate) fn start(
        dir: &Path,
        members: &Arc<dyn Members>,
        pins: Pins,
        has_ways: bool,
    ) -> Result<Arc<Trio>> {
        let mut all = form::members(dir, 1)?;
        let ways = if has_ways { Some(form::connect(&mut all)?) } else { None };
        let (kafka, native): (Vec<_>, Vec<_>) = all.iter().map(|one| (one.kafka, one.native)).unzip();
        let mut fleet = Fleet::new(members.clone(), all, None);
        (0..NODES).try_for_each(|node| fleet.start(node))?;
        (0..NODES).try_for_each(|node| fleet.wait_ready(node))?;
        let pids = (0..NODES).filter_map(|node| fleet.pid(node)).collect();
        let nodes = native.iter().map(|at| NativeNode::connect(&at.to_string())).collect::<Result<_>>()?;
        Ok(Arc::new(Trio { nodes, kafka, pids, pins, ways, fleet: Mutex::new(fleet) }))
    }

    /// The node that leads the load's topic, which is created when missing.
    fn leader(&self, load: &Load) -> Result<usize> {
        // Any node creates it, and waits until it has a leader.
        drop(self.nodes[0].producer(load)?);
        let at = |error| failed("the nodes do not say who leads", error);
        let runtime = Builder::new_current_thread().enable_all().build().map_err(at)?;
        let give_up = Instant::now() + PATIENCE;
        loop {
            match runtime.block_on(routes::leader_of(&mut Links::new(&self.kafka), load.topic)) {
                Ok(Some(leader)) => return Ok(leader),
                answer if Instant::now() > give_up => {
                    answer.map_err(at)?;
                    return Err(Error::new(Code::NotReady, format!("nobody leads '{}'", load.topic)));
                }
                _ => std::thread::sleep(LOOK_EVERY),
            }
        }
    }

    /// Lets a follower of the load's topic take so much longer for each durable write; none lets all be as they are.
    fn slow_down(&self, load: &Load, late: Option<Duration>) -> Result<()> {
        let follower = (self.leader(load)? + 1) % NODES;
        let ways = self.ways.as_ref().expect("only nodes with ways between them are slowed");
        ways.slow_down(late.map(|late| (follower, late)));
        Ok(())
    }

    /// A part that runs while a follower of the load's topic is so much late.
    pub(crate) fn beside_slow(
        self: Arc<Self>,
        part: Box<dyn Part>,
        load: Load,
        late: Duration,
    ) -> Box<dyn Part> {
        Box::new(RunAs::new(part, move |part, length| {
            self.slow_down(&load, Some(late))?;
            let ran = part.run(length);
            self.slow_down(&load, None).and(ran)
        }))
    }

    /// A part that runs while a follower of both topics is filled: it has stood still while more of `load` came than a cache
    /// holds, and than it can fetch in the part's time.
    pub(crate) fn beside_fill(
        self: Arc<Self>,
        part: Box<dyn Part>,
        measured: Load,
        load: Load,
    ) -> Box<dyn Part> {
        Box::new(RunAs::new(part, move |part, length| {
            let bytes =
                Limits::production().cache_bytes as u64 + FILL_BYTES_PER_SECOND * (length.as_secs() + 1);
            let (leaders, mut producer) =
                ([self.leader(&measured)?, self.leader(&load)?], self.producer(&load)?);
            let follower =
                (0..NODES).find(|node| !leaders.contains(node)).expect("two of three lead at most");
            let (fleet, requests) = (
                self.fleet.lock().unwrap_or_else(PoisonError::into_inner),
                bytes / producer.bytes_per_request(),
            );
            fleet.hold(follower, true)?;
            let missed = run_count(producer.as_mut(), load.in_flight.into(), requests);
            fleet.hold(follower, false).and(missed)?;
            let is_filled = || Ok(Standing::ask(&fleet.natives(), follower)?.is_filled);
            wait_until("the follower begins to fetch what it has missed", is_filled)?;
            let sample = part.run(length)?;
            if !is_filled()? {
                return Err(Error::new(
                    Code::Timeout,
                    "the follower was whole before the measurement ended: run it again",
                ));
            }
            wait_until("the follower is whole again", || is_filled().map(|is_filled| !is_filled))
                .map(|()| sample)
        }))
    }
}

fn wait_until(what: &str, is_so: impl Fn() -> Result<bool>) -> Result<()> {
    let give_up = Instant::now() + PATIENCE;
    while !is_so()? {
        if Instant::now() > give_up {
            return Err(Error::new(
                Code::Timeout,
                format!("it takes over {PATIENCE:?} until {what}: use a quieter machine"),
            ));
        }
        std::thread::sleep(LOOK_EVERY);
    }
    Ok(())
}

impl Node for Trio {
    fn pids(&self) -> Vec<u32> {
        self.pids.clone()
    }

    fn durability(&self) -> String {
        self.nodes[0].durability()
    }

    fn producer(&self, load: &Load) -> Result<Box<dyn Target>> {
        let leader = self.leader(load)?;
        for (node, pid) in self.pids.iter().enumerate() {
            let cpu = if node == leader { self.pins.server } else { self.pins.client };
            sys::pin_threads(*pid, &[cpu]).map_err(|error| failed("cannot pin a node", error))?;
        }
        self.nodes[leader].producer(load)
    }

    fn reader(&self, topic: &str) -> Result<Box<dyn Reader>> {
        self.nodes[0].reader(topic)
    }

    fn counters(&self) -> Result<ServerCounters> {
        let mut all = ServerCounters::default();
        for (node, pid) in self.nodes.iter().zip(&self.pids) {
            let cpu = sys::cpu_time(*pid).map_err(|e| failed("cannot ask what a node uses", e))?;
            all += ServerCounters { cpu, resident_bytes: resident_bytes(*pid), ..node.counters()? };
        }
        Ok(all)
    }

    fn crowd(&self, connections: usize) -> Result<Crowd> {
        self.nodes[0].crowd(connections)
    }

    /// They go on: after a while without each other they would choose other leaders.
    fn stand_still(&self, _: bool) -> Result<()> {
        Ok(())
    }

    fn kill(&self) -> Result<()> {
        let mut fleet = self.fleet.lock().unwrap_or_else(PoisonError::into_inner);
        (0..NODES).try_for_each(|node| fleet.kill(node))
    }
}
