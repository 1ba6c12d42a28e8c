//! Tests of settings through Kafka's admin API: effective values and their sources, errors and their
//! messages, and broker settings.

use crate::common::kafka::{KafkaClient, listening, name, text};
use crate::common::{MemHost, NativeClient, config, run_node};
use create_topics_request::{CreatableTopic, CreatableTopicConfig};
use describe_configs_response::DescribeConfigsResourceResult;
use flumen_io::mem::MemWorld;
use flumen_kafka::Api;
use flumen_kafka::messages::*;
use flumen_model::Code;
use flumen_model::node::topic::TopicSettings;
use flumen_node::{KafkaConfig, NodeConfig};
use flumen_wire::{AlterTopicRequest, CreateTopicRequest};
use std::future::Future;

const PORT: u16 = 9092;
const POLICY: &str = "cleanup.policy";
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
/// `AlterConfigOp.OpType`.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;
const INVALID_CONFIG: i16 = 40;
const INVALID_REQUEST: i16 = 42;

fn node(defaults: &[(&str, &str)], broker_per_core: bool) -> NodeConfig {
    let kafka = KafkaConfig { broker_per_core, ..listening(([127, 0, 0, 1], PORT).into(), 4) };
    let topic_defaults = TopicSettings::default().altered(defaults.iter().copied()).unwrap();
    NodeConfig { kafka: Some(kafka), topic_defaults, ..config(2) }
}

/// Runs a node of two cores until its client is done.
fn run_incarnation<F: Future<Output = ()> + 'static>(
    world: &MemWorld,
    config: NodeConfig,
    client: impl FnOnce(MemHost) -> F + Send + 'static,
) {
    let seen = run_node(world, 1, 2, config, |machine| machine, client);
    assert!(seen.failed.get().is_none(), "{:?}", seen.failed.get());
}

fn on_a_node<F: Future<Output = ()> + 'static>(client: impl FnOnce(MemHost) -> F + Send + 'static) {
    run_incarnation(&MemWorld::new(), node(&[], false), client);
}

/// The Kafka requests that these tests need.
struct Admin(KafkaClient);

impl Admin {
    async fn connect(backend: &MemHost) -> Admin {
        Admin::connect_to(backend, PORT).await
    }

    async fn connect_to(backend: &MemHost, port: u16) -> Admin {
        Admin(KafkaClient::connect_to(backend, ([127, 0, 0, 1], port).into()).await.unwrap())
    }

    /// Creates a topic. Returns Kafka's error code and message.
    async fn create(&self, topic: CreatableTopic) -> (i16, String) {
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        let created: CreateTopicsResponse = self.0.call(Api::CreateTopics, &request).await;
        let created = &created.topics[0];
        (created.error_code, created.error_message.as_ref().map(|text| text.to_string()).unwrap_or_default())
    }

    /// Requests a topic's metadata as a producer does, which may auto-create it. Returns Kafka's error code.
    async fn want(&self, topic: &str) -> i16 {
        self.0.topic(topic).await.topics[0].error_code
    }

    /// Changes settings incrementally. Returns Kafka's error code and message.
    async fn change(&self, topic: &str, changes: &[(&str, i8, Option<&str>)]) -> (i16, String) {
        use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
        let configs = changes.iter().map(|(key, operation, value)| {
            let config = AlterableConfig::default().with_name(text(key)).with_config_operation(*operation);
            config.with_value(value.map(text))
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(topic))
            .with_configs(configs.collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let altered: IncrementalAlterConfigsResponse =
            self.0.call(Api::IncrementalAlterConfigs, &request).await;
        let altered = &altered.responses[0];
        (altered.error_code, altered.error_message.as_ref().map(|text| text.to_string()).unwrap_or_default())
    }

    /// Replaces all settings. Returns Kafka's error code and message.
    async fn replace(&self, kind: i8, of: &str, pairs: &[(&str, &str)]) -> (i16, String) {
        use alter_configs_request::{AlterConfigsResource, AlterableConfig};
        let configs = pairs.iter().map(|(key, value)| {
            AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)))
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(of))
            .with_configs(configs.collect());
        let request = AlterConfigsRequest::default().with_resources(vec![resource]);
        let altered: AlterConfigsResponse = self.0.call(Api::AlterConfigs, &request).await;
        let altered = &altered.responses[0];
        (altered.error_code, altered.error_message.as_ref().map(|text| text.to_string()).unwrap_or_default())
    }

    async fn describe(&self, kind: i8, of: &str) -> (i16, Vec<DescribeConfigsResourceResult>) {
        let resource = describe_configs_request::DescribeConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(of))
            .with_configuration_keys(None);
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let request = request.with_include_synonyms(true);
        let mut described: DescribeConfigsResponse = self.0.call(Api::DescribeConfigs, &request).await;
        let result = described.results.remove(0);
        (result.error_code, result.configs)
    }

    /// A topic's setting with the source of its value.
    async fn setting(&self, topic: &str, key: &str) -> (String, i8) {
        let (code, configs) = self.describe(TOPIC, topic).await;
        assert_eq!(code, 0);
        let config = find(&configs, key);
        (config.value.as_ref().unwrap().to_string(), config.config_source)
    }
}

fn find<'a>(configs: &'a [DescribeConfigsResourceResult], key: &str) -> &'a DescribeConfigsResourceResult {
    configs.iter().find(|config| config.name.as_str() == key).unwrap_or_else(|| panic!("there is no {key}"))
}

fn topic(topic: &str, pairs: &[(&str, &str)]) -> CreatableTopic {
    let configs = pairs.iter().map(|(key, value)| {
        CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
    });
    CreatableTopic::default()
        .with_name(name(topic))
        .with_num_partitions(1)
        .with_replication_factor(1)
        .with_configs(configs.collect())
}

#[test]
fn every_api_sets_the_cleanup_policy_and_returns_it_as_set() {
    on_a_node(|backend| async move {
        let admin = Admin::connect(&backend).await;
        let native = NativeClient::connect(&backend, 0).await;
        let policy = async |topic| admin.setting(topic, POLICY).await;
        admin.create(topic("plain", &[("delete.retention.ms", "5")])).await;
        assert_eq!(policy("plain").await, ("delete".into(), 5));

        assert_eq!(admin.create(topic("connect-configs", &[(POLICY, "compact")])).await.0, 0);
        assert_eq!(admin.change("connect-configs", &[("segment.ms", SET, Some("9"))]).await.0, 0);
        assert_eq!(policy("connect-configs").await, ("compact".into(), 1));

        for (operation, value, code, expected) in [
            (APPEND, "compact", 0, "delete,compact"),
            (SUBTRACT, "delete", 0, "compact"),
            (SUBTRACT, "compact", INVALID_CONFIG, "compact"),
            (APPEND, "delete,compact", 0, "compact,delete"),
            (DELETE, "", 0, "delete"),
            (SET, "delete, compact", 0, "delete,compact"),
        ] {
            assert_eq!(admin.change("plain", &[(POLICY, operation, Some(value))]).await.0, code, "{value}");
            assert_eq!(policy("plain").await.0, expected);
        }
        assert_eq!(admin.replace(TOPIC, "plain", &[(POLICY, "compact,delete")]).await.0, 0);
        assert_eq!(policy("plain").await.0, "compact,delete");
        let settings = vec![(POLICY.to_owned(), "compact".to_owned())];
        native.call(&AlterTopicRequest { name: "plain".into(), settings }).await.unwrap();
        assert_eq!(policy("plain").await.0, "compact");
    });
}

#[test]
fn a_topic_with_odd_compaction_settings_stays_alterable_and_is_compacted_only_once_they_are_valid() {
    on_a_node(|backend| async move {
        let admin = Admin::connect(&backend).await;
        let odd = ("max.compaction.lag.ms", "-1");
        let compact = (POLICY, SET, Some("compact"));
        assert_eq!(admin.create(topic("new", &[odd, (POLICY, "compact")])).await.0, INVALID_CONFIG);
        assert_eq!(
            admin.create(topic("new", &[(POLICY, "compact")]).with_num_partitions(900_000)).await.0,
            37
        );
        assert_eq!(admin.create(topic("old", &[odd])).await.0, 0);
        assert_eq!(admin.change("old", &[("delete.retention.ms", SET, Some("-2"))]).await.0, 0);

        let (code, message) = admin.change("old", &[compact]).await;
        assert!(code == INVALID_CONFIG && message.starts_with("delete.retention.ms is -2"), "{message}");

        let repairs = [compact, ("delete.retention.ms", DELETE, None), (odd.0, SET, Some("1000"))];
        assert_eq!(admin.change("old", &repairs).await.0, 0);
        for change in [("min.compaction.lag.ms", SET, Some("1001")), ("queue", SET, Some("true"))] {
            assert_eq!(admin.change("old", &[change]).await.0, INVALID_CONFIG, "{change:?}");
        }
    });
}

#[test]
fn creating_an_existing_topic_reports_that_before_any_other_error() {
    on_a_node(|backend| async move {
        let admin = Admin::connect(&backend).await;
        assert_eq!(admin.create(topic("there", &[])).await.0, 0);
        for again in [
            topic("there", &[]),
            topic("there", &[]).with_replication_factor(3),
            topic("there", &[]).with_num_partitions(0),
            topic("there", &[("cleanup.policy", "compact")]),
            topic("there", &[("no.such.setting", "1")]),
            topic("there", &[("retention.ms", "")]),
        ] {
            assert_eq!(admin.create(again.clone()).await.0, 36, "{again:?}");
        }
        let native = NativeClient::connect(&backend, 0).await;
        let settings = vec![("no.such.setting".into(), "1".into())];
        let again = CreateTopicRequest { name: "there".into(), partitions: 0, settings };
        assert_eq!(native.call(&again).await.unwrap_err().code, Code::TopicExists);
        assert_eq!(admin.create(topic("new", &[("cleanup.policy", "")])).await.0, INVALID_CONFIG);
    });
}

#[test]
fn a_nodes_defaults_hold_for_every_topic_without_a_value_of_its_own_also_when_they_change() {
    let world = MemWorld::new();
    let key = "max.message.bytes";
    let large = "x".repeat(3000);
    let in_small = large.clone();
    run_incarnation(
        &world,
        node(&[(key, "2048"), ("retention.ms", "60000")], false),
        move |backend| async move {
            let admin = Admin::connect(&backend).await;
            let native = NativeClient::connect(&backend, 0).await;
            admin.create(topic("follows", &[])).await;
            admin.create(topic("own", &[(key, "4096")])).await;
            assert_eq!(admin.setting("follows", key).await, ("2048".into(), 4));
            assert_eq!(admin.setting("own", key).await, ("4096".into(), 1));
            // The first partition lies on the first shard.
            let raft_group = native.groups("follows").await[0];
            let refused = native.produce(raft_group, &[&in_small]).await.unwrap_err();
            assert_eq!(refused.code, Code::BatchTooLarge, "the default is enforced, not only shown");
        },
    );
    run_incarnation(&world, node(&[(key, "8192")], false), move |backend| async move {
        let admin = Admin::connect(&backend).await;
        let native = NativeClient::connect(&backend, 0).await;
        assert_eq!(admin.setting("follows", key).await, ("8192".into(), 4));
        assert_eq!(admin.setting("follows", "retention.ms").await, ("604800000".into(), 5));
        assert_eq!(admin.setting("own", key).await, ("4096".into(), 1), "its own value stays");
        let raft_group = native.groups("follows").await[0];
        native.produce(raft_group, &[&large]).await.expect("the new default holds");

        assert_eq!(admin.change("own", &[(key, DELETE, None)]).await.0, 0);
        assert_eq!(admin.setting("own", key).await, ("8192".into(), 4), "unset, it falls back to the node's");
        let (_, configs) = admin.describe(TOPIC, "own").await;
        let synonyms = &find(&configs, key).synonyms;
        let synonyms = synonyms.iter().map(|one| (one.name.as_str(), one.source)).collect::<Vec<_>>();
        assert_eq!(synonyms, [("message.max.bytes", 4), ("message.max.bytes", 5)]);
    });
}

#[test]
fn kafkas_internal_topics_cannot_be_created() {
    on_a_node(|backend| async move {
        let admin = Admin::connect(&backend).await;
        let native = NativeClient::connect(&backend, 0).await;
        for reserved in ["__consumer_offsets", "__transaction_state"] {
            assert_eq!(admin.want(reserved).await, 3);
            let (code, message) = admin.create(topic(reserved, &[])).await;
            assert_eq!((code, message.contains("reserved")), (17, true), "{message}");
            let create = CreateTopicRequest { name: reserved.into(), partitions: 1, settings: Vec::new() };
            assert_eq!(native.call(&create).await.unwrap_err().code, Code::InvalidName);
            assert_eq!(admin.want(reserved).await, 3, "it is not there now, either");
        }
        assert_eq!(admin.want("__schemas").await, 0, "other names with that prefix are allowed");
    });
}

#[test]
fn a_broker_describes_the_settings_that_tools_read_as_read_only() {
    on_a_node(|backend| async move {
        let admin = Admin::connect(&backend).await;
        let (code, configs) = admin.describe(BROKER, "1").await;
        assert_eq!(code, 0);
        for (key, value, kind, source) in [
            ("inter.broker.protocol.version", "4.1", 2, 5),
            ("num.partitions", "4", 3, 4),
            ("default.replication.factor", "1", 3, 5),
            ("auto.create.topics.enable", "true", 1, 5),
            ("log.retention.ms", "604800000", 5, 5),
            ("log.retention.hours", "168", 3, 5),
            ("log.cleanup.policy", "delete", 7, 5),
            ("message.max.bytes", "1048588", 3, 5),
            ("offsets.retention.minutes", "10080", 3, 5),
        ] {
            let config = find(&configs, key);
            let shown = (config.value.as_ref().unwrap().as_str(), config.config_type, config.config_source);
            assert_eq!((shown, config.read_only), ((value, kind, source), true), "{key}");
        }
        let is_live = |name: &str| flumen_model::node::live::LiveSetting::named(name).is_ok();
        assert!(
            configs
                .iter()
                .all(|config| config.read_only != is_live(&config.name) && !config.synonyms.is_empty())
        );
        assert_eq!(admin.describe(BROKER, "").await, (0, Vec::new()), "nothing was changed while it runs");
        assert_eq!(admin.describe(BROKER, "9").await.0, INVALID_REQUEST);
        let (code, message) = admin.replace(BROKER, "1", &[("num.partitions", "9")]).await;
        assert_eq!((code, message.contains("configuration")), (INVALID_REQUEST, true), "{message}");
    });
}

#[test]
fn brokers_of_one_node_show_each_partition_and_their_disk_once() {
    run_incarnation(&MemWorld::new(), node(&[], true), |backend| async move {
        let brokers = [Admin::connect_to(&backend, PORT).await, Admin::connect_to(&backend, PORT + 1).await];
        brokers[0].want("spread").await;
        let mut seen = Vec::new();
        let mut disks = 0;
        for broker in &brokers {
            let request = DescribeLogDirsRequest::default().with_topics(None);
            let response: DescribeLogDirsResponse = broker.0.call(Api::DescribeLogDirs, &request).await;
            let disk = &response.results[0];
            disks += usize::from(disk.total_bytes >= 0);
            assert!(disk.topics.iter().all(|topic| topic.partitions.len() == 2), "each core has its half");
            seen.extend(
                disk.topics.iter().flat_map(|topic| &topic.partitions).map(|part| part.partition_index),
            );
        }
        seen.sort_unstable();
        assert_eq!((seen, disks), (vec![0, 1, 2, 3], 1));
    });
}

#[test]
fn an_unknown_topic_is_reported_with_the_requested_id() {
    on_a_node(|backend| async move {
        let admin = Admin::connect(&backend).await;
        let gone = uuid::Uuid::from_u128(0x77);
        // Java's admin client sends an empty name with the id, others none.
        for name in [Some(name("")), None] {
            let wanted =
                metadata_request::MetadataRequestTopic::default().with_topic_id(gone).with_name(name.clone());
            let request = MetadataRequest::default().with_topics(Some(vec![wanted]));
            let response: MetadataResponse = admin.0.call(Api::Metadata, &request).await;
            let topic = &response.topics[0];
            assert_eq!((topic.error_code, topic.topic_id), (100, gone), "named {name:?}");
        }
    });
}

#[test]
fn lists_are_appended_to_and_subtracted_from_and_other_settings_are_not() {
    on_a_node(|backend| async move {
        let admin = Admin::connect(&backend).await;
        admin.create(topic("lists", &[])).await;
        let throttled = "leader.replication.throttled.replicas";
        for (operation, items, after) in [
            (APPEND, "0:1", "0:1"),
            (APPEND, "0:1,1:1", "0:1,1:1"),
            (SUBTRACT, "0:1", "1:1"),
            (SET, "*", "*"),
            (SUBTRACT, "*", ""),
        ] {
            assert_eq!(admin.change("lists", &[(throttled, operation, Some(items))]).await.0, 0);
            assert_eq!(admin.setting("lists", throttled).await, (after.into(), 1), "{operation} {items}");
        }
        assert_eq!(admin.change("lists", &[("cleanup.policy", APPEND, Some("delete"))]).await.0, 0);
        for (changes, code) in [
            (&[("retention.ms", APPEND, Some("5"))][..], INVALID_CONFIG),
            (&[("cleanup.policy", SUBTRACT, Some("delete"))], INVALID_CONFIG),
            (&[("retention.ms", SET, Some("5")), ("no.such.setting", SET, Some("5"))], INVALID_CONFIG),
            (&[("retention.ms", SET, Some(""))], INVALID_CONFIG),
            (&[("retention.ms", SET, None)], INVALID_REQUEST),
            (&[("retention.ms", 9, Some("5"))], INVALID_REQUEST),
            (&[("retention.ms", SET, Some("5")), ("retention.ms", DELETE, None)], INVALID_REQUEST),
            // MirrorMaker takes away whatever the source's topic has by default, known here or not.
            (&[("message.downconversion.enable", DELETE, None), ("segment.ms", SET, Some("5"))], 0),
        ] {
            assert_eq!(admin.change("lists", changes).await.0, code, "{changes:?}");
        }
        assert_eq!(admin.setting("lists", "retention.ms").await, ("604800000".into(), 5), "all or nothing");
        assert_eq!(admin.setting("lists", "segment.ms").await, ("5".into(), 1));
        assert_eq!(admin.replace(TOPIC, "lists", &[("retention.ms", "6")]).await.0, 0);
        assert_eq!(admin.setting("lists", "retention.ms").await, ("6".into(), 1));
        assert_eq!(
            admin.setting("lists", "segment.ms").await,
            ("604800000".into(), 5),
            "what is not named goes"
        );
    });
}

#[test]
fn describing_controller_endpoints_at_a_broker_is_rejected() {
    on_a_node(|backend| async move {
        let admin = Admin::connect(&backend).await;
        for (endpoints, code) in [(1, 0), (2, 114), (3, 115)] {
            let request = DescribeClusterRequest::default().with_endpoint_type(endpoints);
            let response: DescribeClusterResponse = admin.0.call(Api::DescribeCluster, &request).await;
            assert_eq!(response.error_code, code, "type {endpoints}");
        }
    });
}

#[test]
fn an_unknown_kind_of_coordinator_is_refused() {
    on_a_node(|backend| async move {
        let admin = Admin::connect(&backend).await;
        for (kind, code) in [(0, 0), (1, 0), (2, INVALID_REQUEST)] {
            let request = FindCoordinatorRequest::default().with_key_type(kind);
            let request = request.with_coordinator_keys(vec![text("payments")]);
            let found: FindCoordinatorResponse = admin.0.call(Api::FindCoordinator, &request).await;
            let coordinator = &found.coordinators[0];
            assert_eq!((coordinator.error_code, coordinator.node_id.0 > 0), (code, code == 0), "type {kind}");
        }
    });
}

#[test]
fn a_live_setting_may_be_unset_in_vain_and_is_checked_when_it_is_replaced() {
    on_a_node(|backend| async move {
        let admin = Admin::connect(&backend).await;
        let unset = flumen_wire::node::ChangeSettingsRequest {
            node: None,
            set: Vec::new(),
            unset: vec!["log_level".into()],
        };
        NativeClient::connect(&backend, 0).await.call_node(&unset).await.unwrap();
        assert_eq!(admin.replace(BROKER, "", &[("max.connections", "0")]).await.0, INVALID_CONFIG);
        assert_eq!(admin.replace(BROKER, "", &[("max.connections", "50")]).await.0, 0);
    });
}
