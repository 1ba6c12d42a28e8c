//! A fixture of three simulated nodes, as native clients see them.

use crate::common::{MemHost, NativeClient, NodeEvents, config};
use flumen_io::IoBackend;
use flumen_io::mem::{ClusterMachine, Link, MemCluster, MemProcess};
use flumen_model::{NodeId, RaftGroupId};
use flumen_node::{Address, Advertised, ClusterConfig, Handle, Names, NodeConfig};
use flumen_simulated_node::mains;
use flumen_wire::{MetadataRequest, StatusRequest};
use std::cell::RefCell;
use std::future::Future;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const NATIVE: u16 = 9644;
const PEERS: u16 = 9300;
const CORES: usize = 2;

/// Resolves host names that are IP addresses.
#[derive(Debug)]
struct Numbers;

impl Names for Numbers {
    fn resolve(&self, host: &str, port: u16) -> Option<SocketAddr> {
        Some(SocketAddr::new(host.parse().ok()?, port))
    }
}

/// Nodes count from 0.
pub struct Nodes {
    pub backend: MemHost,
    pub cluster: MemCluster,
    machines: [ClusterMachine; 3],
    /// The host that all nodes advertise to clients, if it differs from their listen address.
    advertised: Option<&'static str>,
    incarnations: RefCell<Vec<(MemProcess, Arc<NodeEvents>)>>,
}

/// Runs a client beside three nodes that have formed a cluster.
pub fn on_three<F: Future<Output = ()> + 'static>(seed: u64, client: impl FnOnce(Rc<Nodes>) -> F + 'static) {
    on_three_advertising(seed, None, client);
}

/// As [`on_three`], with another advertised host.
pub fn on_three_advertising<F: Future<Output = ()> + 'static>(
    seed: u64,
    advertised: Option<&'static str>,
    client: impl FnOnce(Rc<Nodes>) -> F + 'static,
) {
    let cluster = MemCluster::new();
    let machines = [1, 2, 3].map(|id| cluster.machine(&format!("node {id}"), [10, 0, 0, id].into()));
    let shared = cluster.clone();
    let script = move |backend: MemHost| async move {
        let incarnations = RefCell::default();
        let nodes = Rc::new(Nodes { backend, cluster: shared, machines, advertised, incarnations });
        nodes.start_all().await;
        client(nodes).await;
    };
    cluster.run(seed, script).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    cluster.release_memory();
}

impl Nodes {
    fn begin(&self, node: usize) -> (MemProcess, Arc<NodeEvents>) {
        let at = |machine: &ClusterMachine| Address { host: machine.ip().to_string(), port: PEERS };
        let machine = &self.machines[node];
        let cluster = ClusterConfig {
            node: Some(NodeId(node as u32 + 1)),
            join: Vec::new(),
            rack: String::new(),
            accepts_loss: false,
            listen: machine.address(PEERS),
            members: (1..).map(NodeId).zip(self.machines.iter().map(at)).collect(),
            peer_advertised: None,
            native_advertised: self.advertised.map(|host| Advertised { host: host.to_owned(), port: None }),
            secret: Some(flumen_node::Secret::from_file(b"known to all three").unwrap()),
            resolver: Arc::new(Numbers),
        };
        let native = machine.address(NATIVE);
        let config = NodeConfig { native, cluster: Some(cluster), ..config(CORES as u16) };
        let seen = Arc::new(NodeEvents::default());
        let handle = Arc::new(Handle::new(CORES));
        let process = machine.start(|machine| mains(machine, CORES, config, seen.clone(), handle));
        (process, seen)
    }

    /// A node's disk and clock.
    pub fn world(&self, node: usize) -> flumen_io::mem::MemWorld {
        self.machines[node].world().clone()
    }

    /// As `kill -9`.
    pub fn kill(&self, node: usize) {
        self.incarnations.borrow()[node].0.kill();
    }

    /// As `kill -STOP`.
    pub fn freeze(&self, node: usize) {
        self.incarnations.borrow()[node].0.pause();
    }

    /// As `kill -CONT`.
    pub fn thaw(&self, node: usize) {
        self.incarnations.borrow()[node].0.resume();
    }

    /// Starts a node that was killed, on its old disk.
    pub async fn restart(&self, node: usize) {
        let incarnation = self.begin(node);
        self.incarnations.borrow_mut()[node] = incarnation;
        self.wait_ready().await;
    }

    /// Starts all nodes, on their old disks if they were killed.
    pub async fn start_all(&self) {
        self.incarnations.replace((0..3).map(|node| self.begin(node)).collect());
        self.wait_ready().await;
    }

    /// Adds jitter to the links, so that a response may overtake the metadata update that it refers to.
    pub fn delay_links(&self) {
        let link = Link { spread: Duration::from_millis(30), ..Link::default() };
        for (one, other) in [(0, 1), (0, 2), (1, 2)] {
            self.cluster.set_links(&self.machines[one], &self.machines[other], link);
        }
    }

    /// Cuts a node off from the others for a while; clients still reach it.
    pub fn cut_off(&self, node: usize, time: Duration) {
        for other in (0..3).filter(|other| *other != node) {
            self.cluster.set_links(&self.machines[node], &self.machines[other], Link::CUT);
        }
        let backend = self.backend.clone();
        let cluster = self.cluster.clone();
        drop(self.backend.spawn(async move {
            backend.sleep(time).await;
            cluster.heal_links();
        }));
    }

    /// Drops all packets between the clients and a node, until the links are healed.
    pub fn hide_from_clients(&self, node: usize) {
        self.cluster.set_links(&self.cluster.outside(), &self.machines[node], Link::CUT);
    }

    /// Delays the packets between the clients and a node.
    pub fn delay_clients(&self, node: usize, delay: Duration) {
        self.cluster.set_links(
            &self.cluster.outside(),
            &self.machines[node],
            Link { delay, ..Link::default() },
        );
    }

    /// Resets the clients' connections to a node.
    pub fn reset_clients(&self, node: usize) {
        self.cluster.reset_connections(&self.cluster.outside(), &self.machines[node]);
    }

    async fn wait_ready(&self) {
        let are_ready = || self.incarnations.borrow().iter().all(|(_, seen)| seen.ready.get().is_some());
        let most = Duration::from_secs(20);
        assert!(self.cluster.until(most, are_ready).await, "a node does not begin to serve");
    }

    /// Where a node listens for clients.
    pub fn native(&self, node: usize) -> SocketAddr {
        self.machines[node].address(NATIVE)
    }

    /// A connection to a shard of a node.
    pub async fn connect(&self, node: usize, shard: u16) -> Rc<NativeClient> {
        NativeClient::connect_to(&self.backend, self.native(node), shard).await
    }

    /// A connection to the shard that a node reports for a topic's only partition.
    pub async fn home(&self, node: usize, topic: &str) -> (Rc<NativeClient>, RaftGroupId) {
        let connection = self.connect(node, 0).await;
        let topics = connection.call(&MetadataRequest { topics: vec![topic.into()] }).await.unwrap().topics;
        let partition = &topics[0].partitions[0];
        (self.connect(node, partition.shard.0).await, partition.group)
    }

    /// The node that leads the only partition that there is.
    pub async fn leader(&self) -> usize {
        self.leader_of(&[0, 1, 2]).await
    }

    /// As [`Nodes::leader`], once one of these leads it.
    pub async fn leader_of(&self, alive: &[usize]) -> usize {
        loop {
            for &node in alive {
                for shard in 0..CORES as u16 {
                    let status = self.connect(node, shard).await.call(&StatusRequest {}).await.unwrap();
                    if status.json.contains(r#""leads":1"#) {
                        return node;
                    }
                }
            }
            self.backend.sleep(Duration::from_millis(5)).await;
        }
    }
}
