//! Tests of an ordered queue's job that crashes a native worker which holds several jobs. A dead letter lets its key
//! continue, so no other job may become one.

use crate::native_cluster::call_with_retry;
use crate::native_cluster::client::Client;
use crate::native_cluster::nodes::{Nodes, on_three};
use crate::native_cluster::running_job::{queue_with_a_job, start_acquirer};
use flumen_client::Settings;
use flumen_client::core::acknowledger::Acknowledger;
use flumen_client::core::worker::{AcquiredRecord, WorkerEngine};
use flumen_io::IoBackend;
use flumen_model::Offset;
use flumen_wire::{AcknowledgeType, Acknowledgement, AlterTopicRequest};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// A worker whose application takes every job that it can get.
struct Pool {
    nodes: Rc<Nodes>,
    acquirer: Rc<Client<WorkerEngine>>,
    acknowledger: Rc<Client<Acknowledger>>,
    jobs: Vec<AcquiredRecord>,
}

impl Pool {
    fn start(nodes: &Rc<Nodes>, id: u64) -> Pool {
        let acknowledger = Acknowledger::new(Settings::default(), "t", id).unwrap();
        let acknowledger = Client::start(&nodes.backend, &nodes.native(0).to_string(), acknowledger);
        Pool {
            nodes: nodes.clone(),
            acquirer: start_acquirer(nodes, &[0], id),
            acknowledger,
            jobs: Vec::new(),
        }
    }

    /// Polls for this long, or until it holds this many jobs.
    async fn poll(&mut self, time: Duration, jobs_max: usize) {
        let until = self.nodes.backend.now().plus(time);
        while self.nodes.backend.now() < until && self.jobs.len() < jobs_max {
            self.acknowledger.act(|held, now| {
                self.acquirer.act(|engine, _| {
                    engine.observe(held);
                    if let Some(mut job) = engine.next_record().map(Result::unwrap) {
                        held.hold_with_token(&mut job, now);
                        self.jobs.push(job);
                    }
                })
            });
            self.nodes.backend.sleep(Duration::from_millis(50)).await;
        }
    }

    /// The offsets and delivery counts of its jobs.
    fn held(&self) -> Vec<(u64, u8)> {
        self.jobs.iter().map(|job| (job.record.offset.0, job.deliveries)).collect()
    }

    async fn acknowledge_all(&mut self, verdict: AcknowledgeType) {
        for job in std::mem::take(&mut self.jobs) {
            let first = job.record.offset;
            let ranges = vec![Acknowledgement { first, end: first.plus(1), verdict }];
            self.acknowledger.act(|engine, now| engine.acknowledge_ranges(job.raft_group, ranges, now));
        }
        self.nodes.backend.sleep(SECOND).await;
    }

    async fn crash(self) {
        self.acquirer.crash();
        self.acknowledger.crash();
        self.nodes.backend.sleep(7 * SECOND).await;
    }
}

async fn produce(nodes: &Nodes) {
    let (producer, raft_group) = nodes.home(0, "t").await;
    producer.produce(raft_group, &["b"]).await.unwrap();
}

/// Creates an ordered queue with a limit of three deliveries, and one job.
async fn create_queue(nodes: &Nodes) {
    queue_with_a_job(nodes, 3000).await;
    let settings = vec![("queue.deliveries.max".to_owned(), "3".to_owned())];
    let alter = AlterTopicRequest { name: "t".into(), settings };
    call_with_retry(nodes, &*nodes.connect(0, 0).await, &alter).await.unwrap();
}

/// Lets two workers crash with the queue's first job.
async fn crash_twice(nodes: &Rc<Nodes>) {
    for id in 1..3 {
        let mut pool = Pool::start(nodes, id);
        pool.poll(5 * SECOND, 1).await;
        pool.crash().await;
    }
}

#[test]
fn a_crash_makes_no_dead_letter_of_a_failed_job_that_ran_beside_another() {
    on_three(0, |nodes| async move {
        create_queue(&nodes).await;
        produce(&nodes).await;
        let mut pool = Pool::start(&nodes, 1);
        for _ in 0..2 {
            pool.poll(5 * SECOND, 2).await;
            pool.acknowledge_all(AcknowledgeType::Release(None)).await;
        }
        pool.poll(5 * SECOND, 2).await;
        assert_eq!(pool.held(), [(0, 3), (1, 3)]);
        pool.crash().await;

        for (id, expected) in [(2, &[(0, 4)][..]), (3, &[(1, 4)]), (4, &[])] {
            let mut pool = Pool::start(&nodes, id);
            pool.poll(5 * SECOND, 2).await;
            assert_eq!(pool.held(), expected);
            pool.crash().await;
        }
    });
}

#[test]
fn a_job_that_crashes_its_worker_late_becomes_a_dead_letter_only_once_it_has_run_alone() {
    on_three(0, |nodes| async move {
        create_queue(&nodes).await;
        crash_twice(&nodes).await;
        produce(&nodes).await;
        let mut runs = Vec::new();
        for id in 3..7 {
            let mut pool = Pool::start(&nodes, id);
            pool.poll(80 * SECOND, 2).await;
            runs.push(pool.held());
            pool.crash().await;
        }
        assert_eq!(runs, [vec![(0, 3), (1, 1)], vec![(0, 4), (1, 2)], vec![(0, 5)], vec![(1, 3)]]);
    });
}

#[test]
fn a_long_job_uses_up_its_deliveries_in_a_worker_that_requests_no_other() {
    on_three(0, |nodes| async move {
        create_queue(&nodes).await;
        crash_twice(&nodes).await;
        let mut single = Pool::start(&nodes, 3);
        single.poll(5 * SECOND, 1).await;
        nodes.backend.sleep(80 * SECOND).await;
        single.crash().await;
        let mut next = Pool::start(&nodes, 4);
        next.poll(5 * SECOND, 1).await;
        assert_eq!(next.held(), []);
    });
}

#[test]
fn a_last_delivery_beside_a_job_that_does_not_end_makes_no_dead_letter() {
    on_three(0, |nodes| async move {
        create_queue(&nodes).await;
        crash_twice(&nodes).await;
        let mut other = Pool::start(&nodes, 3);
        other.poll(5 * SECOND, 1).await;
        produce(&nodes).await;
        let mut pool = Pool::start(&nodes, 4);
        pool.poll(5 * SECOND, 1).await;
        other.acknowledge_all(AcknowledgeType::Return).await;
        other.crash().await;
        pool.poll(40 * SECOND, 2).await;
        assert_eq!(pool.held(), [(1, 1), (0, 3)]);
        pool.crash().await;

        let mut next = Pool::start(&nodes, 5);
        next.poll(5 * SECOND, 1).await;
        assert_eq!((next.jobs[0].record.offset, next.jobs[0].deliveries), (Offset(0), 4));
    });
}

#[test]
fn a_long_last_delivery_makes_no_dead_letter_once_a_sibling_has_stopped_waiting_for_it() {
    on_three(0, |nodes| async move {
        create_queue(&nodes).await;
        crash_twice(&nodes).await;
        let (mut one, mut sibling, siblings) =
            (Pool::start(&nodes, 3), Pool::start(&nodes, 4), Arc::default());
        for pool in [&one, &sibling] {
            pool.acquirer.act(|engine, _| engine.join(Arc::clone(&siblings)));
            pool.acknowledger.act(|engine, _| engine.join(Arc::clone(&siblings)));
        }
        one.poll(5 * SECOND, 1).await;
        produce(&nodes).await;
        sibling.poll(25 * SECOND, 1).await;
        assert_eq!(sibling.held(), []);
        sibling.poll(10 * SECOND, 1).await;
        assert_eq!((one.held(), sibling.held()), (vec![(0, 3)], vec![(1, 1)]));
        one.crash().await;
        sibling.crash().await;

        let mut next = Pool::start(&nodes, 5);
        next.poll(5 * SECOND, 1).await;
        assert_eq!(next.held(), [(0, 4)]);
    });
}
