//! One seed from three empty disks to the last check.

use super::checks::{ExpectedPartition, judge_copies};
use super::group::Committer;
use super::member::Member;
use super::operator::Operator;
use super::plan::ClusterPlan;
use super::producer::{Producer, Progress};
use super::queue::Queue;
use super::scene::{Book, Scene};
use super::shape::Architect;
use super::site::{self, Site};
use super::trouble::Trouble;
use super::{FORMS_WITHIN, REPLICAS, SERVES_ON_WITHIN, TOPIC, guide::Guide, reader, verify};
use crate::oracle::{Invariant, Oracle, Violation};
use crate::report::{EventLog, Stats, counted};
use crate::run::{DATA, faults, take_panic};
use flumen_io::IoBackend;
use flumen_io::mem::{ClusterMachine, MemBackend, MemCluster, MemMachine, MemWorld};
use flumen_kafka::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use flumen_kafka::messages::{CreateTopicsRequest, CreateTopicsResponse};
use flumen_kafka::{Api, StrBytes, codes};
use flumen_model::Code;
use flumen_node::check::PartitionReport;
use flumen_node::simulated::{check, copies, format};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;

/// Something turns in circles beyond this.
const POLLS_MAX: u64 = 100_000_000;
/// All work undisturbed for so long before anything happens.
const WORKS_FOR: Duration = Duration::from_millis(300);
/// An operator asks for something within this time, and a member is told something.
const SYNC_POINT_TIMEOUT: Duration = Duration::from_secs(1);
/// Before the end of a trouble.
const LOOKS_BEFORE: Duration = Duration::from_millis(100);
/// Lines of a story that are the machines' own, for whoever wants to hear everything.
const MACHINE_LINES: usize = 60;

/// What came of a seed.
#[derive(Debug)]
pub struct ClusterVerdict {
    /// What was run.
    pub plan: ClusterPlan,
    /// The first promise that was broken.
    pub violation: Option<Violation>,
    /// What happened how often.
    pub stats: Stats,
    /// A number over everything that happened: the same seed and plan give the same.
    pub trace: u64,
    /// Simulated events.
    pub events: u64,
    /// What happened last, when the story was kept.
    pub event_log: Vec<String>,
}

/// Lives through a plan.
pub fn run(plan: &ClusterPlan, event_log: EventLog) -> ClusterVerdict {
    let (is_enabled, verbose) = (event_log.is_enabled(), event_log.is_verbose());
    let book = Rc::new(Book::new(event_log, &plan.except));
    let cluster = MemCluster::new();
    cluster.set_event_log(verbose);
    cluster.set_poll_budget(Some(POLLS_MAX));
    let machine = |number| cluster.machine(&format!("node {}", number + 1), site::ip(number));
    let machines: Vec<ClusterMachine> = (0..plan.nodes).map(machine).collect();
    if !plan.is_new {
        give_disks(&machines, plan.cores);
    }
    let (lived, logged) = counted(verbose, || {
        catch_unwind(AssertUnwindSafe(|| {
            live(plan, &cluster, &machines, &book);
            if !book.has_violation() {
                compare(plan, &machines, &book);
            }
        }))
    });
    if lived.is_err() {
        book.oracle.borrow_mut().report(Invariant::NoPanic, take_panic());
    }
    let (trace, events) = cluster.last_run().map_or((0, 0), |report| (report.trace, report.events));
    let mut stats = book.stats.take();
    stats.add(&logged);
    stats.count("seeds", 1);
    stats.count("events", events);
    faults::counts(&cluster.fired()).for_each(|(name, times)| stats.count(&format!("fault: {name}"), times));
    let mut event_log = if is_enabled { book.event_log.borrow().lines() } else { Vec::new() };
    let machine_events = cluster.take_event_log();
    event_log.extend(machine_events.into_iter().rev().take(MACHINE_LINES).rev());
    cluster.scrap();
    let violation = book.oracle.borrow().violation().cloned();
    ClusterVerdict { plan: plan.clone(), violation, stats, trace, events, event_log }
}

thread_local! {
    /// The disks of nodes that were only formatted, by nodes and cores: the same for all seeds.
    static FORMATTED: RefCell<BTreeMap<(usize, usize), Vec<MemWorld>>> = const { RefCell::new(BTreeMap::new()) };
}

/// Gives each machine a disk with a formatted directory.
fn give_disks(machines: &[ClusterMachine], cores: usize) {
    let nodes = machines.len();
    let format = |number| {
        let world = MemWorld::new();
        let done = format(MemMachine::new(world.clone(), number as u64), site::config(number, nodes, cores));
        done.expect("an empty disk can be formatted");
        world
    };
    FORMATTED.with_borrow_mut(|formatted| {
        let disks = formatted.entry((nodes, cores)).or_insert_with(|| (0..nodes).map(format).collect());
        machines.iter().zip(disks).for_each(|(machine, disk)| machine.world().take_disk_of(disk));
    });
}

fn live(plan: &ClusterPlan, cluster: &MemCluster, machines: &[ClusterMachine], book: &Rc<Book>) {
    let (plan, shared, machines, known) = (plan.clone(), cluster.clone(), machines.to_vec(), book.clone());
    let seed = plan.seed;
    let script = move |backend: MemBackend| async move {
        let site = |(number, machine)| Rc::new(Site::new(&backend, machine, number, &plan));
        let sites = machines.into_iter().enumerate().map(site).collect();
        let scene = Rc::new(Scene::new(plan, backend, shared, sites, known));
        conduct(&scene).await;
    };
    if let Err(error) = cluster.run(seed, script) {
        book.oracle.borrow_mut().report(Invariant::NodeServes, format!("the machines: {error}"));
    }
}

/// Starts the clients that work all the time.
fn begin_clients(scene: &Rc<Scene>) -> Vec<Rc<Progress>> {
    let backend = &scene.backend;
    let mut clients = Vec::new();
    for part in 0..scene.plan.partitions {
        for _ in 0..scene.plan.producers {
            let (client, progress) = Producer::new(scene, part, clients.len() as u32);
            drop(backend.spawn(client.run()));
            clients.push(progress);
        }
        drop(backend.spawn(reader::follow(scene.clone(), part)));
        drop(backend.spawn(reader::watch_ends(scene.clone(), part)));
        if scene.plan.has_rereader {
            drop(backend.spawn(reader::reread(scene.clone(), part)));
        }
    }
    for number in 0..scene.plan.committers {
        let (committer, progress) = Committer::new(scene, number);
        drop(backend.spawn(committer.run()));
        clients.push(progress);
    }
    for number in 0..scene.plan.members {
        let (member, progress) = Member::new(scene, number);
        drop(backend.spawn(member.run()));
        clients.push(progress);
    }
    clients
}

async fn conduct(scene: &Rc<Scene>) {
    let backend = &scene.backend;
    for site in &scene.sites {
        drop(backend.spawn(site.clone().keep_running(scene.clone())));
    }
    drop(backend.spawn(look_at_disks(scene.clone())));
    if !forms(scene).await {
        return;
    }
    let queue = Queue::begin(scene).await;
    if !scene.plan.apart.is_zero() {
        scene.part_nodes();
    }
    if scene.plan.are_slow {
        scene.sites.iter().for_each(|site| site.set_slow(true));
    }
    let mut clients = begin_clients(scene);
    let steady = clients.clone();
    if scene.plan.has_operator {
        let (operator, progress) = Operator::new(scene);
        drop(backend.spawn(operator.run()));
        clients.push(progress);
    }
    if scene.plan.are_restless {
        drop(backend.spawn(Operator::new(scene).0.trim()));
    }
    if !scene.wait(WORKS_FOR).await {
        return;
    }
    let reshaped = backend.spawn(Architect::new(scene).run());
    let mut under_way = Vec::new();
    for trouble in scene.plan.troubles.clone() {
        if !scene.wait(trouble.after).await {
            return;
        }
        if scene.plan.with_the_operator || scene.plan.with_the_members {
            let known = scene.sync_points();
            let within =
                if scene.plan.with_first_records { 10 * SYNC_POINT_TIMEOUT } else { SYNC_POINT_TIMEOUT };
            scene.cluster.until(within, || scene.sync_points() > known).await;
        }
        match scene.plan.is_one_by_one {
            true => serves_on(scene, &steady, trouble).await,
            false => under_way.push(backend.spawn(trouble.befall(scene.clone()))),
        }
    }
    for trouble in under_way {
        trouble.await;
    }
    scene.log(|| "all troubles are over".to_string());
    scene.heal_links();
    scene.sites.iter().for_each(|site| site.heal());
    reshaped.await;
    // Machines that have left refuse connections from now on: the judges ask all by turns, and would spend their time on silent ones.
    for site in scene.sites.iter().filter(|site| !site.is_used()) {
        site.machine.start(|_| vec![|_| async {}]);
    }
    verify::all_are_served(scene, &clients).await;
    scene.end();
    verify::all_is_settled(scene, &clients).await;
    if let Some(queue) = queue {
        queue.finish().await;
    }
    verify::all_have_everything(scene).await;
    verify::all_is_there(scene).await;
}

/// One node is in trouble, and clients must be served by the others before it is over.
async fn serves_on(scene: &Rc<Scene>, steady: &[Rc<Progress>], trouble: Trouble) {
    verify::all_are_served(scene, steady).await;
    let (description, lasts) = (format!("{:?} of {:?}", trouble.kind, trouble.whom), trouble.lasts);
    let under_way = scene.backend.spawn(trouble.befall(scene.clone()));
    let served_since = scene.backend.now().plus(SERVES_ON_WITHIN).0;
    if !scene.wait(lasts - LOOKS_BEFORE).await {
        return;
    }
    let waiting = steady.iter().filter(|client| client.acked_at.get() < served_since);
    let why: Vec<_> = waiting.map(|client| client.refusal.borrow().clone()).collect();
    if !why.is_empty() {
        let what = format!(
            "{} clients are not served {SERVES_ON_WITHIN:?} after {description} began: {why:?}",
            why.len()
        );
        scene.report(Invariant::AvailableDuringFault, what);
    }
    under_way.await;
}

/// The machines remember their last writes alone.
async fn look_at_disks(scene: Rc<Scene>) {
    loop {
        scene.look_at_disks();
        scene.backend.sleep(Duration::from_millis(10)).await;
    }
}

/// Waits until there is a cluster with a topic.
async fn forms(scene: &Rc<Scene>) -> bool {
    let until = scene.backend.now().plus(FORMS_WITHIN);
    let mut guide = Guide::new(scene, "operator", scene.key(0));
    let mut refusal = "no node is ready".to_string();
    while scene.backend.now() < until && !scene.book.has_violation() {
        if scene.used().all(|site| site.is_ready()) {
            match create(scene, &mut guide).await {
                Ok(()) => {
                    scene.log(|| format!("there is a topic {TOPIC}"));
                    scene.book.oracle.borrow_mut().topics.created(scene.topic());
                    return true;
                }
                Err(why) => refusal = why,
            }
            guide.connect_to((guide.node() + 1) % scene.plan.nodes);
        }
        scene.backend.sleep(Duration::from_millis(50)).await;
    }
    scene.report(Invariant::NodeServes, format!("no cluster with a topic after {FORMS_WITHIN:?}: {refusal}"));
    false
}

async fn create(scene: &Scene, guide: &mut Guide) -> Result<(), String> {
    let replicas_min = CreatableTopicConfig::default()
        .with_name(StrBytes::from_static_str("min.insync.replicas"))
        .with_value(Some(StrBytes::from_string(scene.plan.replicas_min.to_string())));
    let topic = CreatableTopic::default()
        .with_name(site::topic())
        .with_num_partitions(scene.plan.partitions as i32)
        .with_replication_factor(-1)
        .with_configs(vec![replicas_min]);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(5_000);
    let response: Option<CreateTopicsResponse> = guide.request(Api::CreateTopics, &request).await;
    let response = response.and_then(|mut response| response.topics.pop()).ok_or("no answer")?;
    let is_there = [codes::NONE, Code::TopicExists.kafka()].contains(&response.error_code);
    let why = || format!("node {}: {} {:?}", guide.node() + 1, response.error_code, response.error_message);
    if is_there { Ok(()) } else { Err(why()) }
}

/// All nodes are gone: what lies on their disks is the same.
fn compare(plan: &ClusterPlan, machines: &[ClusterMachine], book: &Book) {
    let mut found = Vec::new();
    let wanted = wanted(&book.oracle.borrow());
    let has_bit_rot = |node: usize| {
        node == plan.bit_rot_node && machines[node].world().fired().get("rot").is_some_and(|times| *times > 0)
    };
    for (node, machine) in machines.iter().enumerate() {
        if book.unused.borrow().contains(&node) {
            found.push(Some(Vec::new()));
            continue;
        }
        // What has rotted is called damaged. What is not called so is as good as everywhere else.
        if has_bit_rot(node) && is_reported_corrupt(machine.world().copy(), plan.seed) {
            book.stats.borrow_mut().count("disks that are called damaged", 1);
            found.push(None);
            continue;
        }
        let copied = copies(MemMachine::new(machine.world().copy(), plan.seed), DATA.into(), site::limits());
        match copied {
            Ok(copies) => found.push(Some(copies)),
            Err(error) => {
                let what = format!("{} cannot be read when it is over: {error}", machine.name());
                return book.oracle.borrow_mut().report(Invariant::CorruptionReported, what);
            }
        }
    }
    let mut report = |invariant, what| book.oracle.borrow_mut().report(invariant, what);
    let compared = judge_copies(&found, &wanted, REPLICAS, &mut report);
    book.stats.borrow_mut().count("bytes that two nodes have alike", compared);
}

/// Whether a stopped node's directory is refused, or `flumen check` finds something wrong with it.
fn is_reported_corrupt(disk: MemWorld, seed: u64) -> bool {
    let report = check(MemMachine::new(disk, seed), DATA.into(), site::limits());
    !report.is_ok_and(|report| {
        let is_corrupt = |part: &PartitionReport| part.corrupt.is_some() || !part.lost.is_empty();
        report.corruption.is_empty() && !report.partitions.iter().any(is_corrupt)
    })
}

/// All partitions that are there, with the newest log start that anybody asked for.
fn wanted(oracle: &Oracle) -> Vec<ExpectedPartition> {
    let keys = oracle.topics.live().flat_map(|run| run.keys().map(|key| (run.name.clone(), key)));
    keys.map(|(topic, key)| ExpectedPartition {
        topic,
        number: key.number,
        trim_requested: oracle.topics.part(key).trim_requested,
    })
    .collect()
}
