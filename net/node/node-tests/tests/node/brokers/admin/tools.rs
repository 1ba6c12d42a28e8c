//! Tests of the requests that consoles and command-line tools send to learn about a cluster.

use super::group_settings::{SESSION, alter};
use crate::brokers::fixture::{FAILOVER_MAX, on_three, topic};
use crate::common::kafka::{KafkaClient, name};
use flumen_io::IoBackend;
use flumen_kafka::messages::*;
use flumen_kafka::{Api, codes};

async fn quorum(client: &KafkaClient, version: i16, topic: &str) -> DescribeQuorumResponse {
    let partitions = vec![describe_quorum_request::PartitionData::default()];
    let topic = describe_quorum_request::TopicData::default().with_topic_name(name(topic));
    let request = DescribeQuorumRequest::default().with_topics(vec![topic.with_partitions(partitions)]);
    client.call_version(Api::DescribeQuorum, version, &request).await
}

#[test]
fn the_quorum_is_described_with_its_leader_and_how_far_each_voter_is() {
    on_three(51, |three| async move {
        let client = three.client(1).await;
        let mut leaders = Vec::new();
        for version in 0..=2 {
            let response = quorum(&client, version, "__cluster_metadata").await;
            assert_eq!(response.nodes.len(), if version == 2 { 3 } else { 0 });
            leaders.push(response.topics[0].partitions[0].clone());
        }
        assert_eq!(quorum(&client, 2, "orders").await.error_code, codes::UNKNOWN_TOPIC_OR_PARTITION);
        let before = leaders.pop().unwrap();
        three.kill(before.leader_id.0);
        three.backend.sleep(FAILOVER_MAX).await;
        three.make(topic("orders", 1, 1, &[])).await;

        let client = three.client(three.alive()[0]).await;
        let after = quorum(&client, 2, "__cluster_metadata").await.topics[0].partitions[0].clone();
        assert!(three.alive().contains(&after.leader_id.0) && after.leader_epoch > before.leader_epoch);
        assert!(after.high_watermark > before.high_watermark && before.high_watermark > 0);
        assert_eq!((after.error_code, after.current_voters.len(), after.observers.len()), (0, 3, 0));
        for voter in &after.current_voters {
            let is_alive = voter.replica_id != before.leader_id;
            assert_eq!(voter.log_end_offset >= after.high_watermark, is_alive, "{voter:?}");
            assert_eq!(voter.last_caught_up_timestamp > 0, is_alive, "{voter:?}");
        }
    });
}

#[test]
fn config_resources_are_listed_by_type() {
    on_three(52, |three| async move {
        three.make(topic("orders", 1, 3, &[])).await;
        let client = three.client(3).await;
        assert_eq!(alter(&client, "g", &[(SESSION, Some("50000"))]).await, 0);
        let list = async |version, types: &[i8]| {
            let request = ListConfigResourcesRequest::default().with_resource_types(types.into());
            let response: ListConfigResourcesResponse =
                client.call_version(Api::ListConfigResources, version, &request).await;
            let resources = response.config_resources.iter();
            let resources = resources.map(|one| format!("{}:{}", one.resource_type, &*one.resource_name));
            (response.error_code, resources.collect::<Vec<_>>().join(" "))
        };
        assert_eq!(list(1, &[]).await, (0, "32:g 4:1 4:2 4:3 2:orders".into()));
        assert_eq!(list(1, &[2, 2, 16]).await, (0, "2:orders".into()));
        assert_eq!(list(0, &[]).await, (0, String::new()));
        assert_eq!(list(1, &[99]).await, (codes::UNSUPPORTED_VERSION, String::new()));
    });
}

#[test]
fn acls_and_invalid_quotas_are_refused_entry_by_entry_on_a_connection_that_stays_open() {
    on_three(53, |three| async move {
        let client = three.client(1).await;
        let described: DescribeAclsResponse =
            client.call(Api::DescribeAcls, &DescribeAclsRequest::default()).await;
        let request = CreateAclsRequest::default().with_creations(vec![Default::default(); 2]);
        let created: CreateAclsResponse = client.call(Api::CreateAcls, &request).await;
        let request = DeleteAclsRequest::default().with_filters(vec![Default::default(); 2]);
        let deleted: DeleteAclsResponse = client.call(Api::DeleteAcls, &request).await;
        let errors =
            [described.error_code, created.results[1].error_code, deleted.filter_results[1].error_code];
        assert_eq!(errors, [codes::SECURITY_DISABLED; 3]);

        let described: DescribeClientQuotasResponse =
            client.call(Api::DescribeClientQuotas, &DescribeClientQuotasRequest::default()).await;
        let request = AlterClientQuotasRequest::default().with_entries(vec![Default::default(); 2]);
        let altered: AlterClientQuotasResponse = client.call(Api::AlterClientQuotas, &request).await;
        assert_eq!(
            [described.error_code, altered.entries[1].error_code],
            [0, flumen_model::Code::InvalidRequest.kafka()]
        );
    });
}
