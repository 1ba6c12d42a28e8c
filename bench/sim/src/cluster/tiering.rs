//! The scenario `combined` with its topic tiered to a faulty store. One reader follows the log, and another
//! keeps reading it from the start. At the end the topic is restored from the store, and compared too.

use super::context::ClusterContext;
use super::plan::ClusterScenario;
use super::standby::reader::SiteReader;
use super::targeted::targeted;
use super::transactions::{OUTPUT, TOPIC};
use super::{Feature, combined, sim_node, topology};
use crate::oracle::Invariant;
use crate::rng;
use crate::transport::{NativeClient, Response};
use flumen_engine::tiering::api::{Operation, RestoreRequest};
use flumen_io::IoBackend;
use flumen_io::local::{LocalQueue, join2};
use flumen_model::ShardId;
use flumen_simulated_node::{SimulatedStore, StoreFault};
use flumen_wire::node::TieringRequest;
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

pub(super) const SCENARIO: ClusterScenario = targeted(
    "tiering",
    "The topic of `combined` is tiered to a faulty object store, and is restored from it.",
    &topology::KINDS,
    |rng, plan| {
        combined::combine(rng, plan);
        plan.transactions.iter_mut().for_each(|topic| topic.make_tiered(rng));
        plan.has_standby = rng.one_in(8);
        plan.has_racks = rng.one_in(4);
    },
);

const URL: &str = "s3://simulated";
const STEP: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(90);
const FAULTS: [StoreFault; 7] = [
    StoreFault::Refused,
    StoreFault::LostResponse,
    StoreFault::Slow,
    StoreFault::Hang,
    StoreFault::WrongBytes,
    StoreFault::LostWrite,
    StoreFault::Unmounted,
];

pub(super) struct Tiering {
    context: Rc<ClusterContext>,
    store: Rc<SimulatedStore>,
    node: Cell<usize>,
    /// The reader that has followed the log, once the workload is over.
    history: LocalQueue<SiteReader>,
}

impl Tiering {
    pub(super) async fn begin(context: &Rc<ClusterContext>) -> Option<Rc<Tiering>> {
        context.plan.transactions.as_ref()?.local_retention?;
        let this = Rc::new(Tiering {
            context: context.clone(),
            store: SimulatedStore::install(&context.backend),
            node: Cell::new(0),
            history: LocalQueue::unbounded(),
        });
        this.retry(async || this.call(Operation::Set(URL.to_owned())).await.map(drop)).await;
        let task = this.clone();
        drop(context.backend.spawn(async move { join2(task.inject_faults(), task.read()).await }));
        Some(this)
    }

    async fn call(&self, operation: Operation) -> Result<Value, String> {
        let mut client =
            NativeClient::at(&self.context.backend, "operator", sim_node::native(self.node.get()));
        let why =
            match client.request(ShardId(0), &TieringRequest { json: json!(operation).to_string() }).await {
                Response::Ok(reply) => return Ok(serde_json::from_str(&reply.json).expect("it is JSON")),
                Response::Refused(error) => error.message,
                Response::Lost => "no response".to_owned(),
            };
        self.node.update(|node| (node + 1) % self.context.plan.nodes);
        Err(why)
    }

    async fn retry(&self, mut attempt: impl AsyncFnMut() -> Result<(), String>) {
        let until = self.context.backend.now().plus(TIMEOUT);
        while let Err(why) = attempt().await
            && self.context.wait(STEP).await
        {
            if self.context.backend.now() > until {
                return self.context.report(Invariant::StoreConverges, why);
            }
        }
    }

    async fn inject_faults(&self) {
        let context = &self.context;
        let mut rng = rng::stream(self.context.plan.seed, 0x71e2);
        while context.wait(Duration::from_millis(rng.below(2000))).await && !context.are_faults_over() {
            let fault = FAULTS[rng.index(FAULTS.len())];
            let percent = match fault {
                StoreFault::Unmounted => 100,
                StoreFault::Hang => 2,
                _ => [10, 30, 100][rng.index(3)],
            };
            context.log(|| format!("store: {fault:?} for {percent}% of the requests"));
            self.store.fault.set(Some((fault, percent)));
            context.wait(Duration::from_millis(rng.between(100, 2000))).await;
            self.store.fault.set(None);
        }
    }

    fn reader(&self) -> SiteReader {
        SiteReader::new(&self.context.backend, 0..self.context.plan.nodes)
    }

    async fn read(&self) {
        let mut history = self.reader();
        let mut cold = self.reader();
        while !self.context.is_over() && self.context.wait(STEP).await {
            if join2(history.advance(), cold.advance()).await.1
                || self.context.backend.entropy().is_multiple_of(30)
            {
                self.compare(&history, &std::mem::replace(&mut cold, self.reader()), TOPIC);
            }
        }
        let _ = self.history.try_push(history);
    }

    /// Compares the offsets that both readers have passed.
    fn compare(&self, history: &SiteReader, other: &SiteReader, topic: &str) {
        for ((_, number), log) in other.logs.iter().filter(|((name, _), _)| name == topic) {
            let Some(known) = history.logs.get(&(TOPIC.to_owned(), *number)) else { continue };
            let mut common = known
                .records
                .keys()
                .chain(log.records.keys())
                .filter(|at| known.covered.contains(at) && log.covered.contains(at));
            if let Some(at) = common.find(|at| known.records.get(at) != log.records.get(at)) {
                self.context.report(
                    Invariant::TiersMatch,
                    format!(
                        "{topic}/{number} has {:?} at offset {at}, instead of {:?}",
                        log.records.get(at),
                        known.records.get(at)
                    ),
                );
            }
            if log.next > 0
                && !log.covered.contains(&0)
                && !self.context.plan.features.contains(&Feature::Retention)
            {
                self.context
                    .report(Invariant::TiersMatch, format!("{topic}/{number} has lost its first records"));
            }
            self.context.count(&format!("tiering: records of {topic} compared"), log.records.len() as u64);
        }
    }

    /// Runs once the cluster is quiet.
    pub(super) async fn finish(&self) {
        let mut history = self.history.pop().await.expect("it stays open");
        let mut last = self.reader();
        self.retry(async || {
            history.catch_up().await.then_some(()).ok_or("a partition cannot be read")?;
            self.check_uploaded(&history).await
        })
        .await;
        // Only a queue has an output topic, so its name is free.
        let settings = vec![("retention.bytes".to_owned(), "-1".to_owned())];
        let request = RestoreRequest {
            name: TOPIC.to_owned(),
            new_name: OUTPUT.to_owned(),
            from: URL.to_owned(),
            settings,
            ..RestoreRequest::default()
        };
        self.retry(async || match self.call(Operation::Restore(request.clone())).await {
            Ok(progress) if progress["done"] == true => Ok(()),
            Err(why) if why.contains("already exists") => Ok(()),
            other => Err(format!("the restore does not end: {other:?}")),
        })
        .await;
        self.retry(async || {
            let has_all = last.catch_up().await
                && history.logs.iter().filter(|((name, _), _)| name == TOPIC).all(|((_, number), log)| {
                    last.logs
                        .get(&(OUTPUT.to_owned(), *number))
                        .is_some_and(|restored| restored.next >= log.next)
                });
            has_all.then_some(()).ok_or("the restored topic cannot be read to its end".to_owned())
        })
        .await;
        [TOPIC, OUTPUT].into_iter().for_each(|topic| self.compare(&history, &last, topic));
    }

    async fn check_uploaded(&self, history: &SiteReader) -> Result<(), String> {
        let reports = self.call(Operation::Topic(TOPIC.to_owned())).await?;
        for ((_, number), log) in history.logs.iter().filter(|((name, _), _)| name == TOPIC) {
            let report = &reports[*number as usize];
            if report["remote_end"] != log.next {
                return Err(format!("partition {number} ends at {}, and reports {report}", log.next));
            }
            self.context
                .count("tiering: records only in the store", report["local_start"].as_u64().unwrap_or(0));
        }
        // A leader that was deposed during an upload can leave a manifest until the next sweep.
        let objects = self.store.objects.borrow();
        let mut manifests = BTreeMap::<_, u32>::new();
        objects
            .keys()
            .filter_map(|key| key.split_once("/manifests/"))
            .for_each(|(folder, _)| *manifests.entry(folder).or_default() += 1);
        manifests
            .into_iter()
            .find(|(_, count)| *count > 1)
            .map_or(Ok(()), |found| Err(format!("several manifests stay: {found:?}")))
    }
}
