//! The scenario whose faults hit single connections between nodes, among mostly idle partitions. A failed
//! link or machine affects both sides alike. A failed connection may be noticed by only one shard of one node.

mod watcher;

use super::context::Observations;
use super::impatient::site::Site;
use super::plan::{ClusterPlan, ClusterScenario};
use super::targeted::targeted;
use crate::oracle::Invariant;
use crate::rng::{self, Rng};
use flumen_io::IoBackend;
use flumen_io::mem::{ClusterMachine, Direction, Link, MemBackend, MemCluster, MemConnection, MemProcess};
use flumen_model::NodeId;
use flumen_model::node::live::MAINTENANCE;
use flumen_wire::CreateTopicRequest;
use flumen_wire::node::ChangeSettingsRequest;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;
use watcher::Watcher;

pub(super) const SCENARIO: ClusterScenario = targeted(
    "connections",
    "Single connections between nodes or shards are reset, stall or are blocked, also while a link is down.",
    &[],
    |rng, plan| {
        plan.nodes = NODES;
        plan.drives = 2;
        plan.cores = 2;
        plan.commands = (0..rng.between(2, 6)).map(|_| rng.below(u64::MAX)).collect();
    },
);

const NODES: usize = 3;
const TOPIC: &str = "orders";
const PARTITIONS: u32 = 12;
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// The position of the target shard in the greeting of a peer connection.
const GREETING_SHARD: usize = 14;
/// A block finds new connections this often.
const BLOCK_INTERVAL: Duration = Duration::from_millis(2);

struct Script {
    site: Site,
    cluster: MemCluster,
    observed: Rc<Observations>,
    watcher: Rc<Watcher>,
    processes: Vec<MemProcess>,
    rng: Rng,
}

pub(super) async fn run(
    plan: ClusterPlan,
    backend: MemBackend,
    cluster: MemCluster,
    machines: Vec<ClusterMachine>,
    observed: Rc<Observations>,
) {
    let site = Site::new(&backend, machines, 0, NODES);
    let processes = (0..NODES).map(|node| site.start(node)).collect();
    backend.sleep(Duration::from_secs(5)).await;
    let topic = CreateTopicRequest { name: TOPIC.to_owned(), partitions: PARTITIONS, settings: Vec::new() };
    if let Err(error) = site.call(&topic).await.and(site.throttle(false).await) {
        return observed.oracle.borrow_mut().report(Invariant::NodeServes, error);
    }
    let watcher = Watcher::start(&site, &observed);
    let mut script = Script { site, cluster, observed, watcher, processes, rng: rng::stream(plan.seed, 0) };
    for round in plan.commands {
        // Each round has its own random numbers, so that shrinking can drop the others.
        script.rng = rng::stream(round, 0);
        script.run_round().await;
        if script.observed.has_violation() {
            return;
        }
    }
}

impl Script {
    /// Injects a few overlapping faults, ends them, and checks that every partition takes a record.
    async fn run_round(&mut self) {
        self.wait(1_500, 3_000).await;
        if !self.rng.one_in(3) {
            let (one, other) = self.two_nodes();
            self.note("a link is down", one, other);
            self.cluster.set_links(&self.site.machines[one], &self.site.machines[other], Link::CUT);
            self.wait(0, 6_000).await;
        }
        let mut lasting = Vec::new();
        for _ in 0..self.rng.between(1, 5) {
            lasting.extend(self.inject().await);
            self.wait(0, 1_500).await;
        }
        for fault in lasting {
            fault.await;
        }
        self.wait(2_000, 3_500).await;
        self.cluster.heal_links();
        if let Err(partition) = self.watcher.write_to_all(RECOVERY_TIMEOUT).await {
            let what = format!("{TOPIC}/{partition} takes no record within {RECOVERY_TIMEOUT:?}");
            self.observed.oracle.borrow_mut().report(Invariant::RecoversAfterFaults, what);
        }
    }

    /// Starts one fault. Returns its task if it lasts.
    async fn inject(&mut self) -> Option<Pin<Box<dyn Future<Output = ()>>>> {
        let (client, server) = self.two_nodes();
        let connections = self.cluster.connections(&self.site.machines[client], &self.site.machines[server]);
        let fault = match self.rng.below(10) {
            0 | 1 => {
                self.note("one connection is reset", client, server);
                self.rng.pick(&connections)?.reset();
                return None;
            }
            2 => {
                self.note("one node's connections to another are reset", client, server);
                connections.iter().for_each(MemConnection::reset);
                return None;
            }
            3 => {
                self.note("a node restarts at once", client, client);
                self.processes[client].kill();
                self.processes[client] = self.site.start(client);
                return None;
            }
            4 => {
                self.move_leaders(client).await;
                return None;
            }
            5 | 6 => {
                self.note("one connection stalls", client, server);
                Held::One(self.rng.pick(&connections)?.clone())
            }
            _ => {
                self.note("the connections to a shard are blocked", client, server);
                let others = (0..NODES).filter(|node| *node != server);
                let clients = if self.rng.coin() { vec![client] } else { others.collect() };
                Held::ToShard { clients, server, shard: self.rng.coin().into() }
            }
        };
        let directions: &[Direction] = match self.rng.below(3) {
            0 => &[Direction::ToServer],
            1 => &[Direction::ToClient],
            _ => &[Direction::ToServer, Direction::ToClient],
        };
        let time = Duration::from_millis(self.rng.between(300, 8_000));
        let held = fault.hold(self.site.clone(), self.cluster.clone(), directions, time);
        Some(Box::pin(self.site.backend.spawn(held)))
    }

    /// Starts or ends a node's maintenance, so that leadership transfers meet the other faults.
    async fn move_leaders(&mut self, node: usize) {
        self.note("leaders move", node, node);
        let set = vec![(MAINTENANCE.to_owned(), (!self.rng.one_in(3)).to_string())];
        let request = ChangeSettingsRequest { node: Some(NodeId(node as u32 + 1)), set, unset: Vec::new() };
        // A refusal is as good as a success.
        let _ = self.site.call(&request).await;
    }

    fn two_nodes(&mut self) -> (usize, usize) {
        let one = self.rng.index(NODES);
        (one, (one + 1 + self.rng.index(NODES - 1)) % NODES)
    }

    fn note(&self, what: &str, one: usize, other: usize) {
        self.observed.stats.borrow_mut().count(&format!("connections: {what}"), 1);
        let line = || format!("{what}: nodes {} and {}", one + 1, other + 1);
        self.observed.event_log.borrow_mut().log(self.site.backend.now().0, line);
    }

    async fn wait(&mut self, least_ms: u64, most_ms: u64) {
        self.site.backend.sleep(Duration::from_millis(self.rng.between(least_ms, most_ms))).await;
    }
}

/// The connections that a fault holds.
enum Held {
    One(MemConnection),
    /// All that some nodes make to one shard, the new ones too.
    ToShard {
        clients: Vec<usize>,
        server: usize,
        shard: u8,
    },
}

impl Held {
    async fn hold(self, site: Site, cluster: MemCluster, directions: &[Direction], time: Duration) {
        let until = site.backend.now().plus(time);
        let mut held = Vec::new();
        while site.backend.now() < until {
            for connection in self.connections(&site, &cluster) {
                directions.iter().for_each(|direction| connection.stall(*direction));
                held.push(connection);
            }
            site.backend.sleep(BLOCK_INTERVAL).await;
        }
        held.iter().for_each(MemConnection::resume);
    }

    fn connections(&self, site: &Site, cluster: &MemCluster) -> Vec<MemConnection> {
        match self {
            Held::One(connection) => vec![connection.clone()],
            Held::ToShard { clients, server, shard } => clients
                .iter()
                .flat_map(|client| cluster.connections(&site.machines[*client], &site.machines[*server]))
                .filter(|connection| connection.head().get(GREETING_SHARD) == Some(shard))
                .collect(),
        }
    }
}
