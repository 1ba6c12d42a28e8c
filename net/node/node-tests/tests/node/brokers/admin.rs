//! Tests of topic creation, and of each broker's own settings and log directories.

mod group_settings;
mod offsets;
mod tools;
mod topics;

use crate::brokers::fixture::{FAILOVER_MAX, on_three, topic};
use crate::common::batch;
use crate::common::kafka::{name, produce_of, text};
use flumen_io::IoBackend;
use flumen_kafka::messages::*;
use flumen_kafka::{Api, codes};

const NOT_ENOUGH_REPLICAS: i16 = 19;
const INVALID_REPLICATION_FACTOR: i16 = 38;

#[test]
fn a_topic_gets_the_requested_replicas_and_metadata_lists_them() {
    on_three(5, |three| async move {
        let controller = three.controller().await;
        for (wanted, given) in [(1, 1), (2, 2), (3, 3), (-1, 3)] {
            let named = format!("of_{wanted}");
            assert_eq!(three.create(controller, topic(&named, 2, wanted, &[])).await, (0, String::new()));
            let view = three.client(controller).await.topic(&named).await;
            for part in &view.topics[0].partitions {
                assert_eq!((part.replica_nodes.len(), part.isr_nodes.len()), (given, given), "{wanted}");
            }
        }
        assert_eq!(three.create(controller, topic("four", 1, 4, &[])).await.0, INVALID_REPLICATION_FACTOR);
    });
}

#[test]
fn topics_are_created_grown_and_deleted_at_any_broker_which_sees_the_change_immediately() {
    on_three(8, |three| async move {
        for id in 1..=3 {
            let client = three.client(id).await;
            let named = format!("at_{id}");
            assert_eq!(three.create(id, topic(&named, 2, -1, &[])).await, (0, String::new()));
            let is_led = async || three.metadata(id, &[&named]).await.unwrap().is_led();
            assert!(is_led().await && client.partitions(&named).await == 2);

            let grown = create_partitions_request::CreatePartitionsTopic::default().with_name(name(&named));
            let grown = grown.with_count(5).with_assignments(None);
            let request = CreatePartitionsRequest::default().with_topics(vec![grown]);
            let response: CreatePartitionsResponse = client.call(Api::CreatePartitions, &request).await;
            assert_eq!(response.results[0].error_code, 0);
            assert!(is_led().await && client.partitions(&named).await == 5);

            assert!(client.partitions(&format!("used_at_{id}")).await == 6, "auto-created");

            // A broker that does not know the topic yet can still delete it.
            let deleted = delete_topics_request::DeleteTopicState::default().with_name(Some(name(&named)));
            let request = DeleteTopicsRequest::default().with_topics(vec![deleted]);
            let response: DeleteTopicsResponse =
                three.client(1 + id % 3).await.call(Api::DeleteTopics, &request).await;
            assert_eq!(response.responses[0].error_code, 0);
        }
    });
}

#[test]
fn a_broker_describes_its_own_settings_and_log_dirs() {
    on_three(6, |three| async move {
        three.make(topic("single", 3, 1, &[])).await;
        let mut shown = Vec::new();
        for id in 1..=3 {
            let client = three.client(id).await;
            for other in 1..=3 {
                let resource = describe_configs_request::DescribeConfigsResource::default()
                    .with_resource_type(4)
                    .with_resource_name(text(&other.to_string()))
                    .with_configuration_keys(None);
                let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
                let response: DescribeConfigsResponse = client.call(Api::DescribeConfigs, &request).await;
                let response = &response.results[0];
                assert_eq!(response.error_code, if other == id { 0 } else { codes::INVALID_REQUEST });
                let value = |key: &str| {
                    let config = response.configs.iter().find(|config| config.name.as_str() == key);
                    config.and_then(|config| config.value.clone()).map(|value| value.to_string())
                };
                let expected = (other == id).then(|| (id.to_string(), "3".to_owned()));
                assert_eq!(value("broker.id").zip(value("default.replication.factor")), expected);
            }
            let request = DescribeLogDirsRequest::default().with_topics(None);
            let disk: DescribeLogDirsResponse = client.call(Api::DescribeLogDirs, &request).await;
            let parts = disk.results[0].topics.iter().flat_map(|topic| &topic.partitions);
            shown.extend(parts.map(|part| (part.partition_index, id)));
        }
        shown.sort_unstable();
        let led = three.metadata(1, &["single"]).await.unwrap().leaders();
        for id in 1..=3 {
            // A broker without a replica knows the location of the only one, but reports no epoch: clients
            // would trust a wrong one.
            for (error, leader, epoch) in three.metadata(id, &["single"]).await.unwrap().partitions {
                assert_eq!((error, epoch > 0, epoch == -1), (0, leader == id, leader != id), "broker {id}");
            }
        }
        assert_eq!(shown, (0..).zip(led).collect::<Vec<_>>(), "each partition once, where it lies");
    });
}

#[test]
fn an_append_is_rejected_while_the_isr_is_below_min_insync_replicas() {
    on_three(7, |three| async move {
        three.make(topic("safe", 1, 3, &[("min.insync.replicas", "3")])).await;
        let leader = three.leader("safe").await;
        let client = three.client(leader).await;
        let append = async |acks| {
            let request = produce_of("safe", 0, acks, batch(&["v"]));
            let response: ProduceResponse = client.call_version(Api::Produce, 12, &request).await;
            response.responses[0].partition_responses[0].error_code
        };
        assert_eq!(append(-1).await, 0);
        let follower = 1 + leader % 3;
        three.kill(follower);
        three.backend.sleep(FAILOVER_MAX).await;
        assert_eq!((append(-1).await, append(1).await), (NOT_ENOUGH_REPLICAS, 0));
        three.start(follower);
        three.wait("the follower is back in the ISR", async || (append(-1).await == 0).then_some(())).await;
    });
}
