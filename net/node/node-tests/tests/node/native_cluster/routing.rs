//! Tests of the shipped client's routing: it sends records directly to the leader, follows failovers, and
//! uses forwarding when leaders are unreachable.

use crate::native_cluster::call_with_retry;
use crate::native_cluster::client::Client;
use crate::native_cluster::failover::{Reader, Writer};
use crate::native_cluster::nodes::{on_three, on_three_advertising};
use flumen_client::core::subscriber::SubscriberEngine;
use flumen_client::{Settings, Start, SubscriberSettings};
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
