//! A fixture of simulated nodes with security, alone or as a cluster. Links are plain and count as TLS;
//! logins, ACLs and quotas are the real code.
#![allow(dead_code, reason = "each group of tests uses a part of it")]

mod admin;
mod clients;

pub use clients::secure_hello;
pub use flumen_model::security::ADMIN;

use crate::common::kafka::listening;
use crate::common::{MemHost, NodeEvents, config};
use flumen_access::{LoginConfig, NodeSecurity};
use flumen_engine::security::SecurityTables;
use flumen_io::IoBackend;
use flumen_io::mem::{ClusterMachine, Link, MemCluster, MemProcess};
use flumen_model::node::limits::Limits;
use flumen_model::security::{Acl, Operation, ResourceType, ScramMechanism, principal_of};
use flumen_model::{Error, NodeId};
use flumen_node::{Address, ClusterConfig, Handle, Names, NodeConfig, Secret};
use flumen_sasl::Credentials;
use flumen_simulated_node::{self as simulated, mains};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The local token of the default [`Setup`].
pub const LOCAL_TOKEN: &str = "the token in the data directory";
const NATIVE: u16 = 9644;
const KAFKA: u16 = 9092;
const PEERS: u16 = 9300;
const CORES: usize = 2;
/// Machines beyond the initial nodes join their cluster.
const MACHINES: u32 = 5;
const WAIT_MAX: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub struct Setup {
    /// 1 for a standalone node, or 3 to 5.
    pub nodes: u32,
    pub limits: Limits,
    pub login: fn() -> LoginConfig,
    /// Whether the nodes run with security.
    pub is_secured: bool,
    /// Whether the nodes are running and ready when the script begins.
    pub is_started: bool,
}

impl Default for Setup {
    fn default() -> Setup {
        let login = || LoginConfig { local_token: Some(LOCAL_TOKEN.to_owned()), ..LoginConfig::default() };
        Setup { nodes: 1, limits: Limits::simulation(), login, is_secured: true, is_started: true }
    }
}

/// One run of a node's process.
struct Incarnation {
    process: MemProcess,
    seen: Arc<NodeEvents>,
    handle: Arc<Handle>,
    security: Option<Arc<NodeSecurity>>,
}

/// The nodes are numbered from 1, and have two cores and two shards each.
pub struct Secured {
    /// The clients' machine.
    pub backend: MemHost,
    pub cluster: MemCluster,
    setup: Setup,
    machines: Vec<ClusterMachine>,
    running: RefCell<BTreeMap<u32, Incarnation>>,
}

/// Resolves host names that are IP addresses.
#[derive(Debug)]
struct Literal;

impl Names for Literal {
    fn resolve(&self, host: &str, port: u16) -> Option<SocketAddr> {
        Some(SocketAddr::new(host.parse().ok()?, port))
    }
}

/// Runs a script beside a new standalone node that enforces security.
pub fn on_node<F: Future<Output = ()> + 'static>(seed: u64, script: impl FnOnce(Rc<Secured>) -> F + 'static) {
    run(seed, Setup::default(), script);
}

/// Runs a script beside a new cluster of three that enforces security.
pub fn on_cluster<F: Future<Output = ()> + 'static>(
    seed: u64,
    script: impl FnOnce(Rc<Secured>) -> F + 'static,
) {
    run(seed, Setup { nodes: 3, ..Setup::default() }, script);
}

pub fn run<F: Future<Output = ()> + 'static>(
    seed: u64,
    setup: Setup,
    script: impl FnOnce(Rc<Secured>) -> F + 'static,
) {
    let cluster = MemCluster::new();
    let machine = |id| cluster.machine(&format!("node {id}"), [10, 0, 0, id as u8].into());
    let machines = (1..=MACHINES).map(machine).collect();
    let network = cluster.clone();
    let whole = move |backend| async move {
        let nodes =
            Rc::new(Secured { backend, cluster: network, setup, machines, running: RefCell::default() });
        if nodes.setup.is_started {
            (1..=nodes.setup.nodes).for_each(|id| nodes.start(id));
            nodes.wait_ready().await;
        }
        script(nodes.clone()).await;
        for (id, incarnation) in nodes.running.borrow().iter() {
            assert_eq!(incarnation.seen.failed.get(), None, "node {id}");
        }
    };
    cluster.run(seed, whole).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    cluster.release_memory();
}

pub fn password_of(user: &str) -> String {
    if user == ADMIN { simulated::ADMIN_PASSWORD.to_owned() } else { format!("password of {user}") }
}

pub fn credentials_of(user: &str) -> Credentials {
    Credentials::scram(ScramMechanism::Sha256, user, password_of(user))
}

/// Allows a user one operation on one resource, from any host.
pub fn acl(user: &str, operation: Operation, resource_type: ResourceType, name: &str) -> Acl {
    Acl::allow(&principal_of(user), operation, resource_type, name)
}

impl Secured {
    pub fn machine(&self, id: u32) -> &ClusterMachine {
        &self.machines[id as usize - 1]
    }

    pub fn native_address(&self, id: u32) -> SocketAddr {
        self.machine(id).address(NATIVE)
    }

    pub fn kafka_address(&self, id: u32) -> SocketAddr {
        self.machine(id).address(KAFKA)
    }

    /// The configuration with which [`Secured::start`] starts a node.
    pub fn config(&self, id: u32) -> NodeConfig {
        let initial = 1..=self.setup.nodes;
        let at = |id| Address { host: self.machine(id).ip().to_string(), port: PEERS };
        let is_initial = initial.contains(&id);
        let cluster = ClusterConfig {
            node: is_initial.then_some(NodeId(id)),
            listen: self.machine(id).address(PEERS),
            members: initial.clone().filter(|_| is_initial).map(|id| (NodeId(id), at(id))).collect(),
            join: initial.filter(|_| !is_initial).map(at).collect(),
            rack: String::new(),
            accepts_loss: false,
            peer_advertised: None,
            native_advertised: None,
            secret: Some(Secret::from_file(b"known to all nodes").unwrap()),
            resolver: Arc::new(Literal),
        };
        let login = LoginConfig { local_addresses: vec![self.machine(id).ip()], ..(self.setup.login)() };
        NodeConfig {
            native: self.native_address(id),
            kafka: Some(listening(self.kafka_address(id), 1)),
            cluster: (self.setup.nodes > 1).then_some(cluster),
            security: self.setup.is_secured.then(|| simulated::security(login)),
            limits: self.setup.limits.clone(),
            ..config(CORES as u16)
        }
    }

    pub fn start(&self, id: u32) {
        self.start_with(id, |_| {});
    }

    /// Starts a node with other settings.
    pub fn start_with(&self, id: u32, change: impl FnOnce(&mut NodeConfig)) {
        let mut config = self.config(id);
        change(&mut config);
        let security = config.security.as_ref().map(|security| security.node.clone());
        let seen = Arc::new(NodeEvents::default());
        let handle = Arc::new(Handle::new(CORES));
        let process =
            self.machine(id).start(|machine| mains(machine, CORES, config, seen.clone(), handle.clone()));
        self.running.borrow_mut().insert(id, Incarnation { process, seen, handle, security });
    }

    /// As `kill -9` does.
    pub fn kill(&self, id: u32) {
        self.running.borrow_mut().remove(&id).expect("the node runs").process.kill();
    }

    pub fn process(&self, id: u32) -> MemProcess {
        self.running.borrow()[&id].process.clone()
    }

    /// The nodes that run.
    pub fn alive(&self) -> Vec<u32> {
        self.running.borrow().keys().copied().collect()
    }

    /// Cuts a node off from its peers. Clients still reach it.
    pub fn isolate(&self, id: u32) {
        for other in (1..=MACHINES).filter(|other| *other != id) {
            self.cluster.set_links(self.machine(id), self.machine(other), Link::CUT);
        }
    }

    pub fn is_ready(&self, id: u32) -> bool {
        let seen = self.running.borrow()[&id].seen.clone();
        assert_eq!(seen.failed.get(), None, "node {id}");
        seen.ready.get().is_some()
    }

    /// Waits until all running nodes are ready.
    pub async fn wait_ready(&self) {
        let are_ready = || self.alive().into_iter().all(|id| self.is_ready(id));
        assert!(self.cluster.until(WAIT_MAX, are_ready).await, "a node does not become ready");
    }

    /// Waits for a node to fail, and ends its process.
    pub async fn failure(&self, id: u32) -> Error {
        let seen = self.running.borrow()[&id].seen.clone();
        assert!(
            self.cluster.until(WAIT_MAX, || seen.failed.get().is_some()).await,
            "node {id} keeps running"
        );
        self.kill(id);
        seen.failed.get().unwrap().clone()
    }

    pub fn security(&self, id: u32) -> Arc<NodeSecurity> {
        self.running.borrow()[&id].security.clone().expect("the node has security")
    }

    /// The users, ACLs and mode of a ready node.
    pub fn tables(&self, id: u32) -> Arc<SecurityTables> {
        self.running.borrow()[&id].handle.security_tables().expect("the node is ready and has security")
    }

    /// Polls until a condition holds.
    pub async fn wait<T>(&self, what: &str, look: impl AsyncFn() -> Option<T>) -> T {
        let until = self.backend.now().plus(WAIT_MAX);
        loop {
            if let Some(found) = look().await {
                return found;
            }
            assert!(self.backend.now() < until, "timed out waiting until {what}");
            self.backend.sleep(Duration::from_millis(20)).await;
        }
    }
}
