//! Tests of consumer group settings.

use crate::brokers::fixture::{FAILOVER_MAX, SECOND, on_three, topic};
use crate::common::kafka::{KafkaClient, name, text};
use flumen_io::IoBackend;
use flumen_kafka::Api;
use flumen_kafka::messages::describe_configs_request::DescribeConfigsResource;
use flumen_kafka::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use flumen_kafka::messages::*;

pub(super) const SESSION: &str = "consumer.session.timeout.ms";
const HEARTBEAT: &str = "consumer.heartbeat.interval.ms";
const INVALID_CONFIG: i16 = 40;
const GROUP: i8 = 32;

/// Sets values for a group; `None` deletes one.
pub(super) async fn alter(client: &KafkaClient, group: &str, changes: &[(&str, Option<&str>)]) -> i16 {
    let configs = changes.iter().map(|(key, value)| {
        let config = AlterableConfig::default().with_name(text(key)).with_value(value.map(text));
        config.with_config_operation(i8::from(value.is_none()))
    });
    let resource = AlterConfigsResource::default().with_resource_type(GROUP).with_resource_name(text(group));
    let request = IncrementalAlterConfigsRequest::default()
        .with_resources(vec![resource.with_configs(configs.collect())]);
    let response: IncrementalAlterConfigsResponse = client.call(Api::IncrementalAlterConfigs, &request).await;
    response.responses[0].error_code
}

/// The value of a setting of group "g", and its source.
async fn setting(client: &KafkaClient, key: &str) -> (String, i8) {
    let resource = DescribeConfigsResource::default().with_resource_type(GROUP).with_resource_name(text("g"));
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![resource.with_configuration_keys(Some(vec![text(key)]))]);
    let response: DescribeConfigsResponse = client.call(Api::DescribeConfigs, &request).await;
    let config = &response.results[0].configs[0];
    (config.value.as_ref().unwrap().to_string(), config.config_source)
}

async fn join(client: &KafkaClient) -> ConsumerGroupHeartbeatResponse {
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_member_id(text("m"))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![name("orders")]))
        .with_topic_partitions(Some(Vec::new()));
    client.call(Api::ConsumerGroupHeartbeat, &request).await
}

async fn members(client: &KafkaClient) -> usize {
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![GroupId(text("g"))]);
    let response: ConsumerGroupDescribeResponse = client.call(Api::ConsumerGroupDescribe, &request).await;
    response.groups[0].members.len()
}

#[test]
fn the_session_timeout_of_a_group_is_set_before_it_exists_and_survives_a_failover() {
    on_three(41, |three| async move {
        three.make(topic("orders", 1, 3, &[])).await;
        let client = three.client(1).await;
        assert_eq!(alter(&client, "g", &[(SESSION, Some("70000")), (HEARTBEAT, Some("2500"))]).await, 0);
        let joined = join(&client).await;
        assert_eq!((joined.error_code, joined.heartbeat_interval_ms), (0, 2500));

        let request = FindCoordinatorRequest::default().with_key(text("g"));
        let found: FindCoordinatorResponse = client.call_version(Api::FindCoordinator, 3, &request).await;
        three.kill(found.node_id.0);
        three.backend.sleep(60 * SECOND).await;
        let client = three.client(three.alive()[0]).await;
        assert_eq!((setting(&client, SESSION).await, members(&client).await), (("70000".into(), 8), 1));
        three.backend.sleep(10 * SECOND + FAILOVER_MAX).await;
        assert_eq!(members(&client).await, 0);

        assert_eq!(alter(&client, "g", &[(SESSION, None)]).await, 0);
        assert_eq!(setting(&client, SESSION).await, ("45000".into(), 5));
    });
}

#[test]
fn one_invalid_group_setting_changes_none() {
    on_three(42, |three| async move {
        let client = three.client(2).await;
        assert_eq!(alter(&client, "g", &[(SESSION, Some("50000"))]).await, 0);
        let invalid = [
            (SESSION, "44999"),
            (SESSION, "99999999999"),
            (HEARTBEAT, "soon"),
            (HEARTBEAT, "30000"),
            ("consumer.unknown", "1"),
            ("share.session.timeout.ms", "1"),
        ];
        for (key, value) in invalid {
            let code = alter(&client, "g", &[(SESSION, Some("60000")), (key, Some(value))]).await;
            assert_eq!(code, INVALID_CONFIG, "{key}={value}");
        }
        assert_eq!(setting(&client, SESSION).await.0, "50000");
        assert_ne!(alter(&client, "", &[(SESSION, Some("60000"))]).await, 0);
    });
}
