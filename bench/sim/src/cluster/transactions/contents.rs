//! The checks of everything that is committed: on the cluster at the end, and on each restored backup.

use super::reader::Reader;
use super::share_consumer::{AUDITORS, ShareConsumer};
use super::{KAFKA_WRITERS, OUTPUT, PARTITIONS, TOPIC, TransactionalTopic};
use crate::cluster::backup::back_up_once;
use crate::cluster::{ORDERED_RECOVERY_TIMEOUT, RECOVERY_TIMEOUT, sim_node};
use crate::oracle::Invariant;
use crate::oracle::transactions::{Contents, RecordId};
use crate::rng;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

const BACKUPS: usize = 3;

impl TransactionalTopic {
    pub(in crate::cluster) fn recovery_timeout(&self) -> Duration {
        if self.plan.is_ordered_queue() { ORDERED_RECOVERY_TIMEOUT } else { RECOVERY_TIMEOUT }
    }

    /// Waits until no transaction is open, and checks everything that is committed.
    pub(super) async fn check_contents(
        self: &Rc<Self>,
        object: &str,
        restored: Option<usize>,
        required: &[usize],
    ) -> Option<Contents> {
        let read = Box::pin(self.read_contents(restored));
        let Ok(contents) = timeout(&self.context.backend, self.recovery_timeout(), read).await else {
            self.report(Invariant::LastStableOffsetAdvances, &format!("{object} cannot be read to the end"));
            return None;
        };
        self.check(object, self.history.borrow_mut().check(&contents, required));
        Some(contents)
    }

    async fn read_contents(self: &Rc<Self>, restored: Option<usize>) -> Contents {
        let mut contents = Contents::default();
        if self.plan.is_queue {
            contents.partitions.push(self.drain_queue(restored).await);
        } else {
            for partition in 0..PARTITIONS {
                let mut reader = Reader::new(self, partition, restored);
                contents.partitions.push(reader.read_all().await);
                if self.plan.retention_bytes.is_some() {
                    contents.log_starts.push(reader.start().await);
                }
            }
        }
        for writer in 0..KAFKA_WRITERS {
            let offset = Reader::new(self, 0, restored).group_offset(writer, true).await;
            contents.offsets.extend(offset.map(|offset| (writer, offset)));
        }
        contents
    }

    /// Works until the queue is empty, and returns the output without its redelivered jobs.
    async fn drain_queue(self: &Rc<Self>, restored: Option<usize>) -> Vec<RecordId> {
        for partition in 0..PARTITIONS {
            let mut reader = Reader::new(self, partition, restored);
            let mut worker = ShareConsumer::new(self, TOPIC, partition, restored);
            // A queue's end offset stops at an open transaction, and committed jobs may follow it.
            while reader.has_open_transaction().await || reader.start().await < reader.end(false).await {
                worker.poll(500).await;
            }
        }
        self.count("queues drained");
        let output = Reader::new(self, 0, restored).of_topic(OUTPUT).read_all().await;
        BTreeSet::from_iter(output).into_iter().collect()
    }

    /// Checks that the share group gets every record that the topic keeps.
    pub(super) async fn check_share_group(self: &Rc<Self>) {
        for partition in 0..PARTITIONS {
            let mut consumer = ShareConsumer::new(self, AUDITORS, partition, None);
            let mut missing = None;
            let catch_up = async {
                loop {
                    let kept = Reader::new(self, partition, None).read_all().await;
                    missing = kept.into_iter().find(|record| !self.audited.borrow().contains(record));
                    if missing.is_none() {
                        break;
                    }
                    // Rereading a tiered partition after each poll would use up the time.
                    for _ in 0..if self.plan.local_retention.is_some() { 20 } else { 1 } {
                        consumer.poll(500).await;
                    }
                }
            };
            if timeout(&self.context.backend, RECOVERY_TIMEOUT, Box::pin(catch_up)).await.is_err() {
                let what = format!("the share group does not get {missing:?} of partition {partition}");
                return self.report(Invariant::QueueLosesNothing, &what);
            }
        }
    }

    /// Takes incremental backups, some of which lose power. After each run, the last complete one must
    /// restore.
    pub(super) async fn check_backups(self: Rc<Self>) {
        let context = &self.context;
        let plan = &self.context.plan;
        let machine = context.cluster.machine("backup", sim_node::ip(plan.nodes));
        let mut rng = rng::stream(plan.seed, 0xa001);
        let mut checks = Vec::new();
        let mut backed_up = None;
        for node in (plan.nodes + 1..).take(BACKUPS) {
            context.wait(Duration::from_millis(rng.between(100, 1_500))).await;
            let committed = self.history.borrow().committed();
            let power_loss = (backed_up.is_some() && rng.one_in(3)).then(|| rng.between(1, 150));
            let outcome = back_up_once(plan, &machine, power_loss, rng.fork()).await;
            context.log(|| format!("a backup ends with {outcome:?}"));
            match outcome {
                Some(Ok(())) => backed_up = Some(committed),
                Some(Err(_)) => self.count("backups that failed"),
                None => self.count("backups that lost power"),
            }
            let Some(required) = backed_up.clone() else { continue };
            let restored = context.cluster.machine("restored", sim_node::ip(node));
            let topic = self.clone();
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
}
