//! One life of the node: started on the machine with the clients beside it, until they are done, it is killed, or it
//! fails.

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
use flumen_node::simulated::mains;
use flumen_node::{Handle, KafkaConfig, KafkaListener, Listening, Main, NodeConfig, Observer};
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// No life is longer, in simulated time: whoever hangs is seen.
const INCARNATION_MAX: Duration = Duration::from_secs(1800);
/// A node is ready within this time when nothing keeps it.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// A node that is told to end looks up so late, and has closed its connections then.
const STOP_TIMEOUT: Duration = Duration::from_millis(200);
/// Something turns in circles beyond this.
const POLLS_MAX: u64 = 200_000_000;

/// When a process is killed.
#[derive(Clone, Debug)]
pub(super) enum Kill {
    /// After so many polls, whatever it does.
    Polls(u64),
    /// Soon after it has changed something on its disk.
    Change(DiskTrigger),
}

/// What a life is like.
#[derive(Clone, Debug)]
pub(super) struct Incarnation {
    pub(super) number: u64,
    /// Without faults; everything heals.
    pub(super) last: bool,
    pub(super) seed: u64,
    pub(super) kill: Option<Kill>,
    pub(super) leave: Leave,
    /// Its faults end in the middle of it, and all must heal without a restart.
    pub(super) faults_end_midway: bool,
    /// The node is told to end while its clients are at work.
    pub(super) under_load: bool,
    /// It is killed while it does what the operator asks for.
    pub(super) killed_during_request: bool,
}

/// How it ended.
#[derive(Clone, Debug, Default)]
pub(super) struct End {
    /// The process was killed.
    pub(super) crashed: bool,
    /// The node gave up by itself.
    pub(super) failed: bool,
    /// It was ready.
    pub(super) served: bool,
    /// The clients' clock when the node failed, else at the end, or shortly before.
    pub(super) at: u64,
    /// The same when its process was gone: a node that has failed still answers for a while.
    pub(super) gone_at: u64,
}

/// What the node tells.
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
        shards: plan.shards,
        limits: plan.limits(),
        topic_defaults: TopicSettings::default(),
        version: "simulated",
    }
}

/// Lives it.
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
    let (mine, seen_by, clients, bytes_read) =
        (shared.clone(), seen.clone(), clients.clone(), world.bytes_read());
    let (stop_handle, lived) = (handle.clone(), incarnation.clone());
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
        shared.report(Invariant::NodeServes, format!("the machine: {error}"));
    }
    check(plan, incarnation, world, shared, &seen)
}

/// What the end of a life says.
fn check(
    plan: &Plan,
    incarnation: &Incarnation,
    world: &MemWorld,
    shared: &Shared,
    seen: &NodeObserver,
) -> End {
    let report = world.last_run().expect("it has just run");
    let stopped = report.outcome == Outcome::Stopped;
    let killed = stopped && report.elapsed < INCARNATION_MAX;
    let aimed = killed && matches!(incarnation.kill, Some(Kill::Change(_)));
    shared.count("kills soon after a change of the disk", u64::from(aimed));
    let failed = seen.failed.get().cloned();
    let served = seen.ready.get().is_some();
    if let Some(error) = &failed {
        shared.count(&format!("node ended by itself: {:?}", error.code), 1);
        if !may_fail(plan, incarnation, error) {
            let what = format!("the node failed in life {}: {:?} {error}", incarnation.number, error.code);
            shared.report(Invariant::NodeServes, what);
        }
    } else if stopped && !killed {
        let what = format!("life {} did not end within {INCARNATION_MAX:?}", incarnation.number);
        shared.report(Invariant::RecoversAfterFaults, what);
    }
    let in_recovery = killed && !served;
    shared.count("fault: kill before the node was ready", u64::from(in_recovery));
    shared.count("lives that ended cleanly", u64::from(!stopped && failed.is_none()));
    let (at, gone_at) = (seen.at.load(Ordering::Relaxed), seen.gone_at.load(Ordering::Relaxed));
    End { crashed: stopped, failed: failed.is_some(), served, at, gone_at }
}

/// Whether a node may give up: its disk failed it, or its directory is damaged and it says so.
fn may_fail(plan: &Plan, incarnation: &Incarnation, error: &Error) -> bool {
    match plan.has_corruption() {
        true => matches!(error.code, Code::Corrupt | Code::LogFailed | Code::InvalidRequest),
        false => plan.may_fail() && !incarnation.last,
    }
}

/// Runs the clients of a life.
struct Coordinator {
    shared: Shared,
    seen: Arc<NodeObserver>,
    clients: Clients,
    incarnation: Incarnation,
    /// What was read from the disk before this life.
    bytes_read: u64,
    /// No fault is left.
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

    /// All faults are over: everything must heal in time.
    async fn heal(&self, backend: &MemBackend, left: usize) {
        if left > 0 {
            let what =
                format!("{left} producers still wait for their records' fate when all faults are over");
            self.shared.report(Invariant::RecoversAfterFaults, what);
        }
        verify::takes_records(backend, &self.shared).await;
        // What was acked from memory is committed by then.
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
                if self.must_answer() {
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
            sim.stats.max("milliseconds of an unhindered recovery", took.as_millis() as u64);
        }
        sim.oracle.recovered(&Recovery { bytes_read, journal_bytes, took, unhindered });
    }

    fn must_answer(&self) -> bool {
        let sim = self.shared.lock();
        let disturbs = [Fault::DiskErrors, Fault::FullDisk, Fault::SlowDisk, Fault::Network, Fault::Clock];
        self.faults_ended.get() || !disturbs.iter().any(|fault| sim.plan.has(*fault))
    }

    async fn verify(&self, backend: &MemBackend, settled: bool) {
        self.shared.log(backend.now().0, || "everything is being verified".to_string());
        let verified = verify::everything(backend, &self.shared, settled).await;
        if let Err(verify::Unverified { why, is_corrupt }) = verified {
            self.shared.count("verifications without an answer", 1);
            self.shared.log(backend.now().0, || format!("the verification got no answer: {why}"));
            // What a disk lies about may fail now and then; what has only rotted is served, or called damaged.
            let plan = self.shared.lock().plan.clone();
            let is_excused = plan.has(Fault::LyingDisk) || is_corrupt && plan.has_corruption();
            if self.must_answer() && !is_excused && self.seen.failed.get().is_none() {
                self.shared.report(Invariant::NodeServes, format!("a verification got no answer: {why}"));
            }
        }
    }
}

/// Bytes of all files of the journals: they grow when a node dies again and again before it can free one.
fn journal_bytes(backend: &MemBackend) -> u64 {
    let files = backend.world().files();
    files
        .iter()
        .filter(|(path, _)| path.components().any(|part| part.as_os_str() == "journal"))
        .map(|file| file.1)
        .sum()
}

/// Waits until half of the life's steps are taken.
async fn half_time(backend: &MemBackend, shared: &Shared) {
    let half = shared.steps_left() / 2;
    while shared.steps_left() > half && !shared.is_over() {
        backend.sleep(Duration::from_millis(20)).await;
    }
}

/// Tells the node to end in the middle of everything. The clients go on until it is gone.
async fn end_under_load(backend: MemBackend, shared: Shared, handle: Arc<Handle>) {
    half_time(&backend, &shared).await;
    shared.log(backend.now().0, || "the node is told to end".to_string());
    shared.count("nodes that were told to end under load", 1);
    handle.stop();
    backend.sleep(STOP_TIMEOUT).await;
    shared.end_incarnation();
}

/// Ends all faults in the middle of a life.
async fn end_faults(backend: MemBackend, shared: Shared, faults_ended: Rc<Cell<bool>>) {
    half_time(&backend, &shared).await;
    shared.log(backend.now().0, || "all faults end".to_string());
    shared.count("lives whose faults ended in the middle", 1);
    backend.world().set_faults(Faults::default());
    faults_ended.set(true);
}

/// Ends the life when the node fails, and keeps the time for whoever looks at it afterwards.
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

/// Keeps what a panic says instead of printing it: a panic of the simulated process is a finding like any other.
pub fn quiet_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let message = panic.to_string();
        PANIC.with(|kept| kept.borrow_mut().get_or_insert(message).truncate(2_000));
    }));
}

pub(crate) fn take_panic() -> String {
    PANIC.with(|kept| kept.borrow_mut().take()).unwrap_or_else(|| "a panic that says nothing".to_string())
}
