//! A compacted topic beside the main topic. One writer updates and deletes keys, consumers read it, and
//! copies of the disks are checked at random moments and after every crash. After all faults have ended,
//! every replica must hold exactly what the naive model leaves.

mod admin;
mod backup;
mod consumers;
mod disks;
mod faults;
mod scenarios;
mod settled;
mod writer;

pub use scenarios::CompactionPlan;
pub(super) use scenarios::{SCENARIOS, add_topic};

use super::context::ClusterContext;
use super::partition_client::PartitionClient;
use super::producer::Progress;
use crate::oracle::compaction::History;
use crate::oracle::{Invariant, Violation};
use flumen_io::IoBackend;
use flumen_model::TopicId;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use writer::Writer;

/// The compacted topic. It has one partition and a history of its own.
pub(super) const TOPIC: &str = "changelog";

/// The topic under test.
pub(super) struct CompactedTopic {
    context: Rc<ClusterContext>,
    plan: CompactionPlan,
    id: TopicId,
    history: RefCell<History>,
    /// The offset after the last acked record.
    acked: Cell<u64>,
    /// The node that acked last.
    leader: Cell<usize>,
    /// The machines whose segments were corrupted.
    corrupted: RefCell<Vec<usize>>,
    progress: Rc<Progress>,
    /// The backups have ended, or there are none.
    is_backup_done: Cell<bool>,
}

impl CompactedTopic {
    /// Creates the topic and starts its clients, if the plan has one.
    pub(super) async fn begin(context: &Rc<ClusterContext>) -> Option<Rc<CompactedTopic>> {
        let plan = context.plan.compaction.clone()?;
        let id = super::extra_topic::create(context, TOPIC, 1, admin::settings(&plan)).await?;
        let mut history = History::default();
        history.retention = plan.guaranteed_retention();
        let topic = Rc::new(CompactedTopic {
            context: context.clone(),
            id,
            history: RefCell::new(history),
            acked: Cell::new(0),
            leader: Cell::new(0),
            corrupted: RefCell::default(),
            progress: Rc::default(),
            is_backup_done: Cell::new(!plan.has_backups),
            plan,
        });
        context.compacted.replace(Rc::downgrade(&topic));
        let backend = &context.backend;
        for node in 0..context.plan.nodes {
            drop(backend.spawn(topic.clone().check_disk_after_exits(node)));
        }
        if !topic.plan.crashes_at_each_step {
            drop(backend.spawn(Writer::new(&topic).run()));
            drop(backend.spawn(topic.clone().check_disks_at_random()));
            drop(backend.spawn(topic.clone().follow()));
            drop(backend.spawn(topic.clone().rescan()));
        }
        if topic.plan.has_backups {
            drop(backend.spawn(topic.clone().back_up_repeatedly()));
        }
        Some(topic)
    }

    /// The writer's progress, if it writes throughout the seed.
    pub(super) fn progress(&self) -> Option<Rc<Progress>> {
        (!self.plan.crashes_at_each_step).then(|| self.progress.clone())
    }

    /// The node that acked last.
    pub(super) fn leader(&self) -> usize {
        self.leader.get()
    }

    /// Keeps the workload going for as long as the plan requires.
    pub(super) async fn run_workload(self: Rc<Self>) {
        match self.plan.crashes_at_each_step {
            true => self.crash_at_each_step().await,
            false => drop(self.context.wait(self.plan.duration).await),
        }
    }

    fn client(&self, name: &str) -> PartitionClient {
        client(&self.context, name)
    }

    fn now(&self) -> u64 {
        self.context.backend.now().0
    }

    fn count(&self, what: &str, times: u64) {
        self.context.count(&format!("compaction: {what}"), times);
    }

    fn report(&self, invariant: Invariant, what: &str) {
        self.context.report(invariant, format!("{TOPIC}: {what}"));
    }

    /// Reports the violation, if the check of `object` found one.
    fn check<T>(&self, object: &str, verdict: Result<T, Violation>) -> Option<T> {
        verdict.map_err(|found| self.report(found.invariant, &format!("{object}: {}", found.detail))).ok()
    }
}

fn client(context: &Rc<ClusterContext>, name: &str) -> PartitionClient {
    PartitionClient::new(context, name, context.key(0)).of_topic(TOPIC)
}
