//! A fixture of simulated machines: three initial nodes and spares that can join. A script starts, kills,
//! isolates and queries them.

use crate::cluster::client::Client;
use crate::common::config;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_io::mem::{ClusterMachine, DiskTrigger, Link, MemBackend, MemCluster, MemProcess};
use flumen_kafka::Api;
use flumen_model::node::limits::Limits;
use flumen_model::{Error, NodeId, Offset};
use flumen_node::{
    Address, ClusterConfig, CoreReport, Handle, KafkaConfig, KafkaListener, Listening, Names, NodeConfig,
    Observer, Secret,
};
use flumen_simulated_node::mains;
use kafka_protocol::protocol::{Decodable, Encodable};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub const MACHINES: usize = 6;
pub const NATIVE: u16 = 9644;
pub const PEERS: u16 = 9645;
const KAFKA: u16 = 9092;
/// The cluster secret.
pub const SECRET: &[u8] = b"known to all three";
/// The partition limit of a node, including deleted partitions that are not purged everywhere yet.
pub const PARTITIONS_MAX: usize = 16;
/// How long a client waits for a response before it tries another node.
const TIMEOUT: Duration = Duration::from_millis(500);
/// The cluster recovers from any kill within this time.
pub const RECOVERS_WITHIN: Duration = Duration::from_secs(3);

pub const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Every host name is its addresses, joined by `+`.
#[derive(Debug)]
struct Literal;

impl Names for Literal {
    fn resolve(&self, host: &str, port: u16) -> Option<SocketAddr> {
        self.resolve_all(host, port).first().copied()
    }

    fn resolve_all(&self, host: &str, port: u16) -> Vec<SocketAddr> {
        host.split('+').filter_map(|ip| Some(SocketAddr::new(ip.parse().ok()?, port))).collect()
    }
}

/// The events that a node has reported.
#[derive(Default)]
struct NodeEvents {
    ready: OnceLock<()>,
    failed: OnceLock<Error>,
}

impl Observer for NodeEvents {
    fn formatting(&self, _: u64, _: u64) {}

    fn ready(&self, _: Listening) {
        let _ = self.ready.set(());
    }

    fn failed(&self, error: Error) {
        let _ = self.failed.set(error);
    }
}

/// One run of a node's process.
struct Incarnation {
    process: MemProcess,
    seen: Arc<NodeEvents>,
    handle: Arc<Handle>,
}

pub struct Nodes {
    pub backend: MemBackend,
    pub cluster: MemCluster,
    /// A node that clients do not contact.
    pub avoided: Cell<Option<usize>>,
    /// The deadline for a request to succeed.
    pub within: Cell<Duration>,
    machines: Vec<ClusterMachine>,
    incarnations: RefCell<Vec<Option<Incarnation>>>,
}

fn config_of(machines: &[ClusterMachine], node: usize) -> NodeConfig {
    let at = |machine: &ClusterMachine| Address { host: machine.ip().to_string(), port: PEERS };
    let members = machines
        .iter()
        .take(if node < 3 { 3 } else { 0 })
        .enumerate()
        .map(|(number, one)| (NodeId(number as u32 + 1), at(one)));
    let cluster = ClusterConfig {
        node: (node < 3).then_some(NodeId(node as u32 + 1)),
        join: machines[..node].iter().filter(|_| node >= 3).map(at).collect(),
        rack: String::new(),
        accepts_loss: false,
        listen: machines[node].address(PEERS),
        members: members.collect::<BTreeMap<_, _>>(),
        peer_advertised: None,
        native_advertised: None,
        secret: Some(Secret::from_file(SECRET).unwrap()),
        resolver: Arc::new(Literal),
    };
    let listener = KafkaListener { listen: machines[node].address(KAFKA), advertised: None };
    let kafka = KafkaConfig {
        listeners: vec![listener],
        broker_per_core: false,
        auto_create_topics: false,
        default_partitions: 1,
    };
    let native = machines[node].address(NATIVE);
    let limits = Limits { partitions_per_shard_max: PARTITIONS_MAX / 2, ..Limits::simulation() };
    NodeConfig { native, kafka: Some(kafka), cluster: Some(cluster), limits, ..config(2) }
}

impl Nodes {
    /// Machines with empty disks.
    pub fn new(backend: MemBackend, cluster: MemCluster) -> Rc<Nodes> {
        let machine = |number: u8| cluster.machine(&format!("node-{number}"), [10, 0, 0, number].into());
        let machines = (1..=MACHINES as u8).map(machine).collect();
        let incarnations = RefCell::new((0..MACHINES).map(|_| None).collect());
        Rc::new(Nodes {
            backend,
            cluster,
            avoided: Cell::default(),
            within: Cell::new(RECOVERS_WITHIN),
            machines,
            incarnations,
        })
    }

    pub fn machine(&self, node: usize) -> &ClusterMachine {
        &self.machines[node]
    }

    /// Starts a node that does not run.
    pub fn start(&self, node: usize) {
        self.start_with(node, |_| {});
    }

    /// Whether a starting node becomes ready before it fails.
    pub async fn serves_before_failure(&self, node: usize) -> bool {
        let seen = self.incarnations.borrow()[node].as_ref().expect("it runs").seen.clone();
        self.cluster.until(Duration::from_secs(30), || seen.failed.get().is_some()).await;
        seen.ready.get().is_some()
    }

    /// Waits for a node to fail, and returns its error message.
    pub async fn final_error(&self, node: usize) -> String {
        let seen = self.incarnations.borrow()[node].as_ref().expect("it runs").seen.clone();
        assert!(
            self.cluster.until(Duration::from_secs(30), || seen.failed.get().is_some()).await,
            "node {} keeps running",
            node + 1
        );
        self.kill(node);
        seen.failed.get().unwrap().message.clone()
    }

    /// Starts a node with other settings.
    pub fn start_with(&self, node: usize, change: impl FnOnce(&mut NodeConfig)) {
        let seen = Arc::new(NodeEvents::default());
        let handle = Arc::new(
            Handle::new(1)
                .with_object_store(Box::new(flumen_simulated_node::StoreAccess(self.machines[node].ip()))),
        );
        let mut config = config_of(&self.machines, node);
        change(&mut config);
        let process =
            self.machines[node].start(|machine| mains(machine, 1, config, seen.clone(), handle.clone()));
        self.incarnations.borrow_mut()[node] = Some(Incarnation { process, seen, handle });
    }

    pub fn config(&self, node: usize) -> NodeConfig {
        config_of(&self.machines, node)
    }

    /// As `kill -9`.
    pub fn kill(&self, node: usize) {
        self.incarnations.borrow_mut()[node].take().expect("it runs").process.kill();
    }

    /// As `kill -TERM`.
    pub async fn stop(&self, node: usize) {
        let incarnation = self.incarnations.borrow_mut()[node].take().expect("it runs");
        incarnation.handle.stop();
        incarnation.process.ended().await;
    }

    pub async fn pause(&self, node: usize, time: Duration) {
        let process = self.incarnations.borrow()[node].as_ref().expect("it runs").process.clone();
        process.pause();
        self.backend.sleep(time).await;
        process.resume();
    }

    /// Cuts a node's power shortly after a given disk write. Anything that is not durable may be lost.
    pub async fn cut_power_at(&self, node: usize, aim: DiskTrigger) {
        let process = self.incarnations.borrow()[node].as_ref().expect("it runs").process.clone();
        let machine = self.machines[node].clone();
        process.at_change(aim, move || machine.cut_power());
        timeout(&self.backend, RECOVERS_WITHIN, process.ended()).await.expect("it comes to that change");
        self.incarnations.borrow_mut()[node] = None;
    }

    /// Cuts a node off from the others; clients still reach it.
    pub fn cut_off(&self, node: usize) {
        for other in (0..MACHINES).filter(|other| *other != node) {
            self.cluster.set_links(&self.machines[node], &self.machines[other], Link::CUT);
        }
    }

    pub fn runs(&self, node: usize) -> bool {
        self.incarnations.borrow()[node].is_some()
    }

    /// Whether a node serves its clients.
    pub fn is_ready(&self, node: usize) -> bool {
        let incarnations = self.incarnations.borrow();
        let Some(incarnation) = &incarnations[node] else { return false };
        assert!(
            incarnation.seen.failed.get().is_none(),
            "node {}: {:?}",
            node + 1,
            incarnation.seen.failed.get()
        );
        incarnation.seen.ready.get().is_some()
    }

    pub async fn wait_ready(&self) {
        let are_ready = || (0..MACHINES).all(|node| !self.runs(node) || self.is_ready(node));
        assert!(
            self.cluster.until(Duration::from_secs(30), are_ready).await,
            "a node does not begin to serve"
        );
    }

    pub async fn connect(&self, node: usize) -> Client {
        Client::connect(&self.backend, self.machines[node].address(KAFKA)).await.unwrap()
    }

    /// Sends a request to one node; `None` on a timeout.
    pub async fn call_node<A: Decodable>(
        &self,
        node: usize,
        api: Api,
        version: i16,
        request: &impl Encodable,
    ) -> Option<A> {
        let address = self.machines[node].address(KAFKA);
        let response = async {
            let client = Client::connect(&self.backend, address).await?;
            client.call(api, version, request).await
        };
        timeout(&self.backend, TIMEOUT, response).await.ok().flatten()
    }

    /// Tries the nodes in turn until `good` accepts a response, within the deadline.
    pub async fn call<A: Decodable, T>(
        &self,
        (api, version): (Api, i16),
        request: &impl Encodable,
        mut good: impl FnMut(A) -> Option<T>,
    ) -> T {
        let until = self.backend.now().plus(self.within.get());
        loop {
            for node in (0..MACHINES).filter(|node| self.runs(*node) && self.avoided.get() != Some(*node)) {
                if let Some(good) = self.call_node(node, api, version, request).await.and_then(&mut good) {
                    return good;
                }
            }
            assert!(self.backend.now() < until, "{api:?} is not answered within {:?}", self.within.get());
            self.backend.sleep(ms(5)).await;
        }
    }

    /// A node's metrics report.
    pub async fn report(&self, node: usize) -> CoreReport {
        let handle = self.incarnations.borrow()[node].as_ref().expect("it runs").handle.clone();
        handle.request_reports();
        loop {
            if let Some(report) = handle.take_report(0) {
                return report;
            }
            self.backend.sleep(ms(5)).await;
        }
    }

    /// The high watermark of each partition on a node, by topic and partition.
    pub async fn ends(&self, node: usize) -> BTreeMap<String, Offset> {
        let report = self.report(node).await;
        let partitions = report.shards.iter().flat_map(|shard| &shard.partitions);
        partitions.map(|part| (format!("{}/{}", part.topic, part.number), part.high_watermark)).collect()
    }

    /// The controller, and the group coordinator if there are any groups.
    pub async fn leaders(&self) -> (Option<usize>, Option<usize>) {
        let mut controller = None;
        let mut coordinator = None;
        for node in (0..MACHINES).filter(|node| self.runs(*node)) {
            let report = self.report(node).await;
            let standing = report.shards[0].status.as_ref();
            controller = controller.or(standing.filter(|one| one.controls == Some(true)).map(|_| node));
            coordinator = coordinator.or((report.groups_count > 0).then_some(node));
        }
        (controller, coordinator)
    }

    /// How many partitions have no leader, according to a node.
    pub async fn leaderless(&self, node: usize) -> usize {
        let report = self.report(node).await;
        report.shards.iter().filter_map(|shard| shard.status.as_ref()).map(|one| one.leaderless).sum()
    }

    /// The number of committed offsets at the coordinator.
    pub async fn positions(&self) -> usize {
        let (_, coordinator) = self.leaders().await;
        let Some(node) = coordinator else { return 0 };
        self.report(node).await.groups.iter().map(|group| group.committed_offsets.len()).sum()
    }

    /// Waits until all three nodes have the same partitions and high watermarks.
    pub async fn wait_equal(&self) {
        let until = self.backend.now().plus(Duration::from_secs(10));
        loop {
            let ends = [self.ends(0).await, self.ends(1).await, self.ends(2).await];
            if ends[0] == ends[1] && ends[1] == ends[2] {
                return;
            }
            assert!(self.backend.now() < until, "the nodes do not agree: {ends:#?}");
            self.backend.sleep(ms(50)).await;
        }
    }
}
