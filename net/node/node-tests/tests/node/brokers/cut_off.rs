//! Tests that clients find the serving nodes when the node that they talk to is cut off from its peers.

use crate::brokers::fixture::{SECOND, Three, on_three, others, topic};
use crate::brokers::offsets::append;
use crate::common::batch;
use crate::common::kafka::{KafkaClient, name, text};
use flumen_io::IoBackend;
use flumen_kafka::Api;
use flumen_kafka::messages::*;
use std::time::Duration;

/// Leaves real clients 4 of the promised 10 seconds for their own backoff.
const RESUMES_WITHIN: Duration = Duration::from_secs(6);

/// Retries a request as Kafka's clients do: on the same connection while that is open, then on the next node.
/// `attempt` returns whether it succeeded, or `None` when the connection has closed.
async fn retry_from(three: &Three, mut node: i32, attempt: impl AsyncFn(&KafkaClient) -> Option<bool>) {
    let began = three.backend.now();
    let mut client = three.client(node).await;
    loop {
        let outcome = attempt(&client).await;
        let waited = three.backend.now().since(began);
        assert!(waited < RESUMES_WITHIN, "the client is still at node {node} after {waited:?}");
        match outcome {
            Some(true) => return,
            Some(false) => three.backend.sleep(SECOND / 10).await,
            None => {
                node = others(node)[0];
                client = three.client(node).await;
            }
        }
    }
}

#[test]
fn a_client_of_an_isolated_leader_finds_the_new_leader() {
    on_three(19, |three| async move {
        three.make(topic("orders", 1, 3, &[])).await;
        let old = three.leader("orders").await;
        three.isolate(old);
        let wanted = metadata_request::MetadataRequestTopic::default().with_name(Some(name("orders")));
        let request = MetadataRequest::default().with_topics(Some(vec![wanted]));
        retry_from(&three, old, async |client| {
            let response: MetadataResponse = client.try_call(Api::Metadata, 12, &request).await?;
            Some(others(old).contains(&response.topics[0].partitions[0].leader_id.0))
        })
        .await;
    });
}

#[test]
fn a_group_member_of_an_isolated_coordinator_reaches_the_new_coordinator() {
    on_three(20, |three| async move {
        three.make(topic("orders", 1, 3, &[])).await;
        let (_, old) = three.coordinator(1).await;
        three.isolate(old);
        three.backend.sleep(2 * SECOND).await;
        let request = HeartbeatRequest::default().with_group_id(GroupId(text("billing")));
        let request = request.with_member_id(text("member"));
        retry_from(&three, old, async |client| {
            let response: HeartbeatResponse = client.try_call(Api::Heartbeat, 4, &request).await?;
            // UNKNOWN_MEMBER_ID, which only a coordinator can know.
            Some(response.error_code == 25)
        })
        .await;
    });
}

#[test]
fn a_new_producer_at_an_isolated_follower_gets_its_id_elsewhere() {
    on_three(21, |three| async move {
        let follower = others(three.controller().await)[0];
        three.isolate(follower);
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        retry_from(&three, follower, async |client| {
            let response: InitProducerIdResponse = client.try_call(Api::InitProducerId, 4, &request).await?;
            Some(response.error_code == 0)
        })
        .await;
    });
}

#[test]
fn an_isolated_node_keeps_serving_partitions_that_have_their_only_replica_there() {
    on_three(22, |three| async move {
        three.make(topic("single", 1, 1, &[])).await;
        let leader = three.leader("single").await;
        three.isolate(leader);
        three.backend.sleep(RESUMES_WITHIN).await;
        let client = three.client(leader).await;
        assert_eq!(client.topic("single").await.topics[0].partitions[0].leader_id.0, leader);
        for _ in 0..3 {
            assert_eq!(append(&client, "single", batch(&["v"])).await, 0);
            three.backend.sleep(SECOND).await;
            // librdkafka refreshes its metadata over the connection that carries its records.
            client.topic("single").await;
        }
    });
}

#[test]
fn with_one_link_cut_every_node_names_a_leader_for_every_partition() {
    for (seed, cuts_off_controller) in [(23, false), (24, true)] {
        on_three(seed, move |three| async move {
            three.make(topic("orders", 3, 3, &[])).await;
            let controller = three.controller().await;
            let [a, b] = others(controller);
            three.cut(a, if cuts_off_controller { controller } else { b });
            three.backend.sleep(RESUMES_WITHIN).await;
            // A node without a controller sends its clients away instead.
            for id in (1..=3).filter(|id| !(cuts_off_controller && *id == a)) {
                let view = three.metadata(id, &["orders"]).await.unwrap();
                assert!(view.is_led(), "seed {seed}, node {id}: {view:?}");
            }
        });
    }
}
