//! Runs one cluster seed, from empty disks to the final checks.

use super::checks::{ExpectedPartition, judge_copies};
use super::compaction::CompactedTopic;
use super::context::{ClusterContext, Observations};
use super::fault::ClusterFault;
use super::group::Committer;
use super::member::Member;
use super::native_workers::NativeQueue;
use super::operator::Operator;
use super::plan::ClusterPlan;
use super::producer::{Producer, Progress};
use super::queue::Queue;
use super::sequenced::SequencedTopic;
use super::sim_node::{self, SimNode};
use super::topology::TopologyChanger;
use super::transactions::TransactionalTopic;
use super::{
    BOOTSTRAP_TIMEOUT, FAILOVER_TIMEOUT, RECOVERY_TIMEOUT, TOPIC, connections, hardware, idle, impatient,
    partition_client::PartitionClient, reader, security, verify,
};
use crate::oracle::{Invariant, Oracle, Violation};
use crate::report::{EventLog, Stats, counted};
use crate::run::{faults, take_panic};
use flumen_io::IoBackend;
use flumen_io::mem::{ClusterMachine, MemBackend, MemCluster, MemMachine, MemWorld};
use flumen_kafka::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use flumen_kafka::messages::{CreateTopicsRequest, CreateTopicsResponse};
use flumen_kafka::{Api, StrBytes, codes};
use flumen_model::Code;
use flumen_node::check::PartitionReport;
use flumen_simulated_node::{check, copies, format};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;

/// More polls than this indicate a livelock.
const POLLS_MAX: u64 = 100_000_000;
/// The fault-free time at the start of a run.
const WARM_UP: Duration = Duration::from_millis(300);
/// The maximum wait for an operator request or a member assignment to synchronize a fault with.
const SYNC_POINT_TIMEOUT: Duration = Duration::from_secs(1);
/// Availability is checked this long before the fault ends.
const CHECK_BEFORE_END: Duration = Duration::from_millis(100);
/// The number of machine-level events appended to the event log in verbose mode.
const MACHINE_LINES: usize = 60;

/// The result of a seed.
#[derive(Debug)]
pub struct ClusterVerdict {
    /// The plan that was run.
    pub plan: ClusterPlan,
    /// The first violation.
    pub violation: Option<Violation>,
    /// Event counts.
    pub stats: Stats,
    /// A hash of all events: the same seed and plan give the same hash.
    pub trace: u64,
    /// The number of simulated events.
    pub events: u64,
    /// The last events, if the event log was enabled.
    pub event_log: Vec<String>,
}

/// Runs a plan.
pub fn run(plan: &ClusterPlan, event_log: EventLog) -> ClusterVerdict {
    let is_enabled = event_log.is_enabled();
    let verbose = event_log.is_verbose();
    let observed = Rc::new(Observations::new(event_log, &plan.except));
    let cluster = MemCluster::new();
    cluster.set_event_log(verbose);
    cluster.set_poll_budget(Some(POLLS_MAX));
    let machine = |number| cluster.machine(&format!("node {}", number + 1), sim_node::ip(number));
    let machines: Vec<ClusterMachine> = (0..plan.nodes).map(machine).collect();
    if !plan.is_new && plan.drives == 1 {
        install_formatted_disks(&machines, plan.cores);
    }
    let (result, logged) = counted(verbose, || {
        catch_unwind(AssertUnwindSafe(|| {
            live(plan, &cluster, &machines, &observed);
            if !observed.has_violation()
                && ![impatient::SCENARIO.name, idle::SCENARIO.name, connections::SCENARIO.name]
                    .contains(&plan.scenario)
            {
                compare(plan, &machines, &observed);
            }
        }))
    });
    if result.is_err() {
        observed.oracle.borrow_mut().report(Invariant::NoPanic, take_panic());
    }
    let (trace, events) = cluster.last_run().map_or((0, 0), |report| (report.trace, report.events));
    let mut stats = observed.stats.take();
    stats.add(&logged);
    stats.count("seeds", 1);
    stats.count("events", events);
    faults::counts(&cluster.fault_counts())
        .for_each(|(name, times)| stats.count(&format!("fault: {name}"), times));
    let mut event_log = if is_enabled { observed.event_log.borrow().lines() } else { Vec::new() };
    let machine_events = cluster.take_event_log();
    event_log.extend(machine_events.into_iter().rev().take(MACHINE_LINES).rev());
    cluster.release_memory();
    let violation = observed.oracle.borrow().violation().cloned();
    ClusterVerdict { plan: plan.clone(), violation, stats, trace, events, event_log }
}

thread_local! {
    /// Cache of freshly formatted disks by node count and core count, shared by all seeds.
    static FORMATTED: RefCell<BTreeMap<(usize, usize), Vec<MemWorld>>> =
        const { RefCell::new(BTreeMap::new()) };
}

/// Gives each machine a disk with a formatted directory.
fn install_formatted_disks(machines: &[ClusterMachine], cores: usize) {
    let nodes = machines.len();
    let format = |number| {
        let world = MemWorld::new();
        let done =
            format(MemMachine::new(world.clone(), number as u64), sim_node::config(number, nodes, cores));
        done.expect("an empty disk can be formatted");
        world
    };
    FORMATTED.with_borrow_mut(|formatted| {
        let disks = formatted.entry((nodes, cores)).or_insert_with(|| (0..nodes).map(format).collect());
        machines.iter().zip(disks).for_each(|(machine, disk)| machine.world().copy_disk_from(disk));
    });
}

fn live(plan: &ClusterPlan, cluster: &MemCluster, machines: &[ClusterMachine], observed: &Rc<Observations>) {
    let plan = plan.clone();
    let shared = cluster.clone();
    let machines = machines.to_vec();
    let known = observed.clone();
    let seed = plan.seed;
    let script = move |backend: MemBackend| async move {
        if plan.scenario == impatient::SCENARIO.name {
            return Box::pin(impatient::run(plan, backend, shared, machines, known)).await;
        } else if plan.scenario == idle::SCENARIO.name {
            return Box::pin(idle::run(plan, backend, shared, machines, known)).await;
        } else if plan.scenario == connections::SCENARIO.name {
            return Box::pin(connections::run(plan, backend, shared, machines, known)).await;
        }
        let sim_node = |(number, machine)| Rc::new(SimNode::new(&backend, machine, number, &plan));
        let sim_nodes = machines.into_iter().enumerate().map(sim_node).collect();
        let context = Rc::new(ClusterContext::new(plan, backend, shared, sim_nodes, known));
        run_script(&context).await;
    };
    if let Err(error) = cluster.run(seed, script) {
        observed
            .oracle
            .borrow_mut()
            .report(Invariant::NodeServes, format!("the simulated machines failed: {error}"));
    }
}

/// Starts the clients that run throughout the seed.
fn begin_clients(context: &Rc<ClusterContext>) -> Vec<Rc<Progress>> {
    let backend = &context.backend;
    let mut clients = Vec::new();
    for part in 0..context.plan.partitions {
        for _ in 0..context.plan.producers {
            let (client, progress) = Producer::new(context, part, clients.len() as u32);
            drop(backend.spawn(client.run()));
            clients.push(progress);
        }
        drop(backend.spawn(reader::follow(context.clone(), part)));
        drop(backend.spawn(reader::watch_ends(context.clone(), part)));
        if context.plan.has_racks {
            drop(backend.spawn(reader::follow_any_replica(context.clone(), part)));
        }
        if context.plan.has_rereader {
            drop(backend.spawn(reader::reread(context.clone(), part)));
        }
    }
    for number in 0..context.plan.committers {
        let (committer, progress) = Committer::new(context, number);
        drop(backend.spawn(committer.run()));
        clients.push(progress);
    }
    for number in 0..context.plan.members {
        let (member, progress) = Member::new(context, number);
        drop(backend.spawn(member.run()));
        clients.push(progress);
    }
    clients
}

async fn run_script(context: &Rc<ClusterContext>) {
    let backend = &context.backend;
    for sim_node in &context.sim_nodes {
        drop(backend.spawn(sim_node.clone().keep_running(context.clone())));
    }
    drop(backend.spawn(index_disk_writes(context.clone())));
    if !bootstrap(context).await {
        return;
    }
    hardware::begin(context).await;
    let tiering = super::tiering::Tiering::begin(context).await;
    let queue = Queue::begin(context).await;
    let tenants = security::begin(context).await;
    let compacted = CompactedTopic::begin(context).await;
    let transactional = TransactionalTopic::begin(context).await;
    let native_queue = NativeQueue::begin(context).await;
    let sequenced = SequencedTopic::begin(context).await;
    let standby = super::standby::Standby::begin(context, queue.clone(), transactional.clone()).await;
    if !context.plan.link_delay.is_zero() {
        context.apply_link_delay();
    }
    if context.plan.has_slow_disks {
        context.sim_nodes.iter().for_each(|sim_node| sim_node.set_slow(true));
    }
    let mut clients = begin_clients(context);
    let steady = clients.clone();
    clients.extend(tenants);
    clients.extend(sequenced.iter().flat_map(|topic| topic.progress.clone()));
    clients.extend(transactional.iter().flat_map(|topic| topic.progress.clone()));
    clients.extend(compacted.as_ref().and_then(|topic| topic.progress()));
    if context.plan.has_operator {
        let (operator, progress) = Operator::new(context);
        drop(backend.spawn(operator.run()));
        clients.push(progress);
    }
    if context.plan.has_aggressive_clients {
        drop(backend.spawn(Operator::new(context).0.trim()));
    }
    if !context.wait(WARM_UP).await {
        return;
    }
    let topology_changed = backend.spawn(TopologyChanger::new(context).run());
    let workload = compacted.clone().map(|topic| backend.spawn(topic.run_workload()));
    if !inject_faults(context, &steady).await {
        return;
    }
    if let Some(workload) = workload {
        workload.await;
    }
    end_faults(context);
    topology_changed.await;
    refuse_on_removed_machines(context);
    // A locked key can fill a bounded queue, and so stop its producers.
    let timeout = transactional.as_ref().map_or(RECOVERY_TIMEOUT, |topic| topic.recovery_timeout());
    verify::all_clients_served(context, &clients, timeout).await;
    context.end();
    verify::all_requests_resolved(context, &clients).await;
    if let Some(queue) = &queue {
        queue.finish().await;
    }
    if let Some(topic) = compacted {
        topic.finish().await;
    }
    if let Some(topic) = transactional {
        topic.finish().await;
    }
    if let Some(topic) = sequenced {
        topic.finish().await;
    }
    if let Some(queue) = native_queue {
        queue.finish().await;
    }
    verify::all_replicas_caught_up(context).await;
    verify::all_records_readable(context).await;
    if let Some(standby) = standby {
        standby.finish().await;
    }
    if let Some(tiering) = tiering {
        tiering.finish().await;
    }
}

fn end_faults(context: &ClusterContext) {
    context.log(|| "all faults have ended".to_string());
    context.heal_links();
    context.sim_nodes.iter().for_each(|sim_node| sim_node.heal());
}

/// The final checks try all nodes in turn, and would otherwise waste their time on timeouts.
fn refuse_on_removed_machines(context: &ClusterContext) {
    for sim_node in context.sim_nodes.iter().filter(|sim_node| !sim_node.is_used()) {
        sim_node.machine.start(|_| vec![|_| async {}]);
    }
}

/// Injects the faults of the plan, and waits until they have ended. Returns false if a violation came first.
async fn inject_faults(context: &Rc<ClusterContext>, steady: &[Rc<Progress>]) -> bool {
    let mut under_way = Vec::new();
    for fault in context.plan.faults.clone() {
        if !context.wait(fault.after).await {
            return false;
        }
        if context.plan.sync_with_operator || context.plan.sync_with_members {
            let known = context.sync_points();
            let within = if context.plan.sync_with_first_records {
                10 * SYNC_POINT_TIMEOUT
            } else {
                SYNC_POINT_TIMEOUT
            };
            context.cluster.until(within, || context.sync_points() > known).await;
        }
        match context.plan.is_one_by_one {
            true => check_failover(context, steady, fault).await,
            false => under_way.push(context.backend.spawn(fault.inject(context.clone()))),
        }
    }
    for fault in under_way {
        fault.await;
    }
    true
}

/// Injects one fault and checks that the other nodes serve all clients before it ends.
async fn check_failover(context: &Rc<ClusterContext>, steady: &[Rc<Progress>], fault: ClusterFault) {
    verify::all_clients_served(context, steady, RECOVERY_TIMEOUT).await;
    let description = format!("{:?} of {:?}", fault.kind, fault.target);
    let duration = fault.duration;
    let under_way = context.backend.spawn(fault.inject(context.clone()));
    let served_since = context.backend.now().plus(FAILOVER_TIMEOUT).0;
    if !context.wait(duration - CHECK_BEFORE_END).await {
        return;
    }
    let waiting = steady.iter().filter(|client| client.acked_at.get() < served_since);
    let why: Vec<_> = waiting.map(|client| client.refusal.borrow().clone()).collect();
    if !why.is_empty() {
        let what = format!(
            "{} clients are not served {FAILOVER_TIMEOUT:?} after {description} began: {why:?}",
            why.len()
        );
        context.report(Invariant::AvailableDuringFault, what);
    }
    under_way.await;
}

/// Polls often, because a machine remembers only its last writes.
async fn index_disk_writes(context: Rc<ClusterContext>) {
    loop {
        context.index_disk_writes();
        context.backend.sleep(Duration::from_millis(10)).await;
    }
}

/// Waits until the cluster is up, and creates the main topic.
async fn bootstrap(context: &Rc<ClusterContext>) -> bool {
    let until = context.backend.now().plus(BOOTSTRAP_TIMEOUT);
    let mut partition_client = PartitionClient::new(context, "operator", context.key(0));
    let mut refusal = "no node is ready".to_string();
    while context.backend.now() < until && !context.observed.has_violation() {
        if context.used().all(|sim_node| sim_node.is_ready()) {
            match create(context, &mut partition_client).await {
                Ok(()) => {
                    context.log(|| format!("created topic {TOPIC}"));
                    context.observed.oracle.borrow_mut().topics.created(context.topic());
                    return true;
                }
                Err(why) => refusal = why,
            }
            partition_client.connect_to((partition_client.node() + 1) % context.plan.nodes);
        }
        context.backend.sleep(Duration::from_millis(50)).await;
    }
    context.report(
        Invariant::NodeServes,
        format!("failed to create the topic within {BOOTSTRAP_TIMEOUT:?}: {refusal}"),
    );
    false
}

async fn create(context: &ClusterContext, partition_client: &mut PartitionClient) -> Result<(), String> {
    let replicas_min = CreatableTopicConfig::default()
        .with_name(StrBytes::from_static_str("min.insync.replicas"))
        .with_value(Some(StrBytes::from_string(context.plan.replicas_min.to_string())));
    let topic = CreatableTopic::default()
        .with_name(sim_node::topic())
        .with_num_partitions(context.plan.partitions as i32)
        .with_replication_factor(-1)
        .with_configs(vec![replicas_min]);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(5_000);
    let response: Option<CreateTopicsResponse> = partition_client.request(Api::CreateTopics, &request).await;
    let response = response.and_then(|mut response| response.topics.pop()).ok_or("no response")?;
    let exists = [codes::NONE, Code::TopicExists.kafka()].contains(&response.error_code);
    let why = || {
        format!("node {}: {} {:?}", partition_client.node() + 1, response.error_code, response.error_message)
    };
    if exists { Ok(()) } else { Err(why()) }
}

/// Compares the replicas on disk after all nodes have stopped.
fn compare(plan: &ClusterPlan, machines: &[ClusterMachine], observed: &Observations) {
    let mut found = Vec::new();
    let wanted = wanted(&observed.oracle.borrow());
    let has_bit_rot = |node: usize| {
        node == plan.bit_rot_node
            && machines[node].world().fault_counts().get("rot").is_some_and(|times| *times > 0)
    };
    for (node, machine) in machines.iter().enumerate() {
        if observed.unused.borrow().contains(&node) {
            found.push(Some(Vec::new()));
            continue;
        }
        // Skip a disk with bit rot if it is reported as corrupt. Otherwise it must match the other replicas.
        if has_bit_rot(node) && is_reported_corrupt(machine.world().copy(), plan) {
            observed.stats.borrow_mut().count("disks reported as corrupt", 1);
            found.push(None);
            continue;
        }
        let copied = copies(
            MemMachine::new(machine.world().copy(), plan.seed),
            sim_node::data(plan.drives),
            sim_node::limits(),
        );
        match copied {
            Ok(copies) => found.push(Some(copies)),
            Err(error) => {
                let what = format!("failed to read the disk of {} after the run: {error}", machine.name());
                return observed.oracle.borrow_mut().report(Invariant::CorruptionReported, what);
            }
        }
    }
    let mut report = |invariant, what| observed.oracle.borrow_mut().report(invariant, what);
    let compared = judge_copies(&found, &wanted, plan.replicas.min(plan.nodes), &mut report);
    observed.stats.borrow_mut().count("bytes compared between replicas", compared);
}

/// Whether `flumen check` rejects a stopped node's directory or finds corruption in it.
fn is_reported_corrupt(disk: MemWorld, plan: &ClusterPlan) -> bool {
    let report = check(MemMachine::new(disk, plan.seed), sim_node::data(plan.drives), sim_node::limits());
    !report.is_ok_and(|report| {
        let is_corrupt = |part: &PartitionReport| part.corrupt.is_some() || !part.lost.is_empty();
        report.corruption.is_empty() && !report.partitions.iter().any(is_corrupt)
    })
}

/// All existing partitions, each with the highest log start offset that was requested.
fn wanted(oracle: &Oracle) -> Vec<ExpectedPartition> {
    let keys = oracle.topics.live().flat_map(|run| run.keys().map(|key| (run.name.clone(), key)));
    keys.map(|(topic, key)| ExpectedPartition {
        topic,
        number: key.number,
        trim_requested: oracle.topics.part(key).trim_requested,
    })
    .collect()
}
