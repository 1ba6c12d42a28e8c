//! Tests that one client's requests neither multiply into large responses nor hold up other clients.

use crate::brokers::fixture::{SECOND, Three, on_three, on_three_with, topic};
use crate::brokers::offsets::{LATEST, append, list_offsets};
use crate::common::batch;
use crate::common::kafka::{KafkaClient, name, produce_of};
use flumen_io::IoBackend;
use flumen_kafka::messages::fetch_request::{FetchPartition, FetchTopic};
use flumen_kafka::messages::metadata_request::MetadataRequestTopic;
use flumen_kafka::messages::*;
use flumen_kafka::{Api, Header, client, codes};
use flumen_model::node::limits::Limits;
use std::time::Duration;

/// Enough connections with requests of 1 MB to use up the memory of both cores.
const CONNECTIONS: usize = 8;
const AT_ONCE: Duration = Duration::from_millis(100);

/// Opens connections that each send `bytes` and nothing more.
async fn connections_that_sent(three: &Three, node: i32, bytes: &[u8]) -> Vec<KafkaClient> {
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS {
        let client = three.client(node).await;
        let _ = flumen_io::local::timeout(&three.backend, AT_ONCE / 10, client.send(bytes.to_vec())).await;
        clients.push(client);
    }
    three.backend.sleep(AT_ONCE).await;
    clients
}

/// How long a request with so many batches of 50 KB takes; with none it has one small batch.
async fn time_to_append(three: &Three, node: i32, batches: usize) -> Duration {
    let client = three.client(node).await;
    let began = three.backend.now();
    if batches == 0 {
        assert_eq!(append(&client, "orders", batch(&["v"])).await, 0);
    } else {
        let response: ProduceResponse = client.call_version(Api::Produce, 12, &large_produce(batches)).await;
        assert!(response.responses[0].partition_responses.iter().all(|part| part.error_code == 0));
    }
    three.backend.now().since(began)
}

fn large_produce(batches: usize) -> ProduceRequest {
    let mut request = produce_of("orders", 0, -1, batch(&[&"v".repeat(50_000)]));
    let parts = &mut request.topic_data[0].partition_data;
    *parts = vec![parts[0].clone(); batches];
    request
}

fn fetch_of(partitions: impl Iterator<Item = i32>) -> FetchRequest {
    let part = |number| FetchPartition::default().with_partition(number).with_partition_max_bytes(1 << 20);
    let topic =
        FetchTopic::default().with_topic(name("orders")).with_partitions(partitions.map(part).collect());
    FetchRequest::default().with_topics(vec![topic])
}

#[test]
fn producers_that_go_silent_in_the_middle_of_a_request_hold_up_no_other() {
    on_three(25, |three| async move {
        three.make(topic("orders", 1, 3, &[])).await;
        let leader = three.leader("orders").await;
        let header = Header { api: Api::Produce, version: 12, correlation: 1 };
        let request = client::request(header, "test", &large_produce(20));

        let _barely_begun = connections_that_sent(&three, leader, &request[..100]).await;
        assert!(time_to_append(&three, leader, 0).await < AT_ONCE);
        assert!(time_to_append(&three, leader, 10).await < AT_ONCE);

        let _well_advanced = connections_that_sent(&three, leader, &request[..100_000]).await;
        assert!(time_to_append(&three, leader, 0).await < AT_ONCE);
        assert!(time_to_append(&three, leader, 10).await < 6 * SECOND);
    });
}

#[test]
fn large_fetch_requests_that_wait_for_records_hold_up_no_producer() {
    on_three(26, |three| async move {
        three.make(topic("orders", 2, 3, &[])).await;
        let view = three.metadata(1, &["orders"]).await.unwrap();
        let mut request = fetch_of([0].into_iter()).with_min_bytes(i32::MAX).with_max_wait_ms(20_000);
        request.unknown_tagged_fields.insert(99, vec![0; 2 << 20].into());
        let header = Header { api: Api::Fetch, version: 12, correlation: 1 };
        let leader = view.leaders()[0];
        let _waiting =
            connections_that_sent(&three, leader, &client::request(header, "test", &request)).await;
        assert!(time_to_append(&three, leader, 0).await < AT_ONCE);
    });
}

#[test]
fn a_topic_or_partition_repeated_in_a_request_appears_once_in_the_response() {
    on_three(27, |three| async move {
        three.make(topic("orders", 1, 3, &[])).await;
        let client = three.client(three.leader("orders").await).await;
        let id = client.topic("orders").await.topics[0].topic_id;
        let by_name = |topic| MetadataRequestTopic::default().with_name(Some(name(topic)));
        // Clients that ask by id send any name with it.
        let by_id = |n: usize| by_name("").with_name(Some(name(&n.to_string()))).with_topic_id(id);
        let wanted = (0..50).flat_map(|n| [by_name("orders"), by_name("missing"), by_id(n)]);
        let request = MetadataRequest::default().with_topics(Some(wanted.collect()));
        let response: MetadataResponse =
            client.call(Api::Metadata, &request.with_allow_auto_topic_creation(false)).await;
        let errors: Vec<i16> = response.topics.iter().map(|topic| topic.error_code).collect();
        assert_eq!(errors, [0, codes::UNKNOWN_TOPIC_OR_PARTITION]);

        let mut request = fetch_of([0; 50].into_iter());
        request.topics.push(request.topics[0].clone());
        let response: FetchResponse = client.call_version(Api::Fetch, 12, &request).await;
        assert_eq!(response.responses.iter().flat_map(|topic| &topic.partitions).count(), 1);
    });
}

#[test]
fn a_request_gets_a_bounded_number_of_offset_lookups_in_one_partition() {
    on_three(28, |three| async move {
        three.make(topic("orders", 1, 3, &[])).await;
        let client = three.client(three.leader("orders").await).await;
        let found = list_offsets(&client, "orders", &[LATEST; 1000]).await;
        assert_eq!((found[0].0, found[999].0), (0, codes::INVALID_REQUEST));

        let part = offset_for_leader_epoch_request::OffsetForLeaderPartition::default();
        let topic = offset_for_leader_epoch_request::OffsetForLeaderTopic::default();
        let topic = topic.with_topic(name("orders")).with_partitions(vec![part; 1000]);
        let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
        let response: OffsetForLeaderEpochResponse = client.call(Api::OffsetForLeaderEpoch, &request).await;
        let ends = &response.topics[0].partitions;
        assert_eq!((ends[0].error_code, ends[999].error_code), (0, codes::INVALID_REQUEST));
    });
}

#[test]
fn fetches_shrink_while_other_clients_leave_their_responses_unread() {
    let limits = Limits { reply_bytes_per_connection_max: 1 << 20, ..Limits::simulation() };
    on_three_with(29, limits, |three| async move {
        three.make(topic("orders", 1, 1, &[("retention.ms", "-1")])).await;
        let leader = three.leader("orders").await;
        time_to_append(&three, leader, 20).await;
        let request = fetch_of([0].into_iter());
        let fetched_bytes = async || {
            let response: FetchResponse =
                three.client(leader).await.call_version(Api::Fetch, 12, &request).await;
            response.responses[0].partitions[0].records.as_ref().unwrap().len()
        };
        let header = Header { api: Api::Fetch, version: 12, correlation: 1 };
        let pipelined = client::request(header, "test", &request).repeat(10);
        let not_reading = connections_that_sent(&three, leader, &pipelined).await;
        three.backend.sleep(SECOND).await;
        assert!((50_000..100_000).contains(&fetched_bytes().await));
        drop(not_reading);
        three.wait("fetches are large again", async || (fetched_bytes().await > 200_000).then_some(())).await;
    });
}

#[test]
fn unknown_topics_fill_a_page_of_described_partitions() {
    on_three(30, |three| async move {
        let unknown = |n: usize| {
            describe_topic_partitions_request::TopicRequest::default().with_name(name(&n.to_string()))
        };
        let request = DescribeTopicPartitionsRequest::default().with_topics((0..3000).map(unknown).collect());
        let response: DescribeTopicPartitionsResponse =
            three.client(1).await.call(Api::DescribeTopicPartitions, &request).await;
        assert!(response.topics.len() < 3000 && response.next_cursor.is_some());
    });
}
