//! A topic with transactions beside the main topic. Producers of both Kafka protocols and the native one commit,
//! abort and abandon transactions, while consumers check what they see. At the end, the topic and each restored
//! backup must consist of whole transactions.

mod kafka_producer;
mod native;
mod reader;
mod scenarios;
mod watchers;
mod writer;

pub(super) use scenarios::SCENARIOS;
pub use scenarios::TransactionPlan;

use super::backup::back_up_once;
use super::context::ClusterContext;
use super::partition_client::PartitionClient;
use super::producer::Progress;
use super::{RECOVERY_TIMEOUT, extra_topic, sim_node};
use crate::oracle::transactions::{Contents, Fate, History, RecordId, Transaction};
use crate::oracle::{Invariant, Violation};
use crate::rng::{self, Rng};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::TopicId;
use reader::Reader;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use writer::Writer;

pub(super) const TOPIC: &str = "payments";
const PARTITIONS: u32 = 3;
/// The native producer has the index after them.
const KAFKA_WRITERS: usize = 4;
const BACKUPS: usize = 3;

/// The topic under test.
pub(super) struct TransactionalTopic {
    context: Rc<ClusterContext>,
    plan: TransactionPlan,
    id: TopicId,
    history: RefCell<History>,
    /// Each writer's transactions below this index have all their markers.
    finished: RefCell<[usize; KAFKA_WRITERS + 1]>,
    /// The records that each consumer has read from each partition.
    consumed: RefCell<BTreeMap<(&'static str, u32), Vec<RecordId>>>,
    pub(super) progress: Vec<Rc<Progress>>,
    is_backup_done: Cell<bool>,
}

impl TransactionalTopic {
    /// Creates the topic and starts its clients, if the plan has one.
    pub(super) async fn begin(context: &Rc<ClusterContext>) -> Option<Rc<TransactionalTopic>> {
        let plan = context.plan.transactions.clone()?;
        let topic = Rc::new(TransactionalTopic {
            context: context.clone(),
            id: extra_topic::create(context, TOPIC, PARTITIONS, plan.topic_settings()).await?,
            history: RefCell::default(),
            finished: RefCell::default(),
            consumed: RefCell::default(),
            progress: (0..=KAFKA_WRITERS).map(|_| Rc::default()).collect(),
            is_backup_done: Cell::new(!plan.has_backups),
            plan,
        });
        let backend = &context.backend;
        (0..KAFKA_WRITERS).for_each(|index| drop(backend.spawn(Writer::new(&topic, index).run())));
        for partition in 0..PARTITIONS {
            drop(backend.spawn(topic.clone().follow(partition)));
            drop(backend.spawn(topic.clone().watch_last_stable_offset(partition)));
        }
        drop(backend.spawn(topic.clone().watch_offsets()));
        drop(backend.spawn(topic.clone().write_natively()));
        drop(backend.spawn(topic.clone().subscribe()));
        if topic.plan.has_backups {
            drop(backend.spawn(topic.clone().check_backups()));
        }
        Some(topic)
    }

    /// Runs the final checks.
    pub(super) async fn finish(self: Rc<Self>) {
        if !self.context.until(4 * RECOVERY_TIMEOUT, || self.is_backup_done.get()).await {
            return self.report(Invariant::RecoversAfterFaults, "a backup does not end");
        }
        let required = self.history.borrow().committed();
        let Some(contents) = self.check_contents("the cluster", None, &required).await else { return };
        for ((consumer, partition), records) in self.consumed.borrow().iter() {
            if !contents.partitions[*partition as usize].starts_with(records) {
                self.report(
                    Invariant::AllOrNothing,
                    &format!("{consumer} has read other records than partition {partition} has"),
                );
            }
        }
    }

    /// Waits until no transaction is open, and checks everything that is committed.
    async fn check_contents(
        self: &Rc<Self>,
        object: &str,
        restored: Option<usize>,
        required: &[usize],
    ) -> Option<Contents> {
        let read = async {
            let mut contents = Contents::default();
            for partition in 0..PARTITIONS {
                contents.partitions.push(Reader::new(self, partition, restored).read_all().await);
            }
            for writer in 0..KAFKA_WRITERS {
                contents.offsets.extend(
                    Reader::new(self, 0, restored)
                        .group_offset(writer, true)
                        .await
                        .map(|offset| (writer, offset)),
                );
            }
            contents
        };
        let Ok(contents) = timeout(&self.context.backend, RECOVERY_TIMEOUT, Box::pin(read)).await else {
            self.report(Invariant::LastStableOffsetAdvances, &format!("{object} cannot be read to the end"));
            return None;
        };
        self.check(object, self.history.borrow_mut().check(&contents, required));
        Some(contents)
    }

    /// Takes incremental backups, and starts a node on a copy of each.
    async fn check_backups(self: Rc<Self>) {
        let (context, plan) = (&self.context, &self.context.plan);
        let machine = context.cluster.machine("backup", sim_node::ip(plan.nodes));
        let (mut rng, mut checks) = (rng::stream(plan.seed, 0xa001), Vec::new());
        for node in (plan.nodes + 1..).take(BACKUPS) {
            context.wait(Duration::from_millis(rng.between(100, 1_500))).await;
            let required = self.history.borrow().committed();
            let outcome = back_up_once(plan, &machine, None, rng.fork()).await;
            context.log(|| format!("a backup ends with {outcome:?}"));
            if outcome != Some(Ok(())) {
                self.count("backups that failed");
                continue;
            }
            let (restored, topic) = (context.cluster.machine("restored", sim_node::ip(node)), self.clone());
            restored.world().copy_disk_from(machine.world());
            sim_node::start_restored(&restored, node, plan.cores);
            checks.push(context.backend.spawn(async move {
                topic.check_contents("a restored backup", Some(node), &required).await;
                topic.count("backups restored");
                restored.cut_power();
            }));
        }
        for check in checks {
            check.await;
        }
        self.is_backup_done.set(true);
    }

    fn begin_transaction(&self, writer: usize) -> usize {
        let all = &mut self.history.borrow_mut().0;
        all.push(Transaction { writer, ..Transaction::default() });
        all.len() - 1
    }

    /// The key and value of a transaction's next record. Committed keys are unique, so compaction must keep them all.
    /// A transaction that will not commit takes the keys of another.
    fn next_record(&self, index: usize, commits: bool, rng: &mut Rng) -> (Vec<u8>, Vec<u8>) {
        let records = &mut self.history.borrow_mut().0[index].records;
        *records += 1;
        let key = format!("{} {records}", if commits { index } else { rng.index(index + 1) });
        let padding = rng.below(if *records == 5 { self.plan.value_bytes_max } else { 200 }) as usize;
        (key.into(), format!("{index} {records} {}", "x".repeat(padding)).into())
    }

    fn set_fate(&self, index: usize, fate: Fate) {
        self.context.log_verbose(|| format!("transaction {index} is {fate:?}"));
        let transaction = &mut self.history.borrow_mut().0[index];
        transaction.fate = fate;
        if fate == Fate::Committed {
            self.progress[transaction.writer].acked_at.set(self.context.backend.now().0);
        }
    }

    /// Notes that a writer has been initialized, which waits for the markers of its earlier transactions.
    fn note_initialized(&self, writer: usize) {
        self.finished.borrow_mut()[writer] = self.history.borrow().0.len();
    }

    fn note_consumed(&self, consumer: &'static str, partition: u32, record: RecordId) {
        self.check(consumer, self.history.borrow_mut().observe(record.0));
        self.consumed.borrow_mut().entry((consumer, partition)).or_default().push(record);
        self.count(&format!("records read by {consumer}"));
    }

    fn client(&self, partition: u32) -> PartitionClient {
        PartitionClient::new(&self.context, TOPIC, self.context.key(partition)).of_topic(TOPIC)
    }

    async fn pause(&self, ms: u64) {
        self.context.backend.sleep(Duration::from_millis(ms)).await;
    }

    fn count(&self, what: &str) {
        self.context.count(&format!("transactions: {what}"), 1);
    }

    fn report(&self, invariant: Invariant, what: &str) {
        self.context.report(invariant, format!("{TOPIC}: {what}"));
    }

    fn check(&self, object: &str, verdict: Result<(), Violation>) {
        verdict.unwrap_or_else(|found| self.report(found.invariant, &format!("{object}: {}", found.detail)));
    }
}

/// A writer's transactional id and consumer group.
fn name_of(writer: usize) -> String {
    format!("{TOPIC}-{writer}")
}

fn record_id(value: Option<&[u8]>) -> RecordId {
    let mut numbers = value
        .unwrap_or_default()
        .split(|byte| *byte == b' ')
        .map(|word| str::from_utf8(word).ok()?.parse().ok());
    let mut next = || -> u32 { numbers.next().flatten().expect("a value starts with two numbers") };
    (next() as usize, next())
}
