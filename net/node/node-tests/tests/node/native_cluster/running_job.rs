//! A native worker that runs one job of an ordered queue, for the tests of its lock.

use crate::native_cluster::call_with_retry;
use crate::native_cluster::client::Client;
use crate::native_cluster::nodes::Nodes;
use flumen_client::core::acknowledger::Acknowledger;
use flumen_client::core::worker::{AcquiredRecord, WorkerEngine};
use flumen_client::{Settings, WorkerSettings};
use flumen_io::IoBackend;
use flumen_wire::CreateTopicRequest;
use std::rc::Rc;
use std::time::Duration;

/// Creates an ordered queue with one job, and returns its leader.
pub async fn queue_with_a_job(nodes: &Nodes, lock_ms: u32) -> usize {
    let settings = [("queue", "true"), ("queue.order", "key"), ("queue.retry.ms", "0")];
    let mut settings = Vec::from(settings.map(|(key, value)| (key.to_owned(), value.to_owned())));
    settings.push(("queue.lock.ms".to_owned(), lock_ms.to_string()));
    let create = CreateTopicRequest { name: "t".into(), partitions: 1, settings };
    call_with_retry(nodes, &*nodes.connect(0, 0).await, &create).await.unwrap();
    let leader = nodes.leader().await;
    let (other, raft_group) = nodes.home((leader + 1) % 3, "t").await;
    other.produce(raft_group, &["a"]).await.unwrap();
    leader
}

fn addresses(nodes: &Nodes, servers: &[usize]) -> String {
    Vec::from_iter(servers.iter().map(|node| nodes.native(node % 3).to_string())).join(",")
}

pub fn start_acquirer(nodes: &Nodes, servers: &[usize], id: u64) -> Rc<Client<WorkerEngine>> {
    let engine = WorkerEngine::new(Settings::default(), "t", id, WorkerSettings::default());
    Client::start(&nodes.backend, &addresses(nodes, servers), engine.unwrap())
}

/// A worker that renews its job until this is dropped.
pub struct Worker {
    pub acquirer: Rc<Client<WorkerEngine>>,
    pub acknowledger: Rc<Client<Acknowledger>>,
    pub job: AcquiredRecord,
}

impl Worker {
    /// Acquires another job, and stops renewing the earlier one.
    pub async fn run_next(&mut self, nodes: &Nodes) {
        self.job = next_job(nodes, &self.acquirer).await;
        self.acknowledger.act(|engine, now| engine.hold_with_token(&mut self.job, now));
    }
}

pub async fn next_job(nodes: &Nodes, acquirer: &Client<WorkerEngine>) -> AcquiredRecord {
    for _ in 0..2000 {
        if let Some(job) = acquirer.act(|engine, _| engine.next_record()) {
            return job.unwrap();
        }
        nodes.backend.sleep(Duration::from_millis(10)).await;
    }
    panic!("the worker has got no job in 20 s");
}

pub async fn run_job(nodes: &Nodes, servers: &[usize]) -> Worker {
    let acquirer = start_acquirer(nodes, servers, 1);
    let acknowledger = Acknowledger::new(Settings::default(), "t", 1).unwrap();
    let acknowledger = Client::start(&nodes.backend, &addresses(nodes, servers), acknowledger);
    let mut job = next_job(nodes, &acquirer).await;
    acknowledger.act(|engine, now| engine.hold_with_token(&mut job, now));
    Worker { acquirer, acknowledger, job }
}

pub async fn assert_stays_locked(nodes: &Nodes, worker: &Worker, servers: &[usize]) {
    let rival = start_acquirer(nodes, servers, 2);
    for _ in 0..150 {
        for acquirer in [&rival, &worker.acquirer] {
            assert!(
                acquirer.act(|engine, _| engine.next_record()).is_none(),
                "{servers:?}: the lock has expired"
            );
        }
        nodes.backend.sleep(Duration::from_millis(100)).await;
    }
}
