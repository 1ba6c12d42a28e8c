//! Tests of the shipped client's routing: it sends records directly to the leader, follows failovers, and
//! uses forwarding when leaders are unreachable.

use crate::native_cluster::call_with_retry;
use crate::native_cluster::client::Client;
use crate::native_cluster::failover::{Reader, Writer};
use crate::native_cluster::nodes::{Nodes, on_three, on_three_advertising};
use flumen_client::core::acknowledger::Acknowledger;
use flumen_client::core::subscriber::SubscriberEngine;
use flumen_client::core::worker::WorkerEngine;
use flumen_client::{Settings, Start, SubscriberSettings, WorkerSettings};
use flumen_io::IoBackend;
use flumen_model::Offset;
use flumen_wire::{CreateTopicRequest, SubscribeRequest, TrimRequest};
use std::time::Duration;

/// Shorter than the interval between route requests, so only a notified client is this fast.
const AT_ONCE: Duration = Duration::from_millis(100);

#[test]
fn a_client_reaches_the_new_leader_right_after_the_election_with_few_route_requests() {
    for seed in 0..2 {
        on_three(seed, |nodes| async move {
            let backend = nodes.backend.clone();
            nodes.connect(0, 0).await.create("t", 1).await;
            let old = nodes.leader().await;
            let others: Vec<usize> = (0..3).filter(|node| *node != old).collect();
            let writer = Writer::start(&backend, &nodes.native(others[0]).to_string(), 1);
            let reader = Reader::start(&backend, &nodes.native(others[1]).to_string());
            writer.send(20);
            writer.settle(&backend).await;
            reader.has_all(&backend, &writer).await;
            assert!(writer.client.talks_to(nodes.native(old)), "records go straight to their leader");
            let asked = writer.client.asked();
            nodes.kill(old);
            writer.send(20);
            nodes.leader_of(&others).await;
            let waited = writer.settle(&backend).await;
            assert!(waited < AT_ONCE, "{waited:?} behind the election");
            reader.has_all(&backend, &writer).await;
            let asked = writer.client.asked() - asked;
            assert!(asked <= 12, "{asked} route requests in about two seconds");
        });
    }
}

#[test]
fn requests_for_unreachable_leaders_are_forwarded_by_the_reachable_node() {
    on_three_advertising(5, Some("10.0.0.66"), |nodes| async move {
        let backend = nodes.backend.clone();
        nodes.connect(0, 0).await.create("t", 3).await;
        let writer = Writer::start(&backend, &nodes.native(1).to_string(), 3);
        let reader = Reader::start(&backend, &nodes.native(2).to_string());
        writer.send(30);
        writer.settle(&backend).await;
        writer.send(30);
        let waited = writer.settle(&backend).await;
        assert!(waited < AT_ONCE, "the way is known: {waited:?}");
        reader.has_all(&backend, &writer).await;
    });
}

/// Runs a job for longer than its lock in a worker that cannot reach the advertised addresses, and checks that no
/// other worker gets it. The worker's servers are given by their distance from the leader.
async fn hold_a_job_through(nodes: &Nodes, servers: &[usize], lock_ms: u32, kills_leader: bool) {
    let backend = &nodes.backend;
    let settings = [("queue", "true"), ("queue.order", "key"), ("queue.retry.ms", "0")];
    let mut settings = Vec::from(settings.map(|(key, value)| (key.to_owned(), value.to_owned())));
    settings.push(("queue.lock.ms".to_owned(), lock_ms.to_string()));
    let create = CreateTopicRequest { name: "t".into(), partitions: 1, settings };
    call_with_retry(nodes, &*nodes.connect(0, 0).await, &create).await.unwrap();
    let leader = nodes.leader().await;
    let (other, raft_group) = nodes.home((leader + 1) % 3, "t").await;
    other.produce(raft_group, &["a"]).await.unwrap();

    let servers =
        Vec::from_iter(servers.iter().map(|at| nodes.native((leader + at) % 3).to_string())).join(",");
    let start_worker = |id| {
        let engine = WorkerEngine::new(Settings::default(), "t", id, WorkerSettings::default());
        Client::start(backend, &servers, engine.unwrap())
    };
    let acquirer = start_worker(1);
    let acknowledger =
        Client::start(backend, &servers, Acknowledger::new(Settings::default(), "t", 1).unwrap());
    let mut job = loop {
        match acquirer.act(|engine, _| engine.next_record()) {
            Some(job) => break job.unwrap(),
            None => backend.sleep(Duration::from_millis(10)).await,
        }
    };
    acknowledger.act(|engine, now| engine.hold_with_token(&mut job, now));
    if kills_leader {
        backend.sleep(Duration::from_secs(3)).await;
        nodes.kill(leader);
    }
    let rival = start_worker(2);
    for _ in 0..150 {
        assert!(rival.act(|engine, _| engine.next_record()).is_none(), "{servers}: the lock has expired");
        backend.sleep(Duration::from_millis(100)).await;
    }
}

#[test]
fn a_worker_renews_a_short_lock_through_the_only_node_that_it_reaches() {
    on_three_advertising(5, Some("10.0.0.66"), |nodes| async move {
        hold_a_job_through(&nodes, &[1], 500, false).await
    });
}

#[test]
fn a_worker_keeps_a_short_lock_when_the_leadership_moves_to_an_unreachable_node() {
    for servers in [[0, 1], [0, 2]] {
        on_three_advertising(5, Some("10.0.0.66"), move |nodes| async move {
            hold_a_job_through(&nodes, &servers, 1500, true).await
        });
    }
}

#[test]
fn a_subscriber_is_notified_when_the_log_start_of_a_queue_passes_it() {
    // A node that forwards the subscription learns of the gap when its fetch times out.
    for (hidden, seconds) in [(None, 1), (Some("10.0.0.66"), 12)] {
        on_three_advertising(3, hidden, move |nodes| async move {
            let backend = nodes.backend.clone();
            let settings = vec![("queue".to_owned(), "true".to_owned())];
            let create = CreateTopicRequest { name: "t".into(), partitions: 1, settings };
            call_with_retry(&nodes, &*nodes.connect(0, 0).await, &create).await.unwrap();
            let leader = nodes.leader().await;
            let (old_client, raft_group) = nodes.home(leader, "t").await;
            old_client.produce(raft_group, &["a", "b", "c"]).await.unwrap();
            old_client.call(&TrimRequest { group: raft_group, before_offset: Offset(3) }).await.unwrap();
            let subscribe =
                SubscribeRequest { group: raft_group, handle: 1, offset: Offset(1), credit_bytes: 1000 };
            old_client.call(&subscribe).await.unwrap();

            let settings = SubscriberSettings { start: Start::Offset(Offset(1)), ..Default::default() };
            let engine = SubscriberEngine::new(Settings::default(), settings).unwrap();
            let client = Client::start(&backend, &nodes.native((leader + 1) % 3).to_string(), engine);
            client.act(|engine, _| engine.add_topic("t"));
            backend.sleep(Duration::from_secs(seconds)).await;
            assert!(client.act(|engine, now| engine.next_read(now)).is_none());
            assert_eq!(client.act(|engine, _| engine.positions())[0].2, Offset(3));
            assert_eq!(client.act(|engine, _| engine.take_gaps())[0].2, Offset(1)..Offset(3));

            // A client without the feature gets no frame that it does not know.
            old_client.produce(raft_group, &["d"]).await.unwrap();
            assert_eq!(old_client.take_pushes().await.len(), 1);
        });
    }
}
