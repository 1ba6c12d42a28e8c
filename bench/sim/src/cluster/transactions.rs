//! A topic with transactions beside the main topic. Producers of both Kafka protocols and the native one
//! commit, abort and abandon transactions, while consumers check what they see. At the end, the topic and
//! each restored backup must consist of whole transactions. The scenario `combined` adds the other features
//! to this topic.

mod contents;
mod kafka_producer;
mod native;
mod plain_producer;
mod reader;
mod scenarios;
mod share_consumer;
mod watchers;
mod writer;

pub use scenarios::TransactionPlan;
pub(super) use scenarios::{SCENARIOS, add_topic};

use super::context::ClusterContext;
use super::partition_client::PartitionClient;
use super::producer::Progress;
use super::{RECOVERY_TIMEOUT, extra_topic};
use crate::oracle::transactions::{Fate, History, RecordId, Transaction};
use crate::oracle::{Invariant, Violation};
use crate::rng::Rng;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::{Mono, TopicId};
use share_consumer::{AUDITORS, ShareConsumer};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use writer::Writer;

pub(super) const TOPIC: &str = "payments";
/// The topic to which the workers of a queue copy their jobs.
pub(super) const OUTPUT: &str = "receipts";
const PARTITIONS: u32 = 3;
/// The native producer has the index after them.
const KAFKA_WRITERS: usize = 4;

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
    /// The records that the share group has received.
    audited: RefCell<BTreeSet<RecordId>>,
    /// When a worker of the cluster first sent the acceptance of a job, by partition and offset.
    accepted_at: RefCell<BTreeMap<(u32, u64), Mono>>,
    share_sessions: Cell<u32>,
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
            audited: RefCell::default(),
            accepted_at: RefCell::default(),
            share_sessions: Cell::new(0),
            progress: (0..=KAFKA_WRITERS).map(|_| Rc::default()).collect(),
            is_backup_done: Cell::new(!plan.has_backups),
            plan,
        });
        let backend = &context.backend;
        topic.start_share_consumers().await?;
        if topic.plan.has_transactions {
            (0..KAFKA_WRITERS).for_each(|index| drop(backend.spawn(Writer::new(&topic, index).run())));
            drop(backend.spawn(topic.clone().write_natively()));
        } else {
            (0..=KAFKA_WRITERS).for_each(|index| drop(backend.spawn(topic.clone().write_plainly(index))));
        }
        for partition in 0..PARTITIONS {
            drop(backend.spawn(topic.clone().follow(partition)));
            drop(backend.spawn(topic.clone().watch_last_stable_offset(partition)));
        }
        drop(backend.spawn(topic.clone().watch_offsets()));
        drop(backend.spawn(topic.clone().subscribe()));
        if topic.plan.has_backups {
            drop(backend.spawn(topic.clone().check_backups()));
        }
        Some(topic)
    }

    async fn start_share_consumers(self: &Rc<Self>) -> Option<()> {
        let backend = &self.context.backend;
        let start = |group| {
            for partition in 0..PARTITIONS {
                drop(backend.spawn(ShareConsumer::new(self, group, partition, None).run()));
            }
        };
        if self.plan.is_queue {
            extra_topic::create(&self.context, OUTPUT, 1, vec![("retention.ms", "-1".to_owned())]).await?;
            start(TOPIC);
        }
        if self.plan.has_share_group {
            let mut admin = ShareConsumer::new(self, AUDITORS, 0, None);
            if timeout(backend, RECOVERY_TIMEOUT, Box::pin(admin.configure())).await.is_err() {
                self.report(Invariant::NodeServes, "failed to configure the share group");
            }
            start(AUDITORS);
        }
        Some(())
    }

    /// Runs the final checks.
    pub(super) async fn finish(self: Rc<Self>) {
        if !self.context.until(4 * RECOVERY_TIMEOUT, || self.is_backup_done.get()).await {
            return self.report(Invariant::RecoversAfterFaults, "a backup does not end");
        }
        let required = self.history.borrow().committed();
        let Some(contents) = self.check_contents("the cluster", None, &required).await else { return };
        if self.plan.has_share_group {
            self.check_share_group().await;
        }
        if self.plan.deletes_records() {
            return;
        }
        for ((consumer, partition), records) in self.consumed.borrow().iter() {
            if !contents.partitions[*partition as usize].starts_with(records) {
                self.report(
                    Invariant::AllOrNothing,
                    &format!("{consumer} has read other records than partition {partition} has"),
                );
            }
        }
    }

    /// Whether a record is an aborted or finished job that a replica was allowed to remove by that time.
    pub(super) fn was_removable(&self, partition: u32, offset: u64, is_aborted: bool, time: Mono) -> bool {
        let was_accepted = self.accepted_at.borrow().get(&(partition, offset)).is_some_and(|at| *at <= time);
        self.plan.is_ordered_queue() && (is_aborted || was_accepted)
    }

    fn begin_transaction(&self, writer: usize) -> usize {
        let all = &mut self.history.borrow_mut().0;
        all.push(Transaction { writer, ..Transaction::default() });
        all.len() - 1
    }

    /// The key and value of a transaction's next record. Committed keys are unique, so compaction must keep
    /// them all. A transaction that will not commit takes the keys of another.
    fn next_record(&self, index: usize, commits: bool, rng: &mut Rng) -> (Vec<u8>, Vec<u8>) {
        let records = &mut self.history.borrow_mut().0[index].records;
        *records += 1;
        let key = format!("{} {records}", if commits { index } else { rng.index(index + 1) });
        let padding = rng.below(if *records == 5 { self.plan.value_bytes_max } else { 200 }) as usize;
        (key.into(), format!("{index} {records} {}", "x".repeat(padding)).into())
    }

    /// Notes the offsets of a transaction's newest batch, which follows `earlier` records.
    fn note_stored(&self, index: usize, earlier: u32, partition: u32, base_offset: u64) {
        let transaction = &mut self.history.borrow_mut().0[index];
        let places = (base_offset..).map(|offset| (partition as usize, offset));
        transaction.stored.extend((earlier + 1..=transaction.records).zip(places));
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
