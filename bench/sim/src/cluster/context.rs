//! The state that all actors of a cluster seed share: machines, checkers, counters and the event log. The
//! observations outlive the run.

use super::checks::{Disks, Terms};
use super::compaction::CompactedTopic;
use super::plan::ClusterPlan;
use super::sim_node::{self, SimNode};
use super::{REPLICAS, TOPIC};
use crate::oracle::{Invariant, Oracle, PartitionKey, ProducerKind, SentRecord, TopicConfig, TopicKey};
use crate::payload::{RecordId, value};
use crate::report::{EventLog, Stats};
use crate::transport::{Dialect, KafkaClient};
use flumen_io::IoBackend;
use flumen_io::mem::{Link, MemBackend, MemCluster};
use flumen_model::security::{ADMIN, ScramMechanism};
use flumen_sasl::Credentials;
use flumen_simulated_node::ADMIN_PASSWORD;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// A node that has been down for this long no longer counts as in sync: one election timeout plus messages in
/// flight.
const OUT_OF_SYNC_AFTER: Duration = Duration::from_secs(3);

/// The observations and results of a run.
pub(super) struct Observations {
    pub(super) oracle: RefCell<Oracle>,
    pub(super) terms: RefCell<Terms>,
    pub(super) disks: RefCell<Disks>,
    pub(super) stats: RefCell<Stats>,
    pub(super) event_log: RefCell<EventLog>,
    /// Machines that are not cluster members at the end.
    pub(super) unused: RefCell<Vec<usize>>,
    /// Invariants that are known to be violated, and are ignored.
    except: Vec<Invariant>,
}

impl Observations {
    pub(super) fn new(event_log: EventLog, except: &[Invariant]) -> Observations {
        Observations {
            except: except.to_vec(),
            oracle: RefCell::default(),
            terms: RefCell::default(),
            disks: RefCell::default(),
            stats: RefCell::default(),
            event_log: RefCell::new(event_log),
            unused: RefCell::default(),
        }
    }

    pub(super) fn has_violation(&self) -> bool {
        self.oracle.borrow().violation().is_some()
    }
}

/// An ack as the client received it.
pub(super) struct Ack {
    pub(super) part: u32,
    /// The batch's records, in offset order.
    pub(super) ids: Vec<RecordId>,
    /// The base offset, unless the node no longer knew it.
    pub(super) base: Option<u64>,
    /// The producer id and the base sequence.
    pub(super) sequence: (i64, i32),
    /// The node that sent the ack.
    pub(super) node: usize,
    /// When the batch was built.
    pub(super) since: u64,
    /// The batch was sent only once, so this node appended it.
    pub(super) is_first: bool,
    /// All earlier attempts were refused as not written. If that was true, the batch carries a term of this
    /// node.
    pub(super) is_first_write: bool,
}

/// The shared state of a running seed.
pub(super) struct ClusterContext {
    pub(super) plan: ClusterPlan,
    pub(super) backend: MemBackend,
    pub(super) cluster: MemCluster,
    pub(super) sim_nodes: Vec<Rc<SimNode>>,
    pub(super) observed: Rc<Observations>,
    topic: TopicKey,
    /// The login of the workload's clients, if the plan has security.
    credentials: Option<Credentials>,
    /// The highest log start offset and end offset of each partition that any client received.
    bounds: RefCell<BTreeMap<PartitionKey, (u64, u64)>>,
    /// The node that acked last.
    leader: Cell<usize>,
    /// The node that last delivered queue records.
    pub(super) queue_leader: Cell<usize>,
    /// The compacted topic, if the plan has one.
    pub(super) compacted: RefCell<Weak<CompactedTopic>>,
    /// The group coordinator, as reported to clients.
    coordinator: Cell<usize>,
    /// Counts the events that faults synchronize with: operator requests and member assignments.
    sync_points: Cell<u64>,
    /// The plan's extra link latency is off.
    is_near: Cell<bool>,
    /// Since when the topic has three voters. Before that, an ack may rest on one disk.
    pub(super) replicated_since: Cell<Option<u64>>,
    /// The workload has ended: clients send no new records.
    is_over: Cell<bool>,
    began_at: u64,
}

impl ClusterContext {
    pub(super) fn new(
        plan: ClusterPlan,
        backend: MemBackend,
        cluster: MemCluster,
        sim_nodes: Vec<Rc<SimNode>>,
        observed: Rc<Observations>,
    ) -> ClusterContext {
        let config = TopicConfig { partitions: plan.partitions, ..TopicConfig::default() };
        let topic = observed.oracle.borrow_mut().topics.requested(TOPIC, config, backend.now().0);
        let began_at = backend.now().0;
        ClusterContext {
            replicated_since: Cell::new((plan.first_nodes() >= REPLICAS).then_some(0)),
            credentials: plan
                .has_security
                .then(|| Credentials::scram(ScramMechanism::Sha256, ADMIN, ADMIN_PASSWORD)),
            plan,
            backend,
            cluster,
            sim_nodes,
            observed,
            topic,
            bounds: RefCell::default(),
            leader: Cell::new(0),
            queue_leader: Cell::new(0),
            compacted: RefCell::default(),
            coordinator: Cell::new(0),
            sync_points: Cell::new(0),
            is_near: Cell::new(false),
            is_over: Cell::new(false),
            began_at,
        }
    }

    /// A Kafka client of the node with this index, which logs in if necessary.
    pub(super) fn kafka_client(&self, name: &str, dialect: Dialect, node: usize) -> KafkaClient {
        KafkaClient::at(&self.backend, name, dialect, sim_node::kafka(node))
            .with_credentials(self.credentials.clone())
    }

    pub(super) fn key(&self, number: u32) -> PartitionKey {
        PartitionKey { topic: self.topic, number }
    }

    /// The main topic.
    pub(super) fn topic(&self) -> TopicKey {
        self.topic
    }

    /// The name of a partition's topic.
    pub(super) fn name_of(&self, key: PartitionKey) -> String {
        self.observed.oracle.borrow().topics.run(key.topic).name.clone()
    }

    /// A partition's name for messages.
    pub(super) fn describe(&self, key: PartitionKey) -> String {
        format!("{} {}", self.name_of(key), key.number)
    }

    /// The highest log start offset that any client received. No node may report a lower one afterwards.
    pub(super) fn start_of(&self, key: PartitionKey) -> u64 {
        self.bounds.borrow().get(&key).map_or(0, |bounds| bounds.0)
    }

    pub(super) fn note_start(&self, key: PartitionKey, start: u64) {
        let mut bounds = self.bounds.borrow_mut();
        let known = bounds.entry(key).or_default();
        known.0 = start.max(known.0);
    }

    /// The lower bound for the end offset from now on: the highest offset acked, read, or reported as the
    /// end.
    pub(super) fn end_of(&self, key: PartitionKey) -> u64 {
        let bounds = self.bounds.borrow().get(&key).map_or(0, |bounds| bounds.1);
        bounds.max(self.observed.oracle.borrow().topics.part(key).end)
    }

    pub(super) fn note_end(&self, key: PartitionKey, end: u64) {
        let mut bounds = self.bounds.borrow_mut();
        let known = bounds.entry(key).or_default();
        known.1 = end.max(known.1);
    }

    /// Registers a record that is about to be sent, and returns its id and value.
    pub(super) fn record(
        &self,
        producer: u32,
        kind: ProducerKind,
        key: PartitionKey,
        len: usize,
    ) -> (RecordId, Vec<u8>) {
        let topic = self.name_of(key);
        let at = self.backend.now().0;
        let mut oracle = self.observed.oracle.borrow_mut();
        let id = oracle.ledger.next_id();
        let number = Some(key.number);
        oracle.ledger.sending(SentRecord {
            id,
            producer,
            kind,
            topic,
            number,
            at,
            settled_at: None,
            home: None,
        });
        (id, value(id, len))
    }

    /// The current cluster members.
    pub(super) fn used(&self) -> impl Iterator<Item = &Rc<SimNode>> {
        self.sim_nodes.iter().filter(|sim_node| sim_node.is_used())
    }

    pub(super) fn leader(&self) -> usize {
        self.leader.get()
    }

    pub(super) fn compacted(&self) -> Rc<CompactedTopic> {
        self.compacted.borrow().upgrade().expect("only a plan with a compacted topic aims faults at it")
    }

    pub(super) fn coordinator(&self) -> usize {
        self.coordinator.get()
    }

    pub(super) fn coordinates(&self, node: usize) {
        if self.coordinator.replace(node) != node {
            self.log(|| format!("node {} is the group coordinator", node + 1));
        }
    }

    /// Signals that the operator is sending a request, or that a member has received its assignment.
    pub(super) fn mark_sync_point(&self) {
        self.sync_points.set(self.sync_points.get() + 1);
    }

    pub(super) fn sync_points(&self) -> u64 {
        self.sync_points.get()
    }

    /// The link between two nodes when it has no fault.
    pub(super) fn link(&self) -> Link {
        let link_delay = if self.is_near.get() { Duration::ZERO } else { self.plan.link_delay };
        Link { delay: link_delay, spread: link_delay / 4, ..Link::default() }
    }

    /// Applies the plan's extra latency to all links between nodes.
    pub(super) fn apply_link_delay(&self) {
        for (at, sim_node) in self.sim_nodes.iter().enumerate() {
            let others = self.sim_nodes.iter().skip(at + 1);
            others.for_each(|other| self.cluster.set_links(&sim_node.machine, &other.machine, self.link()));
        }
    }

    /// Restores all links, without extra latency.
    pub(super) fn heal_links(&self) {
        self.is_near.set(true);
        self.cluster.heal_links();
    }

    /// Whether the last fault has ended and the links are restored.
    pub(super) fn are_faults_over(&self) -> bool {
        self.is_near.get()
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over.get() || self.observed.has_violation()
    }

    /// Ends the workload. Producers finish their batches in flight.
    pub(super) fn end(&self) {
        self.is_over.set(true);
    }

    pub(super) fn log(&self, what: impl FnOnce() -> String) {
        self.observed.event_log.borrow_mut().log(self.backend.now().0 - self.began_at, what);
    }

    /// Logs a high-volume event, in verbose mode only.
    pub(super) fn log_verbose(&self, what: impl FnOnce() -> String) {
        if self.observed.event_log.borrow().is_verbose() {
            self.log(what);
        }
    }

    pub(super) fn count(&self, what: &str, times: u64) {
        self.observed.stats.borrow_mut().count(what, times);
    }

    pub(super) fn report(&self, invariant: Invariant, what: String) {
        if self.observed.except.contains(&invariant) {
            return self.count(&format!("known: {invariant}"), 1);
        }
        self.log(|| format!("VIOLATION {invariant}: {what}"));
        self.observed.oracle.borrow_mut().report(invariant, what);
    }

    /// Sleeps. Returns false if an invariant was violated meanwhile.
    pub(super) async fn wait(&self, time: Duration) -> bool {
        const POLL_INTERVAL: Duration = Duration::from_millis(20);
        let until = self.backend.now().plus(time);
        while self.backend.now() < until && !self.observed.has_violation() {
            self.backend.sleep(POLL_INTERVAL.min(until.since(self.backend.now()))).await;
        }
        !self.observed.has_violation()
    }

    /// Waits until a condition holds, the timeout expires, or an invariant is violated.
    pub(super) async fn until(&self, within: Duration, mut is_so: impl FnMut() -> bool) -> bool {
        let until = self.backend.now().plus(within);
        while !is_so() {
            if self.backend.now() >= until || !self.wait(Duration::from_millis(20)).await {
                return false;
            }
        }
        true
    }

    /// Indexes the disk writes since the last call.
    pub(super) fn index_disk_writes(&self) {
        let mut disks = self.observed.disks.borrow_mut();
        for sim_node in &self.sim_nodes {
            disks.look(sim_node.number, sim_node.machine.world());
        }
    }

    /// Checks an ack at the moment it arrives.
    pub(super) fn acked(&self, acked: &Ack) {
        let now = self.backend.now().0;
        if self.leader.replace(acked.node) != acked.node {
            self.log(|| format!("node {} acks {TOPIC}/{}", acked.node + 1, acked.part));
        }
        self.log_verbose(|| {
            format!("{:?} are acked at {TOPIC}/{} offset {:?}", acked.ids, acked.part, acked.base)
        });
        self.count("records acked", acked.ids.len() as u64);
        for (place, id) in (0..).zip(&acked.ids) {
            let offset = acked.base.map(|base| base + place);
            self.observed.oracle.borrow_mut().acked(*id, TOPIC, acked.part, offset, now);
        }
        if let Some(base) = acked.base.filter(|_| acked.is_first_write) {
            self.observed.terms.borrow_mut().acked(self.key(acked.part), base, acked.node);
        }
        if !(acked.is_first || self.is_fresh(acked)) {
            return;
        }
        self.check_durability(acked);
        if !acked.is_first {
            return;
        }
        let gone = self
            .sim_nodes
            .iter()
            .filter(|sim_node| sim_node.was_silent_for(OUT_OF_SYNC_AFTER, acked.since))
            .count();
        if self.plan.nodes - gone < self.plan.replicas_min as usize {
            let node = acked.node + 1;
            let wanted = self.plan.replicas_min;
            let what = format!(
                "node {node} acked {} while {gone} nodes were offline, but min.insync.replicas is {wanted}",
                acked.ids[0]
            );
            self.report(Invariant::MinInSync, what);
        }
    }

    /// Whether the location of a retried batch is known: no node has restarted since it was built (a killed
    /// node's last writes are not reported), and no journal file is recycled this soon.
    fn is_fresh(&self, acked: &Ack) -> bool {
        const REMEMBERED: Duration = Duration::from_secs(5);
        let is_young = self.backend.now().0 - acked.since < REMEMBERED.as_nanos() as u64;
        is_young
            && !self.plan.is_heavy
            && self.sim_nodes.iter().all(|sim_node| sim_node.runs_since(acked.since))
    }

    /// An ack guarantees that the batch is durable on a majority of replicas.
    fn check_durability(&self, acked: &Ack) {
        self.index_disk_writes();
        let has = |sim_node: &&Rc<SimNode>| {
            // The ack may have been in flight when the disk was lost.
            sim_node.has_lost_disk_since(acked.since)
                || self.observed.disks.borrow_mut().has(
                    sim_node.number,
                    sim_node.machine.world(),
                    acked.sequence,
                )
        };
        let voters = if self.replicated_since.get().is_some_and(|since| since < acked.since) {
            self.plan.replicas
        } else {
            1
        };
        if 2 * self.sim_nodes.iter().filter(has).count() > voters {
            return;
        }
        self.sim_nodes.iter().for_each(|sim_node| {
            self.observed.disks.borrow_mut().search(sim_node.number, sim_node.machine.world())
        });
        // A large batch is in its segment before its reference is durable, so only a late ack counts
        // segments.
        let is_late = self.backend.now().0 - acked.since > Duration::from_secs(1).as_nanos() as u64;
        let has = |sim_node: &&Rc<SimNode>| {
            has(sim_node) || (is_late && Disks::has_in_segment(sim_node.machine.world(), acked.sequence))
        };
        let having: Vec<_> = self.sim_nodes.iter().filter(has).map(|sim_node| sim_node.number + 1).collect();
        if 2 * having.len() <= voters {
            let what = format!(
                "node {} acked {} at {TOPIC}/{} offset {:?}, but it is durable only on nodes {having:?}",
                acked.node + 1,
                acked.ids[0],
                acked.part,
                acked.base
            );
            self.report(Invariant::DurableOnMajority, what);
        }
    }

    /// Records evidence that a node is the leader in a term.
    pub(super) fn leads(&self, key: PartitionKey, epoch: i32, node: usize) {
        // A recreated topic has its own terms, and metadata by name does not identify the incarnation.
        if key.topic != self.topic {
            return;
        }
        let other = self.observed.terms.borrow_mut().leads(key, epoch, node);
        if let Some(other) = other {
            let describe = self.describe(key);
            let what =
                format!("{describe} has two leaders in term {epoch}: nodes {} and {}", other + 1, node + 1);
            self.report(Invariant::OneLeaderPerTerm, what);
        }
    }
}
