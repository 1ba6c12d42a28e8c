//! Tests that a node that is not the leader rejects requests and names the leader.

use crate::brokers::fixture::{on_three, topic};
use crate::common::batch;
use crate::common::kafka::{name, produce_of};
use flumen_kafka::codes::NOT_LEADER_OR_FOLLOWER;
use flumen_kafka::messages::*;
use flumen_kafka::{Api, StrBytes};

/// Ids with addresses.
type Endpoints = Vec<(i32, String)>;

fn endpoint(id: BrokerId, host: &StrBytes, port: i32) -> (i32, String) {
    (id.0, format!("{}:{port}", &**host))
}

#[test]
fn a_follower_rejects_produce_and_fetch_and_names_the_leader() {
    on_three(3, |three| async move {
        three.make(topic("orders", 1, 3, &[])).await;
        let view = three.metadata(1, &["orders"]).await.unwrap();
        let (_, leader, epoch) = view.partitions[0];
        let endpoints: Endpoints = vec![view.brokers[leader as usize - 1].clone()];
        let follower = three.client(1 + leader % 3).await;

        let request = produce_of("orders", 0, -1, batch(&["lost"]));
        for version in [9, 12] {
            let response: ProduceResponse = follower.call_version(Api::Produce, version, &request).await;
            let part = &response.responses[0].partition_responses[0];
            let named = (part.current_leader.leader_id.0, part.current_leader.leader_epoch);
            let at: Endpoints = response
                .node_endpoints
                .iter()
                .map(|one| endpoint(one.node_id, &one.host, one.port))
                .collect();
            assert_eq!(part.error_code, NOT_LEADER_OR_FOLLOWER);
            match version {
                9 => assert_eq!((named, at), ((-1, -1), vec![]), "this version has no leader hint"),
                _ => assert_eq!((named, at), ((leader, epoch), endpoints.clone())),
            }
        }

        let id = follower.topic("orders").await.topics[0].topic_id;
        for (version, is_named, has_endpoints) in [(11, false, false), (12, true, false), (17, true, true)] {
            let part = fetch_request::FetchPartition::default().with_partition_max_bytes(1 << 20);
            let topic = fetch_request::FetchTopic::default().with_partitions(vec![part]);
            let topic = if version < 13 { topic.with_topic(name("orders")) } else { topic.with_topic_id(id) };
            let request = FetchRequest::default().with_max_wait_ms(10_000).with_topics(vec![topic]);
            let response: FetchResponse = follower.call_version(Api::Fetch, version, &request).await;
            let part = &response.responses[0].partitions[0];
            let named = (part.current_leader.leader_id.0, part.current_leader.leader_epoch);
            let at: Endpoints = response
                .node_endpoints
                .iter()
                .map(|one| endpoint(one.node_id, &one.host, one.port))
                .collect();
            assert_eq!(part.error_code, NOT_LEADER_OR_FOLLOWER);
            assert_eq!(named, if is_named { (leader, epoch) } else { (-1, -1) }, "version {version}");
            assert_eq!(at, if has_endpoints { endpoints.clone() } else { vec![] }, "version {version}");
        }
    });
}

#[test]
fn a_follower_rejects_requests_that_only_the_leader_can_serve() {
    on_three(4, |three| async move {
        three.make(topic("orders", 1, 3, &[])).await;
        let leader = three.leader("orders").await;
        for (id, code) in [(leader, 0), (1 + leader % 3, NOT_LEADER_OR_FOLLOWER)] {
            let client = three.client(id).await;
            let part = list_offsets_request::ListOffsetsPartition::default().with_timestamp(-1);
            let part = part.with_current_leader_epoch(-1);
            let topic = list_offsets_request::ListOffsetsTopic::default().with_name(name("orders"));
            let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1));
            let request = request.with_topics(vec![topic.with_partitions(vec![part])]);
            let offsets: ListOffsetsResponse = client.call(Api::ListOffsets, &request).await;

            let part = offset_for_leader_epoch_request::OffsetForLeaderPartition::default();
            let part = part.with_current_leader_epoch(-1).with_leader_epoch(1);
            let topic = offset_for_leader_epoch_request::OffsetForLeaderTopic::default();
            let topic = topic.with_topic(name("orders")).with_partitions(vec![part]);
            let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
            let ends: OffsetForLeaderEpochResponse = client.call(Api::OffsetForLeaderEpoch, &request).await;

            let part = delete_records_request::DeleteRecordsPartition::default().with_offset(-1);
            let topic = delete_records_request::DeleteRecordsTopic::default().with_name(name("orders"));
            let topic = topic.with_partitions(vec![part]);
            let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(1000);
            let deleted: DeleteRecordsResponse = client.call(Api::DeleteRecords, &request).await;

            let topic = describe_producers_request::TopicRequest::default().with_name(name("orders"));
            let topic = topic.with_partition_indexes(vec![0]);
            let request = DescribeProducersRequest::default().with_topics(vec![topic]);
            let producers: DescribeProducersResponse = client.call(Api::DescribeProducers, &request).await;

            let seen = [
                offsets.topics[0].partitions[0].error_code,
                ends.topics[0].partitions[0].error_code,
                deleted.topics[0].partitions[0].error_code,
                producers.topics[0].partitions[0].error_code,
            ];
            assert_eq!(seen, [code; 4], "broker {id}, where {leader} leads");
        }
    });
}

#[test]
fn a_producer_that_keeps_writing_to_a_follower_of_a_wide_topic_gets_a_limited_number_of_hints() {
    on_three(3, |three| async move {
        three.make(topic("orders", 40, 3, &[])).await;
        let leader = three.leader("orders").await;
        let follower = three.client(1 + leader % 3).await;
        let header = flumen_kafka::Header { api: Api::Produce, version: 12, correlation: 1 };
        let request =
            flumen_kafka::client::request(header, "test", &produce_of("orders", 0, -1, batch(&["lost"])));
        let mut hints = 0;
        for _ in 0..50 {
            follower.send(request.repeat(30)).await;
            for _ in 0..30 {
                let response: ProduceResponse =
                    flumen_kafka::client::read_response(header, follower.response().await.unwrap()).unwrap();
                let part = &response.responses[0].partition_responses[0];
                assert_eq!(part.error_code, NOT_LEADER_OR_FOLLOWER);
                hints += usize::from(part.current_leader.leader_id.0 == leader);
            }
        }
        assert_eq!(hints, 40_000 / 40);
    });
}
