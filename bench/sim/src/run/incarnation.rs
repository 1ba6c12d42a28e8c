//! One incarnation of the node: it runs with the clients until they finish, it is killed, or it fails.

use super::{DATA, MEMORY_FLUSHED_WITHIN};
use crate::oracle::{Invariant, Recovery};
use crate::plan::Plan;
use crate::scenario::Fault;
use crate::sim::Shared;
use crate::transport::{KAFKA, NATIVE};
use crate::workload::{Clients, Leave, leftovers, verify};
use flumen_io::mem::{DiskTrigger, Faults, MemBackend, MemMachine, MemWorld, Outcome};
use flumen_io::{IoBackend, Machine};
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, Error};
use flumen_node::{Handle, KafkaConfig, KafkaListener, Listening, Main, NodeConfig, Observer};
use flumen_simulated_node::mains;
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The maximum simulated duration of an incarnation, which detects hangs.
const INCARNATION_MAX: Duration = Duration::from_secs(1800);
/// A node without faults is ready within this time.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// A node notices a stop request and closes its connections within this time.
const STOP_TIMEOUT: Duration = Duration::from_millis(200);
/// More polls than this indicate a livelock.
const POLLS_MAX: u64 = 200_000_000;

/// When the process is killed.
#[derive(Clone, Debug)]
pub(super) enum Kill {
    /// After this many polls.
    Polls(u64),
    /// Shortly after a matching disk change.
    Change(DiskTrigger),
}

/// The parameters of one incarnation.
#[derive(Clone, Debug)]
pub(super) struct Incarnation {
    pub(super) number: u64,
    /// The last incarnation has no faults, and everything must recover in it.
    pub(super) last: bool,
    pub(super) seed: u64,
    pub(super) kill: Option<Kill>,
    pub(super) leave: Leave,
    /// The faults end halfway, and everything must recover without a restart.
    pub(super) faults_end_midway: bool,
    /// The node is stopped while the clients are active.
    pub(super) under_load: bool,
    /// The node is killed during a request of the operator.
    pub(super) killed_during_request: bool,
}

/// How an incarnation ended.
#[derive(Clone, Debug, Default)]
pub(super) struct End {
    /// The process was killed.
    pub(super) crashed: bool,
    /// The node exited with an error.
    pub(super) failed: bool,
    /// The node became ready.
    pub(super) served: bool,
    /// The clients' clock when the node failed, or else at or shortly before the end.
    pub(super) at: u64,
    /// The clients' clock when the process was gone: a node that has failed still responds for a while.
    pub(super) gone_at: u64,
}

/// Records the node's readiness and fatal error.
#[derive(Default)]
struct NodeObserver {
    ready: OnceLock<SocketAddr>,
    failed: OnceLock<Error>,
    at: AtomicU64,
    gone_at: AtomicU64,
}

impl Observer for NodeObserver {
    fn formatting(&self, _: u64, _: u64) {}

    fn ready(&self, listening: Listening) {
        let _ = self.ready.set(listening.native);
    }

    fn failed(&self, error: Error) {
        let _ = self.failed.set(error);
    }
}

fn config(plan: &Plan) -> NodeConfig {
    let listen = KAFKA.parse().expect("a constant address");
    let kafka = KafkaConfig {
        listeners: vec![KafkaListener { listen, advertised: None }],
        broker_per_core: plan.has_broker_per_core(),
        auto_create_topics: true,
        default_partitions: 1,
    };
    NodeConfig {
        data: DATA.into(),
        require_existing: false,
        native: NATIVE.parse().expect("a constant address"),
        kafka: Some(kafka),
        cluster: None,
        security: None,
        shards: plan.shards,
        limits: plan.limits(),
        topic_defaults: TopicSettings::default(),
        version: "simulated",
    }
}

/// Runs one incarnation.
pub(super) fn run_incarnation(
    plan: &Plan,
    incarnation: &Incarnation,
    world: &MemWorld,
    shared: &Shared,
    clients: &Clients,
) -> End {
    let mut machine =
        MemMachine::new(world.clone(), incarnation.seed).stop_after(INCARNATION_MAX).poll_budget(POLLS_MAX);
    machine = match incarnation.kill.clone() {
        Some(Kill::Polls(polls)) => machine.stop_after_polls(polls),
        Some(Kill::Change(trigger)) => machine.stop_at_change(trigger),
        None => machine,
    };
    let seen = Arc::new(NodeObserver::default());
    let handle = Arc::new(Handle::new(plan.cores));
    let mut all: Vec<Main<MemBackend>> =
        mains(&mut machine, plan.cores, config(plan), seen.clone(), handle.clone());
    let mine = shared.clone();
    let seen_by = seen.clone();
    let clients = clients.clone();
    let bytes_read = world.bytes_read();
    let stop_handle = handle.clone();
    let lived = incarnation.clone();
    all.push(Box::new(move |backend| {
        Box::pin(async move {
            let incarnation = lived;
            let faults_ended = Rc::new(Cell::new(incarnation.last));
            if incarnation.under_load {
                drop(backend.spawn(end_under_load(backend.clone(), mine.clone(), stop_handle)));
            }
            let coordinator =
                Coordinator { shared: mine, seen: seen_by, clients, incarnation, bytes_read, faults_ended };
            coordinator.run(&backend).await;
            handle.stop();
        })
    }));
    shared.count("lives", 1);
    if let Err(error) = machine.run(all) {
        shared.report(Invariant::NodeServes, format!("the simulated machine failed: {error}"));
    }
    check(plan, incarnation, world, shared, &seen)
}

/// Checks how an incarnation ended.
fn check(
    plan: &Plan,
    incarnation: &Incarnation,
    world: &MemWorld,
    shared: &Shared,
    seen: &NodeObserver,
) -> End {
    let report = world.last_run().expect("the machine has just run");
    let stopped = report.outcome == Outcome::Stopped;
    let killed = stopped && report.elapsed < INCARNATION_MAX;
    let triggered = killed && matches!(incarnation.kill, Some(Kill::Change(_)));
    shared.count("kills shortly after a disk change", u64::from(triggered));
    let failed = seen.failed.get().cloned();
    let served = seen.ready.get().is_some();
    if let Some(error) = &failed {
        shared.count(&format!("node exited with an error: {:?}", error.code), 1);
        if !may_fail(plan, incarnation, error) {
            let what =
                format!("the node failed in incarnation {}: {:?} {error}", incarnation.number, error.code);
            shared.report(Invariant::NodeServes, what);
        }
    } else if stopped && !killed {
        let what = format!("incarnation {} did not end within {INCARNATION_MAX:?}", incarnation.number);
        shared.report(Invariant::RecoversAfterFaults, what);
    }
    let in_recovery = killed && !served;
    shared.count("fault: kill before the node was ready", u64::from(in_recovery));
    shared.count("incarnations that ended cleanly", u64::from(!stopped && failed.is_none()));
    let at = seen.at.load(Ordering::Relaxed);
    let gone_at = seen.gone_at.load(Ordering::Relaxed);
    End { crashed: stopped, failed: failed.is_some(), served, at, gone_at }
}

/// Whether the node may exit with this error: its disk failed, or it reports a corrupt data directory.
fn may_fail(plan: &Plan, incarnation: &Incarnation, error: &Error) -> bool {
    match plan.has_corruption() {
        true => matches!(error.code, Code::Corrupt | Code::LogFailed | Code::InvalidRequest),
        false => plan.may_fail() && !incarnation.last,
    }
}

/// Runs the clients and checks of one incarnation.
struct Coordinator {
    shared: Shared,
    seen: Arc<NodeObserver>,
    clients: Clients,
    incarnation: Incarnation,
    /// The bytes read from the disk before this incarnation.
    bytes_read: u64,
    /// No fault is active.
    faults_ended: Rc<Cell<bool>>,
}

impl Coordinator {
    async fn run(self, backend: &MemBackend) {
        self.shared.lock().oracle.groups.node_starts(backend.now().0);
        if !self.is_ready(backend).await {
            return;
        }
        drop(backend.spawn(watch(backend.clone(), self.shared.clone(), self.seen.clone())));
        self.verify(backend, true).await;
        if self.incarnation.faults_end_midway {
            drop(backend.spawn(end_faults(backend.clone(), self.shared.clone(), self.faults_ended.clone())));
        }
        let heals = self.incarnation.last || self.incarnation.faults_end_midway;
        let left = self
            .clients
            .work(backend, &self.shared, self.incarnation.number, self.incarnation.leave, heals)
            .await;
        if self.faults_ended.get() && !self.shared.is_over() {
            self.heal(backend, left).await;
        }
    }

    /// Checks that everything recovers in time after all faults have ended.
    async fn heal(&self, backend: &MemBackend, left: usize) {
        if left > 0 {
            let what = format!("{left} producers still wait for results after the last fault");
            self.shared.report(Invariant::RecoversAfterFaults, what);
        }
        verify::accepts_records(backend, &self.shared).await;
        // Records acked from memory are committed by then.
        backend.sleep(MEMORY_FLUSHED_WITHIN).await;
        self.verify(backend, false).await;
        let corrupt = self.shared.lock().plan.has_corruption();
        if self.incarnation.last && !corrupt && !self.shared.is_over() {
            leftovers::are_deleted(backend, &self.shared).await;
        }
    }

    async fn is_ready(&self, backend: &MemBackend) -> bool {
        let began = backend.now();
        let until = began.plus(READY_TIMEOUT);
        while self.seen.ready.get().is_none() {
            if self.seen.failed.get().is_some() {
                return false;
            }
            if backend.now() >= until {
                if self.must_respond() {
                    let what = format!("the node is not ready after {READY_TIMEOUT:?}");
                    self.shared.report(Invariant::NodeServes, what);
                }
                return false;
            }
            backend.sleep(Duration::from_millis(1)).await;
        }
        self.check_recovery(backend, backend.now().since(began));
        true
    }

    fn check_recovery(&self, backend: &MemBackend, took: Duration) {
        let bytes_read = backend.world().bytes_read() - self.bytes_read;
        let mut sim = self.shared.lock();
        let journal_bytes = journal_bytes(backend).max(sim.plan.journal_bytes * u64::from(sim.plan.shards));
        let unhindered = sim.plan.is_unhindered() || self.incarnation.last;
        sim.stats.max("percent of the journals read in a recovery", bytes_read * 100 / journal_bytes);
        if unhindered {
            sim.stats.max("milliseconds of a recovery without faults", took.as_millis() as u64);
        }
        sim.oracle.recovered(&Recovery { bytes_read, journal_bytes, took, unhindered });
    }

    fn must_respond(&self) -> bool {
        let sim = self.shared.lock();
        let disturbs = [Fault::DiskErrors, Fault::FullDisk, Fault::SlowDisk, Fault::Network, Fault::Clock];
        self.faults_ended.get() || !disturbs.iter().any(|fault| sim.plan.has(*fault))
    }

    async fn verify(&self, backend: &MemBackend, settled: bool) {
        self.shared.log(backend.now().0, || "verifying everything".to_string());
        let verified = verify::everything(backend, &self.shared, settled).await;
        if let Err(verify::Unverified { why, is_corrupt }) = verified {
            self.shared.count("verifications without a response", 1);
            self.shared.log(backend.now().0, || format!("verification got no response: {why}"));
            // With a lying disk, reads may fail intermittently. With bit rot alone, data is served or
            // reported as corrupt.
            let plan = self.shared.lock().plan.clone();
            let is_excused = plan.has(Fault::LyingDisk) || is_corrupt && plan.has_corruption();
            if self.must_respond() && !is_excused && self.seen.failed.get().is_none() {
                self.shared.report(Invariant::NodeServes, format!("verification got no response: {why}"));
            }
        }
    }
}

/// The total size of all journal files. It grows when a node crashes repeatedly before it can free a file.
fn journal_bytes(backend: &MemBackend) -> u64 {
    let files = backend.world().files();
    files
        .iter()
        .filter(|(path, _)| path.components().any(|part| part.as_os_str() == "journal"))
        .map(|file| file.1)
        .sum()
}

/// Waits until half of the incarnation's steps are taken.
async fn wait_until_halfway(backend: &MemBackend, shared: &Shared) {
    let half = shared.steps_left() / 2;
    while shared.steps_left() > half && !shared.is_over() {
        backend.sleep(Duration::from_millis(20)).await;
    }
}

/// Stops the node halfway. The clients continue until it is gone.
async fn end_under_load(backend: MemBackend, shared: Shared, handle: Arc<Handle>) {
    wait_until_halfway(&backend, &shared).await;
    shared.log(backend.now().0, || "stopping the node".to_string());
    shared.count("nodes stopped under load", 1);
    handle.stop();
    backend.sleep(STOP_TIMEOUT).await;
    shared.end_incarnation();
}

/// Ends all faults halfway through an incarnation.
async fn end_faults(backend: MemBackend, shared: Shared, faults_ended: Rc<Cell<bool>>) {
    wait_until_halfway(&backend, &shared).await;
    shared.log(backend.now().0, || "all faults end".to_string());
    shared.count("incarnations whose faults ended halfway", 1);
    backend.world().set_faults(Faults::default());
    faults_ended.set(true);
}

/// Ends the incarnation when the node fails, and records the time for the checks afterwards.
async fn watch(backend: MemBackend, shared: Shared, seen: Arc<NodeObserver>) {
    loop {
        let now = backend.now().0;
        seen.gone_at.store(now, Ordering::Relaxed);
        match seen.failed.get() {
            Some(_) => shared.end_incarnation(),
            None => seen.at.store(now, Ordering::Relaxed),
        }
        backend.sleep(Duration::from_millis(100)).await;
    }
}

thread_local! {
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Captures panic messages instead of printing them: a panic of the simulated process is reported as a
/// violation.
pub fn quiet_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let message = panic.to_string();
        PANIC.with(|kept| kept.borrow_mut().get_or_insert(message).truncate(2_000));
    }));
}

pub(crate) fn take_panic() -> String {
    PANIC.with(|kept| kept.borrow_mut().take()).unwrap_or_else(|| "a panic without a message".to_string())
}
