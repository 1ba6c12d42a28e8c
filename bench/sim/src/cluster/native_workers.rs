//! A queue with the shipped worker engines. Some jobs take several lock durations, so they depend on the
//! renewals.

use super::context::ClusterContext;
use super::crashing_workers::CrashingWorkers;
use super::fault::FaultKind;
use super::healthy_workers::HealthyWorkers;
use super::partition_client::PartitionClient;
use super::plan::ClusterScenario;
use super::targeted::targeted;
use super::{RECOVERY_TIMEOUT, extra_topic};
use crate::oracle::Invariant;
use crate::rng;
use crate::transport::Driver;
use flumen_client::WorkerSettings;
use flumen_client::core::acknowledger::Acknowledger;
use flumen_client::core::worker::{AcquiredRecord, WorkerEngine};
use flumen_io::IoBackend;
use flumen_model::batch::{BatchBuilder, Compression};
use flumen_model::{Offset, UnixMillis};
use flumen_wire::{AcknowledgeType, Acknowledgement};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

pub(super) const TOPIC: &str = "native-jobs";
const LOCK: Duration = Duration::from_millis(600);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const WORKERS: u64 = 3;

pub(super) const SCENARIO: ClusterScenario = targeted(
    "native-workers",
    "Native queue workers with long jobs, under all faults.",
    &FaultKind::ALL,
    |_, plan| plan.has_native_workers = true,
);

pub(super) struct NativeQueue {
    context: Rc<ClusterContext>,
    produced: RefCell<BTreeSet<Offset>>,
    /// The jobs that a worker has tried to accept.
    finished: RefCell<BTreeSet<Offset>>,
    /// Once the faults have ended, every job is long. None is dropped.
    is_calm: Cell<bool>,
    /// The jobs that were delivered once, and those that were delivered again.
    delivered: RefCell<[BTreeSet<Offset>; 2]>,
}

impl NativeQueue {
    pub(super) async fn begin(context: &Rc<ClusterContext>) -> Option<Rc<NativeQueue>> {
        if !context.plan.has_native_workers {
            return None;
        }
        let settings = [
            ("queue", "true"),
            ("queue.lock.ms", &LOCK.as_millis().to_string()),
            ("queue.retry.ms", "1"),
            ("queue.deliveries.max", "100"),
        ];
        extra_topic::create(context, TOPIC, 1, settings.map(|(key, value)| (key, value.to_owned())).into())
            .await?;
        let (produced, finished, is_calm, delivered) = Default::default();
        let queue = Rc::new(NativeQueue { context: context.clone(), produced, finished, is_calm, delivered });
        (1..=WORKERS).for_each(|id| drop(context.backend.spawn(queue.clone().work(id))));
        let this = queue.clone();
        drop(context.backend.spawn(async move {
            let mut client = this.client();
            while !this.context.is_over() {
                this.produce(&mut client).await;
                this.context.backend.sleep(LOCK).await;
            }
        }));
        Some(queue)
    }

    /// A late change of the leader also causes a redelivery, so one long job without any is enough.
    pub(super) async fn finish(&self) {
        let context = &self.context;
        let drain =
            || context.until(RECOVERY_TIMEOUT, || self.produced.borrow().is_subset(&self.finished.borrow()));
        if !drain().await {
            return context
                .report(Invariant::QueueLosesNothing, format!("{TOPIC}: an acked job reaches no worker"));
        }
        self.is_calm.set(true);
        let mut client = self.client();
        let until = context.backend.now().plus(RECOVERY_TIMEOUT);
        while context.backend.now() < until && !context.observed.has_violation() {
            if let Some(first) = self.produce(&mut client).await
                && drain().await
                && self.delivered.borrow()[1].range(first..).next().is_none()
            {
                context.count("native workers: long jobs delivered once", 1);
                HealthyWorkers::run(context).await;
                return CrashingWorkers::run(context).await;
            }
            context.backend.sleep(LOCK * 8).await;
        }
        context.report(Invariant::OneWorkerPerRecord, format!("{TOPIC}: every long job loses its lock"));
    }

    fn client(&self) -> PartitionClient {
        PartitionClient::new(&self.context, "producer", self.context.key(0)).of_topic(TOPIC)
    }

    /// Produces two jobs, and returns the offset of the first.
    async fn produce(&self, client: &mut PartitionClient) -> Option<Offset> {
        let mut batch = BatchBuilder::new(1 << 10, Compression::None).expect("no codec is needed");
        for _ in 0..2 {
            batch
                .append(UnixMillis(self.context.backend.wall_ms()), None, Some(b"job"), &[])
                .expect("it fits");
        }
        let first = client.produce(batch.finish()).await.map(Offset);
        match first {
            Some(first) => self.produced.borrow_mut().extend([first, first.plus(1)]),
            None => client.find_leader().await,
        }
        first
    }

    async fn work(self: Rc<Self>, id: u64) {
        let context = &self.context;
        let mut rng = rng::stream(self.context.plan.seed, 0x7200 + id);
        let acquirer = WorkerEngine::new(context.client_settings(), TOPIC, id, WorkerSettings::default());
        let acquirer = context.drive(acquirer.expect("the settings are valid"));
        let acknowledger = context
            .drive(Acknowledger::new(context.client_settings(), TOPIC, id).expect("the settings are valid"));
        while !context.observed.has_violation() {
            acknowledger.act(|held, _| acquirer.act(|engine, _| engine.observe(held)));
            let mut jobs =
                acquirer.act(|engine, _| Vec::from_iter(std::iter::from_fn(|| engine.next_record()?.ok())));
            for job in &mut jobs {
                acknowledger.act(|engine, now| engine.hold_with_token(job, now));
                self.delivered.borrow_mut().iter_mut().any(|set| set.insert(job.record.offset));
            }
            let is_long = !jobs.is_empty() && (self.is_calm.get() || rng.one_in(5));
            context.backend.sleep(if is_long { LOCK * 4 } else { POLL_INTERVAL }).await;
            // A dropped job must lose its lock.
            jobs.retain(|_| self.is_calm.get() || !rng.one_in(8));
            for job in &jobs {
                self.accept(&acknowledger, job).await;
            }
        }
    }

    async fn accept(&self, acknowledger: &Rc<Driver<Acknowledger>>, job: &AcquiredRecord) {
        let first = job.record.offset;
        let ranges = vec![Acknowledgement { first, end: first.plus(1), verdict: AcknowledgeType::Accept }];
        acknowledger.act(|engine, now| engine.acknowledge_ranges(job.raft_group, ranges, now));
        while acknowledger.act(|engine, _| engine.next_range_result()).is_none() {
            self.context.backend.sleep(POLL_INTERVAL).await;
        }
        self.finished.borrow_mut().insert(first);
    }
}
