//! A simulated machine that runs the shipped node, and restarts it whenever it exits, as a supervisor would.

use super::TOPIC;
use super::context::ClusterContext;
use super::hardware::SECOND_DRIVE;
use super::plan::{ClusterPlan, Slowness};
use crate::oracle::Invariant;
use crate::run::DATA;
use flumen_access::LoginConfig;
use flumen_engine::security::SecurityTables;
use flumen_io::IoBackend;
use flumen_io::mem::{ClusterMachine, DiskTrigger, Faults, MemBackend, MemProcess, Rate};
use flumen_model::node::limits::Limits;
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Error, NodeId};
use flumen_node::{
    Address, ClusterConfig, CoreReport, DataPaths, Handle, InitialMode, KafkaConfig, KafkaListener,
    Listening, Names, NodeConfig, Observer, Secret, SecurityConfig,
};
use flumen_simulated_node::{mains, security};
use std::cell::{Cell, RefCell};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The ports that every node listens on.
const NATIVE_PORT: u16 = 9644;
const KAFKA_PORT: u16 = 9092;
const PEERS_PORT: u16 = 9555;
/// The supervisor's minimum restart delay.
const RESTART_DELAY: Duration = Duration::from_millis(50);

/// A machine and its current process.
pub(super) struct SimNode {
    /// The 0-based index of the machine.
    pub(super) number: usize,
    pub(super) machine: ClusterMachine,
    config: NodeConfig,
    backend: MemBackend,
    running: RefCell<Running>,
    /// The node is a cluster member, or is joining.
    is_used: Cell<bool>,
    /// The node is not restarted before this time.
    down_until: Cell<u64>,
    /// An operator has stopped the node to work on it.
    is_held: Cell<bool>,
    /// The node may exit with an error, because its disk is faulty.
    may_fail: Cell<bool>,
    /// The disk has suffered bit rot.
    has_bit_rot: Cell<bool>,
    /// The disk has returned errors.
    has_disk_errors: Cell<bool>,
    /// When the disk was last replaced with an empty one.
    disk_lost_at: Cell<Option<u64>>,
    faults: RefCell<Faults>,
    slowness: Slowness,
    /// Since when the process has been down or paused.
    silent_since: Cell<Option<u64>>,
    /// When the current process started.
    began_at: Cell<u64>,
}

#[derive(Clone)]
struct Running {
    process: MemProcess,
    handle: Arc<Handle>,
    seen: Arc<NodeObserver>,
}

/// Records the node's readiness and fatal error.
#[derive(Default)]
pub(super) struct NodeObserver {
    pub(super) ready: OnceLock<()>,
    failed: OnceLock<Error>,
}

impl Observer for NodeObserver {
    fn formatting(&self, _: u64, _: u64) {}

    fn ready(&self, _: Listening) {
        let _ = self.ready.set(());
    }

    fn failed(&self, error: Error) {
        let _ = self.failed.set(error);
    }
}

/// Resolves IP addresses only: simulated machines have no host names.
#[derive(Debug)]
struct Addresses;

impl Names for Addresses {
    fn resolve(&self, host: &str, port: u16) -> Option<SocketAddr> {
        host.parse().ok().map(|ip| SocketAddr::new(ip, port))
    }
}

/// The IP address of the machine with this 0-based index.
pub(super) fn ip(number: usize) -> IpAddr {
    [10, 0, 0, number as u8 + 1].into()
}

/// A node's Kafka address.
pub(super) fn kafka(number: usize) -> SocketAddr {
    SocketAddr::new(ip(number), KAFKA_PORT)
}

/// A node's rack.
pub(super) fn rack(number: usize) -> &'static str {
    ["a", "b", "c"][number % 3]
}

/// The data directories of a node with one or two drives.
pub(super) fn data(drives: usize) -> DataPaths {
    DataPaths::new([DATA, SECOND_DRIVE][..drives].iter().map(Into::into).collect())
        .expect("they do not overlap")
}

/// The limits of each node.
pub(super) fn limits() -> Limits {
    Limits::simulation()
}

/// A node's native protocol address.
pub(super) fn native(number: usize) -> SocketAddr {
    SocketAddr::new(ip(number), NATIVE_PORT)
}

/// The configuration of a node in a cluster with `nodes` initial members.
pub(super) fn config(number: usize, nodes: usize, cores: usize) -> NodeConfig {
    let own = |port| SocketAddr::new(ip(number), port);
    let member = |number: usize| {
        (NodeId(number as u32 + 1), Address { host: ip(number).to_string(), port: PEERS_PORT })
    };
    let cluster = ClusterConfig {
        node: Some(member(number).0),
        join: (0..number).filter(|_| number >= nodes).map(|other| member(other).1).collect(),
        rack: rack(number).to_owned(),
        accepts_loss: false,
        listen: own(PEERS_PORT),
        members: (0..nodes).filter(|_| number < nodes && nodes > 1).map(member).collect(),
        peer_advertised: None,
        native_advertised: None,
        secret: Some(Secret::from_file(&[b'x'; 64]).expect("it is long enough")),
        resolver: Arc::new(Addresses),
    };
    let kafka = KafkaConfig {
        listeners: vec![KafkaListener { listen: own(KAFKA_PORT), advertised: None }],
        broker_per_core: false,
        auto_create_topics: false,
        default_partitions: 1,
    };
    NodeConfig {
        data: DATA.into(),
        require_existing: false,
        native: native(number),
        kafka: Some(kafka),
        cluster: Some(cluster),
        security: None,
        shards: cores as u16,
        limits: limits(),
        topic_defaults: TopicSettings::default(),
        version: "simulated",
    }
}

/// A node's configuration in a plan. Without topology changes, one node gets a default retention that would
/// delete every record at once.
fn planned_config(number: usize, plan: &ClusterPlan) -> NodeConfig {
    let mut config = config(number, plan.first_nodes(), plan.cores);
    config.data = data(plan.drives);
    config.limits.default_replicas = plan.replicas;
    if number == 1 && plan.changes.is_empty() {
        config.topic_defaults.set("retention.ms", "1").expect("a valid setting");
    }
    if let Some(compaction) = &plan.compaction {
        config.limits = compaction.limits(config.limits);
    }
    if let Some(transactions) = &plan.transactions {
        config.limits.segment_bytes = transactions.segment_bytes;
    }
    if !plan.features.is_empty() {
        // The clients of all features may meet on one node.
        config.limits.connections_max *= 4;
    }
    config.cluster = config.cluster.filter(|_| plan.nodes > 1);
    config.security = plan.has_security.then(observing);
    config
}

/// Starts a standalone node, without a supervisor, on a machine that has a backup.
pub(super) fn start_restored(machine: &ClusterMachine, number: usize, cores: usize) {
    start(machine, &NodeConfig { cluster: None, ..config(number, 1, cores) });
}

/// Starts a node of a second cluster of three, whose machines follow `first`.
pub(super) fn start_standby(
    machine: &ClusterMachine,
    first: usize,
    number: usize,
    plan: &ClusterPlan,
) -> MemProcess {
    let mut config = config(first + number, 1, plan.cores.min(2));
    let member =
        |at: usize| (NodeId(at as u32 + 1), Address { host: ip(first + at).to_string(), port: PEERS_PORT });
    config.cluster = config.cluster.map(|own| ClusterConfig {
        node: Some(member(number).0),
        join: Vec::new(),
        members: (0..3).map(member).collect(),
        ..own
    });
    config.limits = planned_config(0, plan).limits;
    start(machine, &config).process
}

/// Starts a node without a supervisor.
pub(super) fn start_once(machine: &ClusterMachine, config: &NodeConfig) -> MemProcess {
    start(machine, config).process
}

/// Starts a node whose process exits when it fails, as the shipped one does.
pub(super) fn start_until_failure(
    backend: &MemBackend,
    machine: &ClusterMachine,
    config: &NodeConfig,
) -> MemProcess {
    let Running { process, seen, .. } = start(machine, config);
    let watched = process.clone();
    let clock = backend.clone();
    drop(backend.spawn(async move {
        while watched.exit().is_none() && seen.failed.get().is_none() {
            clock.sleep(Duration::from_millis(50)).await;
        }
        if let Some(error) = seen.failed.get().filter(|_| watched.exit().is_none()) {
            tracing::warn!(%error, "a node exits");
            watched.kill();
        }
    }));
    process
}

/// The disks are formatted without security, so the cluster observes until its operator enforces.
fn observing() -> SecurityConfig {
    SecurityConfig { initial_mode: InitialMode::Observe, ..security(LoginConfig::default()) }
}

fn start(machine: &ClusterMachine, config: &NodeConfig) -> Running {
    // The security state of a process does not outlive it.
    let security = config.security.as_ref().map(|_| observing());
    let config = NodeConfig { security, ..config.clone() };
    let cores = usize::from(config.shards);
    let seen = Arc::new(NodeObserver::default());
    let handle = Arc::new(
        Handle::new(cores).with_object_store(Box::new(flumen_simulated_node::StoreAccess(machine.ip()))),
    );
    let process =
        machine.start(|machine| mains(machine, cores, config.clone(), seen.clone(), handle.clone()));
    Running { process, handle, seen }
}

impl SimNode {
    /// Starts the node for the first time, unless it joins later.
    pub(super) fn new(
        backend: &MemBackend,
        machine: ClusterMachine,
        number: usize,
        plan: &ClusterPlan,
    ) -> SimNode {
        let config = planned_config(number, plan);
        let running = RefCell::new(start(&machine, &config));
        let is_used = Cell::new(number < plan.first_nodes());
        if !is_used.get() {
            running.borrow().process.kill();
        }
        SimNode {
            number,
            machine,
            config,
            is_used,
            backend: backend.clone(),
            running,
            down_until: Cell::new(0),
            is_held: Cell::new(false),
            may_fail: Cell::new(false),
            has_bit_rot: Cell::new(false),
            has_disk_errors: Cell::new(false),
            disk_lost_at: Cell::new(None),
            faults: RefCell::default(),
            slowness: plan.slowness,
            silent_since: Cell::new(None),
            began_at: Cell::new(backend.now().0),
        }
    }

    /// Changes the machine's fault settings.
    pub(super) fn change_faults(&self, change: impl FnOnce(&mut Faults)) {
        let mut faults = self.faults.borrow_mut();
        change(&mut faults);
        self.machine.world().set_faults(faults.clone());
    }

    /// Turns high disk latency on or off.
    pub(super) fn set_slow(&self, is_slow: bool) {
        self.change_faults(|faults| {
            let Slowness { files, per_million, most } = self.slowness;
            faults.disk.slow = Rate::per_million(if is_slow { per_million } else { 0 }).on(&[files]);
            faults.disk.slow_max = most;
        });
    }

    /// Marks the disk as subject to bit rot: from now on the node may permanently refuse its data.
    pub(super) fn inject_bit_rot(&self) {
        self.has_bit_rot.set(true);
        self.may_fail.set(true);
    }

    /// Marks the disk as failing: from now on the node may exit with an error.
    pub(super) fn inject_disk_errors(&self) {
        self.has_disk_errors.set(true);
        self.may_fail.set(true);
    }

    pub(super) fn is_used(&self) -> bool {
        self.is_used.get()
    }

    /// Sets whether the supervisor starts and restarts the node.
    pub(super) fn set_used(&self, is_used: bool) {
        self.is_used.set(is_used);
    }

    /// Whether the node has learned that it was removed from the cluster.
    pub(super) fn is_removed(&self) -> bool {
        self.running.borrow().seen.failed.get().is_some_and(|error| error.message.contains("was removed"))
    }

    /// Whether the running process has reported a fatal error, after which the binary exits.
    pub(super) fn must_exit(&self) -> bool {
        self.running.borrow().seen.failed.get().is_some() && self.process().exit().is_none()
    }

    pub(super) fn has_bit_rot(&self) -> bool {
        self.has_bit_rot.get()
    }

    pub(super) fn set_silent(&self, is_silent: bool) {
        self.silent_since.set(is_silent.then(|| self.backend.now().0));
    }

    /// Whether the node had been down for `time` at moment `at`, and has stayed down since.
    pub(super) fn was_silent_for(&self, time: Duration, at: u64) -> bool {
        self.silent_since.get().is_some_and(|since| since + time.as_nanos() as u64 <= at)
    }

    /// Whether the same process has been running since `time`.
    pub(super) fn runs_since(&self, time: u64) -> bool {
        self.began_at.get() < time && self.process().exit().is_none()
    }

    /// When the current process started; `None` if it has exited.
    pub(super) fn started_at(&self) -> Option<u64> {
        self.process().exit().is_none().then(|| self.began_at.get())
    }

    /// The security tables that the node's first core published last.
    pub(super) fn security_tables(&self) -> Option<Arc<SecurityTables>> {
        self.running.borrow().handle.security_tables()
    }

    pub(super) fn process(&self) -> MemProcess {
        self.running.borrow().process.clone()
    }

    /// Delays the next restart by `time`.
    fn keep_down(&self, time: Duration) {
        self.down_until.set(self.backend.now().plus(time).0);
    }

    pub(super) fn kill(&self, downtime: Duration) {
        self.keep_down(downtime);
        self.process().kill();
    }

    pub(super) fn cut_power(&self, downtime: Duration) {
        self.keep_down(downtime);
        self.machine.cut_power();
    }

    /// Replaces the disk with an empty one.
    pub(super) fn replace_disk(&self, downtime: Duration) {
        self.disk_lost_at.set(Some(self.backend.now().0));
        self.keep_down(downtime);
        self.machine.replace_disk();
    }

    pub(super) fn remove_second_drive(&self) {
        self.disk_lost_at.set(Some(self.backend.now().0));
        let disk = self.machine.world();
        disk.erase(SECOND_DRIVE)
            .and(disk.remount(SECOND_DRIVE, "/removed"))
            .expect("a seed removes one drive");
    }

    /// Kills the node and keeps it down, or lets it restart.
    pub(super) fn set_held(&self, is_held: bool) {
        self.is_held.set(is_held);
        self.process().kill();
    }

    pub(super) fn is_held(&self) -> bool {
        self.is_held.get()
    }

    pub(super) fn has_new_disk(&self) -> bool {
        self.has_lost_disk_since(0)
    }

    pub(super) fn has_lost_disk_since(&self, time: u64) -> bool {
        self.disk_lost_at.get() >= Some(time)
    }

    /// Kills the process or cuts the power shortly after a matching disk change, if the current process makes
    /// one.
    pub(super) fn at_change(self: &Rc<SimNode>, trigger: DiskTrigger, downtime: Duration, power: bool) {
        let sim_node = self.clone();
        self.process().at_change(trigger, move || match power {
            true => sim_node.cut_power(downtime),
            false => sim_node.kill(downtime),
        });
    }

    /// Requests a clean shutdown.
    pub(super) fn stop(&self, downtime: Duration) {
        self.keep_down(downtime);
        self.running.borrow().handle.stop();
    }

    pub(super) fn set_may_fail(&self, may_fail: bool) {
        self.may_fail.set(may_fail || self.has_bit_rot() || self.has_disk_errors.get());
    }

    /// Ends all faults on this machine.
    pub(super) fn heal(&self) {
        self.process().resume();
        self.down_until.set(0);
        self.change_faults(|faults| *faults = Faults::default());
        self.machine.world().set_free_space(None);
        self.machine.world().set_wall_clock(0, 0);
    }

    /// Restarts the node whenever it exits.
    pub(super) async fn keep_running(self: Rc<SimNode>, context: Rc<ClusterContext>) {
        loop {
            let running = self.running.borrow().clone();
            running.process.ended().await;
            self.set_silent(true);
            let node = self.number + 1;
            if let Some(error) = running.seen.failed.get() {
                context.log(|| format!("node {node} exits with an error: {:?} {error}", error.code));
                // A stop request ends the wait to join with this error. The binary ignores it, and exits
                // with 0.
                let was_stopped = running.handle.is_stopped() && error.code == flumen_model::Code::Closed;
                if !self.may_fail.get() && !self.is_removed() && !was_stopped {
                    context.report(
                        Invariant::NodeServes,
                        format!("node {node} exited with an error: {:?} {error}", error.code),
                    );
                }
            }
            self.backend.sleep(RESTART_DELAY).await;
            while self.backend.now().0 < self.down_until.get() || !self.is_used() || self.is_held() {
                self.backend.sleep(Duration::from_millis(10)).await;
            }
            context.log(|| format!("node {node} restarts"));
            *self.running.borrow_mut() = start(&self.machine, &self.config);
            self.set_silent(false);
            self.began_at.set(self.backend.now().0);
        }
    }

    /// Whether the node has reported that it is ready.
    pub(super) fn is_ready(&self) -> bool {
        self.running.borrow().seen.ready.get().is_some()
    }

    /// The status report of each core that responds in time.
    pub(super) async fn reports(&self) -> Vec<CoreReport> {
        const POLLS: usize = 20;
        let handle = self.running.borrow().handle.clone();
        handle.request_reports();
        let mut reports: Vec<Option<CoreReport>> = vec![None; self.config.shards.into()];
        for _ in 0..POLLS {
            self.backend.sleep(Duration::from_millis(10)).await;
            for (core, report) in reports.iter_mut().enumerate() {
                *report = report.take().or_else(|| handle.take_report(core));
            }
            if reports.iter().all(Option::is_some) {
                break;
            }
        }
        reports.into_iter().flatten().collect()
    }
}

/// The main topic's name for requests.
pub(super) fn topic() -> flumen_kafka::messages::TopicName {
    flumen_kafka::messages::TopicName(flumen_kafka::StrBytes::from_static_str(TOPIC))
}
