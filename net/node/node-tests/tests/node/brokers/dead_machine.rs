//! Tests of the connections that the surviving nodes close when a node falls silent.

use crate::brokers::fixture::{SECOND, Three, on_three, topic};
use crate::common::batch;
use crate::common::kafka::{KafkaClient, produce_of, text};
use crate::security::authorization_kafka::requests::fetch;
use flumen_io::IoBackend;
use flumen_io::local::{join2, timeout};
use flumen_kafka::Api;
use flumen_kafka::messages::*;
use std::time::Duration;

const WATCH_TIME: Duration = Duration::from_secs(12);

/// A connection of librdkafka that has fetched.
async fn consumer(three: &Three, node: i32) -> KafkaClient {
    let client = three.client(node).await;
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text("librdkafka"))
        .with_client_software_version(text("2.16.0"));
    let _: ApiVersionsResponse = client.call_version(Api::ApiVersions, 3, &request).await;
    let _: FetchResponse = client.call_version(Api::Fetch, 12, &fetch(&["orders"], 0)).await;
    client
}

/// The time until the node closes a connection; `None` if it stays open.
async fn closed_after(three: &Three, client: &KafkaClient) -> Option<Duration> {
    let began = three.backend.now();
    timeout(&three.backend, WATCH_TIME, client.response())
        .await
        .ok()
        .map(|_| three.backend.now().since(began))
}

#[test]
fn survivors_take_turns_to_close_consumers_and_spare_a_producer_without_idempotence() {
    on_three(1, |three| async move {
        three.make(topic("orders", 3, 3, &[])).await;
        let [first, second, producer] =
            [consumer(&three, 1).await, consumer(&three, 2).await, consumer(&three, 1).await];
        let request = produce_of("orders", 0, -1, batch(&["plain"]));
        let _: ProduceResponse = producer.call_version(Api::Produce, 12, &request).await;
        let times = join2(
            join2(closed_after(&three, &first), closed_after(&three, &second)),
            closed_after(&three, &producer),
        );
        let (((first, second), producer), ()) = join2(times, three.pause(&[3], WATCH_TIME)).await;
        let (first, second) = (first.unwrap(), second.unwrap());
        assert!(second < 5 * SECOND && second > first + SECOND / 4, "{first:?} and {second:?}");
        assert_eq!(producer, None);
    });
}

#[test]
fn a_client_that_has_reconnected_is_disconnected_again_only_after_its_longest_backoff() {
    on_three(4, |three| async move {
        three.make(topic("orders", 3, 3, &[])).await;
        let first = consumer(&three, 1).await;
        let second_lifetime = async {
            closed_after(&three, &first).await.unwrap();
            closed_after(&three, &consumer(&three, 1).await).await
        };
        let lifetime = join2(second_lifetime, three.pause(&[3], 2 * WATCH_TIME)).await.0.unwrap();
        assert!(lifetime >= 10 * SECOND, "{lifetime:?}");
    });
}

#[test]
fn a_killed_process_or_a_short_pause_closes_no_connection() {
    on_three(2, |three| async move {
        three.make(topic("orders", 3, 3, &[])).await;
        let client = consumer(&three, 1).await;
        assert_eq!(join2(closed_after(&three, &client), three.pause(&[3], SECOND * 3 / 2)).await.0, None);
        three.kill(3);
        assert_eq!(closed_after(&three, &client).await, None);
    });
}

#[test]
fn a_cut_off_node_keeps_naming_the_leaders_on_other_nodes_for_a_limited_time() {
    on_three(3, |three| async move {
        three.make(topic("orders", 3, 3, &[])).await;
        let on_others = async || {
            let partitions = three.metadata(3, &["orders"]).await.unwrap().partitions;
            Vec::from_iter(partitions.into_iter().filter(|(_, leader, _)| [1, 2].contains(leader)))
        };
        let before = on_others().await;
        assert_eq!(before.len(), 2);
        three.isolate(3);
        for _ in 0..50 {
            three.backend.sleep(SECOND / 5).await;
            assert_eq!(on_others().await, before);
        }
        three.backend.sleep(90 * SECOND).await;
        assert_eq!(on_others().await, []);
    });
}
