//! Tests of the requests of Kafka's tools and Cruise Control: throttle, reassign, list, cancel, elect.

use crate::cluster::client::{describe, text};
use crate::cluster::each;
use crate::cluster::nodes::{Nodes, ms};
use flumen_io::IoBackend;
use flumen_kafka::Api;
use flumen_kafka::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use flumen_kafka::messages::describe_configs_request::DescribeConfigsResource;
use flumen_kafka::messages::elect_leaders_request::TopicPartitions;
use flumen_kafka::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use flumen_kafka::messages::*;
use flumen_model::NodeId;
use flumen_model::cluster::AdminOperation;

const RATE: &str = "follower.replication.throttled.rate";
const BROKER: i8 = 4;

fn numbers(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.0).collect()
}

impl Nodes {
    /// Returns Kafka's error code.
    async fn reassign(&self, to: Option<&[i32]>, may_resize: bool) -> i16 {
        let part = ReassignablePartition::default()
            .with_replicas(to.map(|to| to.iter().copied().map(BrokerId).collect()));
        let topic =
            ReassignableTopic::default().with_name(TopicName(text("orders"))).with_partitions(vec![part]);
        let request = AlterPartitionReassignmentsRequest::default()
            .with_topics(vec![topic])
            .with_allow_replication_factor_change(may_resize);
        let code = |response: AlterPartitionReassignmentsResponse| {
            (response.error_code == 0).then(|| response.responses[0].partitions[0].error_code)
        };
        self.call((Api::AlterPartitionReassignments, 1), &request, code).await
    }

    /// For each reassignment: all replicas, those being added, and those being removed.
    async fn listed(&self) -> Vec<[Vec<i32>; 3]> {
        let request = ListPartitionReassignmentsRequest::default().with_topics(None);
        let response: ListPartitionReassignmentsResponse =
            self.call((Api::ListPartitionReassignments, 0), &request, Some).await;
        let parts = response.topics.iter().flat_map(|topic| &topic.partitions);
        parts
            .map(|part| {
                [&part.replicas, &part.adding_replicas, &part.removing_replicas]
                    .map(|brokers| numbers(brokers))
            })
            .collect()
    }

    /// Sets or removes a broker's throttle, and checks that it reads back.
    pub async fn throttle(&self, broker: usize, rate: Option<&str>) {
        let name = text(&broker.to_string());
        let config = AlterableConfig::default()
            .with_name(text(RATE))
            .with_config_operation(rate.is_none().into())
            .with_value(rate.map(text));
        let resource = AlterConfigsResource::default()
            .with_resource_type(BROKER)
            .with_resource_name(name.clone())
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let response: IncrementalAlterConfigsResponse =
            self.call_node(broker - 1, Api::IncrementalAlterConfigs, 1, &request).await.unwrap();
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
        let resource = DescribeConfigsResource::default()
            .with_resource_type(BROKER)
            .with_resource_name(name)
            .with_configuration_keys(Some(vec![text(RATE)]));
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let mut shown: DescribeConfigsResponse =
            self.call_node(broker - 1, Api::DescribeConfigs, 4, &request).await.unwrap();
        assert_eq!(shown.results[0].configs.pop().and_then(|config| config.value), rate.map(text));
    }

    async fn elect(&self, kind: i8) -> i16 {
        let topic = TopicPartitions::default().with_topic(TopicName(text("orders"))).with_partitions(vec![0]);
        let request =
            ElectLeadersRequest::default().with_election_type(kind).with_topic_partitions(Some(vec![topic]));
        let response: ElectLeadersResponse =
            self.connect(0).await.call(Api::ElectLeaders, 2, &request).await.unwrap();
        response.replica_election_results[0].partition_result[0].error_code
    }

    async fn metadata(&self) -> MetadataResponse {
        self.call((Api::Metadata, 9), &describe("orders"), Some).await
    }
}

#[test]
fn a_throttled_reassignment_is_listed_until_it_is_cancelled_or_unthrottled() {
    each(2, |nodes| async move {
        nodes.create_filled("orders", -1, 60).await;
        nodes.start_with(3, |config| config.cluster.as_mut().unwrap().rack = "east".to_owned());
        nodes.wait_ready().await;
        nodes.run_operation(AdminOperation::Look).await;
        nodes.run_operation(nodes.reassignment_of("orders", &[1, 2, 3]).await).await;
        nodes.throttle(4, Some("1000")).await;
        for is_cancelled in [true, false] {
            assert_eq!(nodes.reassign(Some(&[4, 2, 3]), false).await, 0);
            nodes.backend.sleep(ms(5_000)).await;
            assert_eq!(nodes.listed().await, [[vec![4, 2, 3, 1], vec![4], vec![1]]]);
            let metadata = nodes.metadata().await;
            assert_eq!(
                (numbers(&metadata.topics[0].partitions[0].isr_nodes), &metadata.brokers[3].rack),
                (vec![2, 3, 1], &Some(text("east")))
            );
            let left = nodes.admin_operation(AdminOperation::Look).await.unwrap().bytes_left;
            assert!((500_000..1_300_000).contains(&left), "{left} bytes of 1.2 MB are left");
            match is_cancelled {
                true => assert_eq!(nodes.reassign(None, true).await, 0),
                false => nodes.throttle(4, None).await,
            }
            nodes.run_operation(AdminOperation::Look).await;
            assert_eq!(nodes.replica_nodes("orders").await, if is_cancelled { [1, 2, 3] } else { [2, 3, 4] });
        }
        assert_eq!((nodes.listed().await.len(), nodes.count("orders").await), (0, 60));
    });
}

#[test]
fn wrong_assignments_get_kafkas_codes_and_elections_happen_at_once() {
    each(1, |nodes| async move {
        nodes.create_filled("orders", -1, 1).await;
        for wrong in [&[][..], &[1, 1], &[1, 1, 2], &[1, 2, 9], &[1, 2, -3], &[1, 2, 3, 3]] {
            assert_eq!(nodes.reassign(Some(wrong), true).await, 39, "{wrong:?}");
        }
        assert_eq!((nodes.reassign(None, true).await, nodes.reassign(Some(&[1]), false).await), (85, 38));
        nodes.run_operation(nodes.reassignment_of("orders", &[1, 2, 3]).await).await;
        assert_eq!((nodes.reassign(Some(&[3, 2, 1]), false).await, nodes.listed().await.len()), (0, 0));
        assert_eq!(
            (nodes.elect(0).await, nodes.metadata().await.topics[0].partitions[0].leader_id.0),
            (0, 3)
        );
        assert_eq!((nodes.elect(0).await, nodes.elect(1).await), (84, 84));
        nodes.kill(2);
        nodes.produce("orders", 0, "on").await;
        assert_eq!(nodes.elect(0).await, 80);
        nodes.kill(1);
        nodes.backend.sleep(ms(5_000)).await;
        assert_eq!(nodes.elect(1).await, 83, "no client request can trigger an unclean election");
    });
}

#[test]
fn a_drain_starts_no_more_reassignments_than_its_budget_allows() {
    each(1, |nodes| async move {
        nodes.let_join(3).await;
        for topic in ["a", "b", "c"] {
            nodes.create(topic, 1, -1).await;
            nodes.run_operation(nodes.reassignment_of(topic, &[1, 2, 3]).await).await;
            // Two of them fit.
            nodes.create_filled(topic, -1, 90).await;
        }
        nodes.throttle(4, Some("1000")).await;
        nodes.admin_operation(AdminOperation::Drain(NodeId(1))).await.unwrap();
        nodes.backend.sleep(ms(3_000)).await;
        let progress = nodes.admin_operation(AdminOperation::Drain(NodeId(1))).await.unwrap();
        assert_eq!((progress.moving.len(), progress.waiting), (2, 1));
        nodes.delete("a").await;
        nodes.throttle(4, None).await;
        nodes.run_operation(AdminOperation::Look).await;
        assert_eq!((nodes.ends(0).await.len(), nodes.ends(3).await.len()), (0, 2));
    });
}
