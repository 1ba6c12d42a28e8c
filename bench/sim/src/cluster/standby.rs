//! A second cluster that mirrors the first while that runs the scenario `combined`. It has faults of its own,
//! and a lossy link to its source. Half of the seeds force its promotion at a random moment, and the others
//! promote it at the end.

mod applications;
pub(super) mod reader;

use super::context::ClusterContext;
use super::plan::ClusterScenario;
use super::queue::Queue;
use super::targeted::targeted;
use super::transactions::{self, TransactionalTopic};
use super::{Feature, NODES, combined, sim_node, topology};
use crate::oracle::Invariant;
use crate::rng::{self, Rng};
use crate::transport::kafka::topic_name;
use crate::transport::{NativeClient, Response as Reply};
use applications::Consumers;
use flumen_io::IoBackend;
use flumen_io::local::{LocalQueue, join2};
use flumen_io::mem::{ClusterMachine, Link, MemProcess};
use flumen_kafka::client::{read_response, request};
use flumen_kafka::messages::produce_request::{PartitionProduceData, TopicProduceData};
use flumen_kafka::messages::{ProduceRequest, ProduceResponse};
use flumen_kafka::{Api, Header};
use flumen_mirror::api::{NewMirror, Operation, Response, to_json};
use flumen_model::batch::{BatchBuilder, Compression};
use flumen_model::{Mono, ShardId, UnixMillis};
use flumen_wire::node::MirrorRequest;
use reader::{Seen, SeenLog, SiteReader, TOPICS, exchange};
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

pub(super) const SCENARIO: ClusterScenario = targeted(
    "standby",
    "A second cluster mirrors the features of `combined` over a lossy link, and is promoted at any moment.",
    &topology::KINDS,
    |rng, plan| {
        combined::combine(rng, plan);
        // The checks of producer ids and committed offsets need records in the main topic.
        plan.has_standby = true;
        plan.producers = 1;
        plan.large = 0;
    },
);

const MACHINES: Range<usize> = 20..20 + NODES;
const STEP: Duration = Duration::from_millis(300);
/// The time for an operation, and for reading everything, once the faults have ended.
const TIMEOUT: Duration = Duration::from_secs(90);
/// The offsets that a forced promotion skips.
const GAP: u64 = 1_000_000_000_000;

pub(super) struct Standby {
    context: Rc<ClusterContext>,
    queue: Option<Rc<Queue>>,
    transactional: Option<Rc<TransactionalTopic>>,
    machines: Vec<ClusterMachine>,
    processes: RefCell<Vec<MemProcess>>,
    calls: Cell<usize>,
    /// The operator has let partitions skip what the source had deleted.
    has_skipped: Cell<bool>,
    is_forced: Cell<bool>,
    promoted_at: Cell<Option<Mono>>,
    /// The warnings of the promotion and of its dry run.
    warnings: RefCell<Vec<String>>,
    /// What was read from the source and from the standby during the workload.
    readers: LocalQueue<(SiteReader, SiteReader)>,
}

fn name() -> String {
    "primary".to_owned()
}

fn main_end(site: &SiteReader) -> u64 {
    site.logs.get(&(TOPICS[0].to_owned(), 0)).map_or(0, |log| log.next)
}

impl Standby {
    pub(super) async fn begin(
        context: &Rc<ClusterContext>,
        queue: Option<Rc<Queue>>,
        transactional: Option<Rc<TransactionalTopic>>,
    ) -> Option<Rc<Standby>> {
        if !context.plan.has_standby {
            return None;
        }
        let machines = MACHINES
            .map(|at| {
                context.cluster.machine(&format!("standby {}", at - MACHINES.start + 1), sim_node::ip(at))
            })
            .collect();
        let (processes, calls, has_skipped, is_forced) = Default::default();
        let this = Rc::new(Standby {
            context: context.clone(),
            queue,
            transactional,
            machines,
            processes,
            calls,
            has_skipped,
            is_forced,
            promoted_at: Cell::default(),
            warnings: RefCell::default(),
            readers: LocalQueue::unbounded(),
        });
        this.processes.replace((0..NODES).map(|node| this.start(node)).collect());
        drop(context.backend.spawn(this.clone().run()));
        Some(this)
    }

    fn start(&self, node: usize) -> MemProcess {
        sim_node::start_standby(&self.machines[node], MACHINES.start, node, &self.context.plan)
    }

    async fn call(&self, operation: Operation) -> Result<Response, String> {
        let node = sim_node::native(MACHINES.start + self.calls.replace(self.calls.get() + 1) % NODES);
        let mut client = NativeClient::at(&self.context.backend, "operator", node);
        client.timeout = TIMEOUT / 4;
        let result = match client.request(ShardId(0), &MirrorRequest { json: to_json(&operation) }).await {
            Reply::Ok(reply) => Ok(serde_json::from_str(&reply.json).expect("it is the same release")),
            Reply::Refused(error) => Err(error.message),
            Reply::Lost => Err("no response".to_owned()),
        };
        self.context.log(|| format!("standby: {operation:?}: {:?}", result.as_ref().map(drop)));
        result
    }

    async fn run(self: Rc<Self>) {
        let context = &self.context;
        let mut rng = rng::stream(self.context.plan.seed, 0x57a9);
        let servers = (0..context.plan.nodes).map(|node| sim_node::kafka(node).to_string()).collect();
        let new = NewMirror {
            name: name(),
            servers,
            topics: TOPICS.map(str::to_owned).into(),
            groups: vec![".*".to_owned()],
            ..NewMirror::default()
        };
        // Some mirrors start after the source has deleted and compacted records.
        context.wait(Duration::from_millis(rng.skewed(1, 6000))).await;
        self.retry(async || {
            self.call(Operation::Create(new.clone()))
                .await
                .map(drop)
                .or_else(|why| why.contains("already exists").then_some(()).ok_or(why))
        })
        .await;
        let forced_after = rng.coin().then(|| Duration::from_millis(rng.below(10_000)));
        let operator = async {
            if let Some(time) = forced_after
                && context.wait(time).await
            {
                self.is_forced.set(true);
                // A paused mirror is promoted without waiting for its source.
                if time.as_millis().is_multiple_of(2) {
                    let _ = self.call(Operation::Pause { name: name() }).await;
                }
                let _ = self.promote().await;
            }
        };
        let faults = async {
            while !context.are_faults_over() && context.wait(Duration::from_millis(rng.below(2000))).await {
                self.inject_fault(&mut rng).await;
            }
        };
        let (mut source, mut standby) = self.new_readers();
        let reading = async {
            let mut rng = rng::stream(context.plan.seed, 0x57aa);
            while !context.is_over() && context.wait(STEP).await {
                join2(source.advance(), standby.advance()).await;
                if rng.coin() {
                    applications::act(context, &mut rng, main_end(&source)).await;
                }
                if !self.is_forced.get() {
                    standby.logs.values_mut().for_each(|log| log.stable_before_gap = log.next);
                }
            }
        };
        join2(join2(operator, faults), reading).await;
        let _ = self.readers.try_push((source, standby));
    }

    fn new_readers(&self) -> (SiteReader, SiteReader) {
        (
            SiteReader::new(&self.context.backend, 0..self.context.plan.nodes),
            SiteReader::new(&self.context.backend, MACHINES),
        )
    }

    async fn inject_fault(&self, rng: &mut Rng) {
        let context = &self.context;
        let node = rng.index(NODES);
        let time = Duration::from_millis(rng.skewed(20, 3000));
        let machine = &self.machines[node];
        let process = self.processes.borrow()[node].clone();
        let between_sites = || {
            self.machines
                .iter()
                .flat_map(|own| context.sim_nodes.iter().map(move |other| (own, &other.machine)))
        };
        let to_peers =
            || self.machines.iter().filter(|other| other.ip() != machine.ip()).map(|other| (machine, other));
        let fault = ["kill", "power", "pause", "isolation", "full disk", "reset", "cut", "cut"][rng.index(8)];
        context.log(|| format!("standby: {fault} at node {}", node + 1));
        match fault {
            "kill" => process.kill(),
            "power" => machine.cut_power(),
            "pause" => process.pause(),
            "isolation" => {
                to_peers().for_each(|(own, other)| context.cluster.set_links(own, other, Link::CUT))
            }
            "full disk" => machine.world().set_free_space(Some(0)),
            "reset" => between_sites().for_each(|(own, other)| context.cluster.reset_connections(own, other)),
            _ => between_sites().for_each(|(own, other)| context.cluster.set_links(own, other, Link::CUT)),
        }
        // A long cut outlasts the check for orphaned transactions.
        context.wait(if fault == "cut" && rng.coin() { Duration::from_secs(8) } else { time }).await;
        between_sites()
            .chain(to_peers())
            .for_each(|(own, other)| context.cluster.set_links(own, other, Link::default()));
        machine.world().set_free_space(None);
        process.resume();
        if process.exit().is_some() {
            self.processes.borrow_mut()[node] = self.start(node);
        }
    }

    async fn promote(&self) -> Result<(), String> {
        let why = match self
            .call(Operation::Promote { name: name(), topics: Vec::new(), accept_loss: self.is_forced.get() })
            .await
        {
            Ok(response) => {
                self.warnings.borrow_mut().extend(response.warnings);
                self.promoted_at.update(|first| first.or(Some(self.context.backend.now())));
                return Ok(());
            }
            Err(why) => why,
        };
        if why.contains("mirror resume") && why.contains("--accept-loss` continues") {
            self.has_skipped.set(true);
            let _ =
                self.call(Operation::Resume { name: name(), topics: Vec::new(), accept_loss: true }).await;
        }
        // The skipped records can include an abort marker.
        self.is_forced.update(|is_forced| {
            is_forced || (self.has_skipped.get() && (why.contains("abort marker") || why.contains("is open")))
        });
        Err(why)
    }

    async fn retry(&self, mut attempt: impl AsyncFnMut() -> Result<(), String>) {
        let mut deadline = None;
        while let Err(why) = attempt().await
            && self.context.wait(STEP).await
        {
            let now = self.context.backend.now();
            if self.context.are_faults_over() && now > *deadline.get_or_insert(now.plus(TIMEOUT)) {
                return self.context.report(Invariant::MirrorPromotes, why);
            }
        }
    }

    /// Runs once the source is quiet.
    pub(super) async fn finish(&self) {
        let (mut history, early) = self.readers.pop().await.expect("it stays open");
        let (mut source, mut standby) = self.new_readers();
        // A lost response to the promotion would lose its warnings too.
        if let Ok(rehearsal) = self.call(Operation::CheckPromotion { name: name(), topics: Vec::new() }).await
        {
            self.warnings.replace(rehearsal.warnings);
        }
        // The operator is early: a consumer commits for some seconds more.
        let consuming = async {
            for step in 0..self.context.plan.seed % 8 {
                applications::commit(&self.context, main_end(&history).saturating_sub(8 - step)).await;
                self.context.backend.sleep(Duration::from_secs(1)).await;
            }
        };
        let promoting = async {
            self.context.backend.sleep(Duration::from_secs(1)).await;
            self.retry(async || self.promote().await).await;
        };
        join2(consuming, promoting).await;
        for reader in [&mut history, &mut source, &mut standby] {
            self.retry(async || {
                reader
                    .catch_up()
                    .await
                    .then_some(())
                    .ok_or("a partition cannot be read to its end".to_owned())
            })
            .await;
        }
        if self.context.observed.has_violation() {
            return;
        }
        let differs = |what| self.context.report(Invariant::MirrorMatchesSource, what);
        for (key, copy) in early.logs.iter().chain(&standby.logs) {
            // Only the records beyond the last stable offset can be aborted or lost.
            let stable = early.logs.get(key).map_or(0, |log| log.stable_before_gap);
            let is_torn = |offset| standby.logs[key].next >= GAP && offset >= stable;
            self.compare(key, &history.logs[key], copy, is_torn)
                .unwrap_or_else(|what| differs(format!("{key:?}: {what}")));
            self.context.count("standby: records compared", copy.records.len() as u64);
        }
        if !self.is_forced.get() {
            for (key, log) in &source.logs {
                let copy = standby.logs.get(key).ok_or("it is missing".to_owned());
                copy.and_then(|copy| self.check_complete(&key.0, log, copy))
                    .unwrap_or_else(|what| differs(format!("{key:?} was promoted, but {what}")));
            }
            self.retry(async || self.check_consumers(&source, &standby).await).await;
        }
        self.context.count(
            if self.is_forced.get() { "standby: forced promotions" } else { "standby: complete promotions" },
            1,
        );
        self.context.count("standby: seeds that skipped records", self.has_skipped.get().into());
        // Recovery and followers track producers in other code than a leader does.
        for (node, process) in self.processes.borrow_mut().iter_mut().enumerate() {
            process.kill();
            *process = self.start(node);
        }
        self.retry(async || self.produce_as_source_did(&mut standby).await).await;
    }

    async fn check_consumers(&self, source: &SiteReader, standby: &SiteReader) -> Result<(), String> {
        let expected = Consumers::of(source).await;
        let found = Consumers::of(standby).await;
        let (expected, found) = expected.zip(found).ok_or("the groups cannot be read")?;
        match expected.check(source, &found, standby, &self.warnings.borrow()) {
            Ok(count) => self.context.count("standby: committed offsets compared", count),
            Err(what) => self.context.report(Invariant::MirrorMatchesSource, what),
        }
        Ok(())
    }

    /// Compares the ends of both logs, and the keys of a compacted topic.
    fn check_complete(&self, topic: &str, source: &SeenLog, copy: &SeenLog) -> Result<(), String> {
        if copy.next != source.next {
            return Err(format!("it ends at offset {} instead of {}", copy.next, source.next));
        }
        if topic != "changelog" || self.has_skipped.get() || copy.covered != source.covered {
            return Ok(());
        }
        let (theirs, ours) = (source.table(), copy.table());
        let differing = theirs.keys().chain(ours.keys()).find(|key| theirs.get(*key) != ours.get(*key));
        differing.map_or(Ok(()), |key| {
            Err(format!(
                "key {} has its value at offset {:?} instead of {:?}",
                key.escape_ascii(),
                ours.get(key),
                theirs.get(key)
            ))
        })
    }

    /// `is_torn` is true for records that a forced promotion may have aborted.
    fn compare(
        &self,
        (topic, partition): &(String, i32),
        source: &SeenLog,
        copy: &SeenLog,
        is_torn: impl Fn(u64) -> bool,
    ) -> Result<(), String> {
        let has = |feature| self.context.plan.features.contains(&feature);
        let is_compacted = has(Feature::Compaction) && topic != TOPICS[0];
        let was_removable = |offset, record: &Seen, time| match &self.transactional {
            Some(queue) if topic == transactions::TOPIC => {
                self.context.count("standby: removed jobs of the queue with transactions", 1);
                queue.was_removable(*partition as u32, offset, record.is_aborted, time)
            }
            _ => self.queue.as_ref().is_some_and(|queue| queue.was_removable(topic, offset, time)),
        };
        for offset in source
            .records
            .keys()
            .chain(copy.records.keys())
            .filter(|at| source.covered.contains(at) && copy.covered.contains(at))
        {
            let pair = (source.records.get(offset), copy.records.get(offset));
            let is_valid = match pair {
                (Some(theirs), Some(ours)) => {
                    theirs == ours || (theirs.content == ours.content && ours.is_aborted && is_torn(*offset))
                }
                (Some(theirs), None) => {
                    // The standby must keep a job that the source has finished only after the promotion.
                    let missing_at =
                        self.promoted_at.get().into_iter().fold(copy.read_at(*offset), Mono::min);
                    theirs.is_aborted
                        || is_compacted
                        || self.has_skipped.get()
                        || is_torn(*offset)
                        || was_removable(*offset, theirs, missing_at)
                }
                (None, Some(ours)) => is_compacted || was_removable(*offset, ours, source.read_at(*offset)),
                (None, None) => unreachable!("the offset comes from one of the logs"),
            };
            if !is_valid {
                return Err(format!("at offset {offset}, the source and the standby have {pair:?}"));
            }
        }
        Ok(())
    }

    /// A local producer can get the id of one at the source, and its batch is no duplicate.
    async fn produce_as_source_did(&self, standby: &mut SiteReader) -> Result<(), String> {
        let key = (TOPICS[0].to_owned(), 0);
        standby.advance().await;
        let Some((log, (sequence, count))) =
            standby.logs.get(&key).and_then(|log| Some((log, log.last_batch?)))
        else {
            return Ok(());
        };
        if log.records.values().any(|seen| seen.content.1.as_deref() == Some(b"promoted")) {
            self.context.count("standby: producer ids reused", 1);
            return Ok(());
        }
        let mut builder = BatchBuilder::new(1 << 20, Compression::None).expect("the size is valid");
        builder.set_sequence(sequence);
        for _ in 0..count {
            builder
                .append(UnixMillis(self.context.backend.wall_ms()), None, Some(b"promoted"), &[])
                .expect("it fits");
        }
        let topic = TopicProduceData::default()
            .with_name(topic_name(&key.0))
            .with_partition_data(vec![PartitionProduceData::default().with_records(Some(builder.finish()))]);
        let header = Header { api: Api::Produce, version: 9, correlation: 0 };
        let frame = request(
            header,
            "promoted",
            &ProduceRequest::default().with_acks(-1).with_timeout_ms(1000).with_topic_data(vec![topic]),
        );
        let response = exchange(&self.context.backend, log.leader, frame.into())
            .await
            .map(|frame| read_response::<ProduceResponse>(header, frame));
        let mut acks = response
            .iter()
            .flatten()
            .flat_map(|response| &response.responses)
            .flat_map(|topic| &topic.partition_responses);
        if let Some(ack) = acks.find(|ack| ack.error_code == 0 && ack.base_offset < log.next as i64) {
            self.context.report(
                Invariant::MirrorPromotes,
                format!("a new batch is acknowledged as a duplicate of offset {}", ack.base_offset),
            );
        }
        Err(format!("a new batch is not stored after the promotion: {response:?}"))
    }
}
