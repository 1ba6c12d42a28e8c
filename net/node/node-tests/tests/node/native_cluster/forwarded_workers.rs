//! Tests of a native worker that cannot reach its job's leader, so that another node forwards its renewals.

use crate::native_cluster::call_with_retry;
use crate::native_cluster::client::Client;
use crate::native_cluster::nodes::{Nodes, on_three, on_three_advertising};
use flumen_client::core::acknowledger::Acknowledger;
use flumen_client::core::worker::{AcquiredRecord, WorkerEngine};
use flumen_client::{Settings, WorkerSettings};
use flumen_io::IoBackend;
use flumen_wire::CreateTopicRequest;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const UNREACHABLE: Option<&str> = Some("10.0.0.66");

/// Creates an ordered queue with one job, and returns its leader.
async fn queue_with_a_job(nodes: &Nodes, lock_ms: u32) -> usize {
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

fn start_acquirer(nodes: &Nodes, servers: &[usize], id: u64) -> Rc<Client<WorkerEngine>> {
    let engine = WorkerEngine::new(Settings::default(), "t", id, WorkerSettings::default());
    Client::start(&nodes.backend, &addresses(nodes, servers), engine.unwrap())
}

/// A worker that renews its job until this is dropped.
struct Worker {
    acquirer: Rc<Client<WorkerEngine>>,
    _job: AcquiredRecord,
}

async fn run_job(nodes: &Nodes, servers: &[usize]) -> Worker {
    let acquirer = start_acquirer(nodes, servers, 1);
    let acknowledger = Acknowledger::new(Settings::default(), "t", 1).unwrap();
    let acknowledger = Client::start(&nodes.backend, &addresses(nodes, servers), acknowledger);
    let mut job = loop {
        match acquirer.act(|engine, _| engine.next_record()) {
            Some(job) => break job.unwrap(),
            None => nodes.backend.sleep(Duration::from_millis(10)).await,
        }
    };
    acknowledger.act(|engine, now| engine.hold_with_token(&mut job, now));
    Worker { acquirer, _job: job }
}

async fn assert_stays_locked(nodes: &Nodes, worker: &Worker, servers: &[usize]) {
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

#[test]
fn a_worker_renews_a_short_lock_through_the_only_node_that_it_reaches() {
    on_three_advertising(5, UNREACHABLE, |nodes| async move {
        let servers = [queue_with_a_job(&nodes, 500).await + 1];
        let worker = run_job(&nodes, &servers).await;
        assert_stays_locked(&nodes, &worker, &servers).await;
    });
}

#[test]
fn a_worker_keeps_a_short_lock_when_the_leadership_moves_to_an_unreachable_node() {
    for distance in 1..3 {
        on_three_advertising(5, UNREACHABLE, move |nodes| async move {
            let leader = queue_with_a_job(&nodes, 1500).await;
            let servers = [leader, leader + distance];
            let worker = run_job(&nodes, &servers).await;
            nodes.backend.sleep(3 * SECOND).await;
            nodes.kill(leader);
            assert_stays_locked(&nodes, &worker, &servers).await;
        });
    }
}

#[test]
fn a_worker_that_has_started_without_its_leader_outlives_its_only_server() {
    for freezes in [false, true] {
        on_three(5, move |nodes| async move {
            let leader = queue_with_a_job(&nodes, 6000).await;
            let server = (leader + 1) % 3;
            nodes.hide_from_clients(leader);
            let worker = run_job(&nodes, &[server]).await;
            nodes.cluster.heal_links();
            nodes.backend.sleep(3 * SECOND).await;
            if freezes {
                nodes.freeze(server)
            } else {
                nodes.kill(server)
            }
            assert_stays_locked(&nodes, &worker, &[leader]).await;
        });
    }
}

#[test]
fn a_worker_that_has_missed_a_new_leader_outlives_its_only_server() {
    let missed = Rc::new(Cell::new(0));
    for seed in 0..8 {
        let missed = missed.clone();
        on_three(seed, move |nodes| async move {
            let first = queue_with_a_job(&nodes, 1500).await;
            let (server, hidden) = ((first + 1) % 3, (first + 2) % 3);
            let worker = run_job(&nodes, &[server]).await;
            nodes.backend.sleep(SECOND).await;
            nodes.hide_from_clients(hidden);
            nodes.kill(first);
            nodes.backend.sleep(4 * SECOND).await;
            nodes.cluster.heal_links();
            if nodes.leader_of(&[server, hidden]).await == hidden {
                missed.set(missed.get() + 1);
            }
            nodes.restart(first).await;
            nodes.backend.sleep(2 * SECOND).await;
            nodes.kill(server);
            assert_stays_locked(&nodes, &worker, &[hidden]).await;
        });
    }
    assert!(missed.get() > 0, "the hidden node has won no election");
}

#[test]
fn a_worker_behind_a_firewall_reconnects_to_its_server_without_waiting_for_the_other_nodes() {
    on_three(5, |nodes| async move {
        let leader = queue_with_a_job(&nodes, 500).await;
        let server = (leader + 1) % 3;
        nodes.hide_from_clients(leader);
        nodes.hide_from_clients((leader + 2) % 3);
        let worker = run_job(&nodes, &[server]).await;
        nodes.backend.sleep(3 * SECOND).await;
        nodes.reset_clients(server);
        assert_stays_locked(&nodes, &worker, &[server]).await;
    });
}
