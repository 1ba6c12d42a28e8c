//! Tests of Kafka consumer groups on a whole node: listing, error codes, and access through the native
//! protocol.

use crate::common::kafka::{KafkaClient, listening, name, text};
use crate::common::{NativeClient, config, log, run_node};
use flumen_io::mem::{MemBackend, MemWorld};
use flumen_kafka::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use flumen_kafka::messages::*;
use flumen_kafka::{Api, StrBytes, codes};
use flumen_model::{Code, Offset};
use flumen_node::{KafkaConfig, NodeConfig};
use flumen_wire::{CommitOffsetsRequest, FetchOffsetsRequest, ListSubscriptionsRequest, OffsetCommit};
use std::future::Future;

/// The first broker; others have the ports behind it.
const KAFKA: u16 = 9092;

fn on_a_node<F: Future<Output = ()> + 'static>(
    broker_per_core: bool,
    client: impl FnOnce(MemBackend) -> F + Send + 'static,
) {
    let kafka = KafkaConfig { broker_per_core, ..listening(([127, 0, 0, 1], KAFKA).into(), 1) };
    let mut config = NodeConfig { kafka: Some(kafka), ..config(2) };
    config.limits.partitions_per_shard_max = 500;
    let seen = run_node(&MemWorld::new(), 1, 2, config, |machine| machine, client);
    assert!(seen.failed.get().is_none(), "{:?}", seen.failed.get());
}

/// The Kafka requests that these tests need.
struct Client(KafkaClient);

impl Client {
    async fn connect(backend: &MemBackend, port: u16) -> Client {
        Client(KafkaClient::connect_to(backend, ([127, 0, 0, 1], port).into()).await.unwrap())
    }

    /// Commits offset 3 in the topic's first partitions with one request. Returns the error codes.
    async fn commit(&self, group: &'static str, metadata: &str, partitions: i32) -> Vec<i16> {
        let part = OffsetCommitRequestPartition::default()
            .with_committed_offset(3)
            .with_committed_metadata(Some(text(metadata)));
        let parts = (0..partitions).map(|number| part.clone().with_partition_index(number));
        let topic = OffsetCommitRequestTopic::default().with_name(orders()).with_partitions(parts.collect());
        let request =
            OffsetCommitRequest::default().with_group_id(GroupId(text(group))).with_topics(vec![topic]);
        let response: OffsetCommitResponse = self.0.call_version(Api::OffsetCommit, 8, &request).await;
        response.topics[0].partitions.iter().map(|part| part.error_code).collect()
    }

    async fn groups(&self) -> Vec<String> {
        let response: ListGroupsResponse =
            self.0.call_version(Api::ListGroups, 4, &ListGroupsRequest::default()).await;
        assert_eq!(response.error_code, codes::NONE);
        response.groups.iter().map(|group| group.group_id.to_string()).collect()
    }

    async fn join(&self, group: String) -> i16 {
        let protocol = join_group_request::JoinGroupRequestProtocol::default()
            .with_name(StrBytes::from_static_str("range"));
        let request = JoinGroupRequest::default()
            .with_group_id(GroupId(StrBytes::from_string(group)))
            .with_session_timeout_ms(10_000)
            .with_rebalance_timeout_ms(10_000)
            .with_protocol_type(StrBytes::from_static_str("consumer"))
            .with_protocols(vec![protocol]);
        self.0.call_version::<JoinGroupResponse>(Api::JoinGroup, 5, &request).await.error_code
    }
}

fn orders() -> TopicName {
    name("orders")
}

#[test]
fn each_group_is_listed_by_one_broker_and_by_every_connection_of_a_single_one() {
    for broker_per_core in [true, false] {
        on_a_node(broker_per_core, move |backend| async move {
            let native = NativeClient::connect(&backend, 0).await;
            native.create("orders", 1).await;
            let first = Client::connect(&backend, KAFKA).await;
            let second = Client::connect(&backend, KAFKA + u16::from(broker_per_core)).await;
            assert_eq!(second.commit("billing", "", 1).await, [codes::NONE]);
            assert_eq!(first.groups().await, ["billing"]);
            // So many coordinator requests migrate the connection to its core, but it still belongs to this
            // broker.
            for _ in 0..20 {
                second.commit("billing", "", 1).await;
            }
            let seen = if broker_per_core { vec![] } else { vec!["billing"] };
            assert_eq!(second.groups().await, seen);
        });
    }
}

#[test]
fn permanent_failures_get_error_codes_that_clients_do_not_retry() {
    on_a_node(false, |backend| async move {
        NativeClient::connect(&backend, 0).await.create("orders", 1_000).await;
        let client = Client::connect(&backend, KAFKA).await;
        // More than the log takes at once.
        assert_eq!(client.commit("billing", &"m".repeat(4_000), 1_000).await, [28; 1_000]);
        assert_eq!(client.commit("billing", &"m".repeat(4_000), 10).await, [codes::NONE; 10]);
        // Groups with members or pending members: the simulated node allows sixteen.
        for number in 0..16 {
            assert_eq!(client.join(format!("group {number}")).await, codes::MEMBER_ID_REQUIRED);
        }
        assert_eq!(client.join("one too many".to_owned()).await, 81);
    });
}

#[test]
fn the_transaction_coordinator_is_found_in_every_version() {
    on_a_node(false, |backend| async move {
        let client = Client::connect(&backend, KAFKA).await;
        for version in 1..=6 {
            let request = FindCoordinatorRequest::default().with_key_type(1);
            let request = match version {
                ..4 => request.with_key(text("tx")),
                _ => request.with_coordinator_keys(vec![text("tx")]),
            };
            let response: FindCoordinatorResponse =
                client.0.call_version(Api::FindCoordinator, version, &request).await;
            let code = response.coordinators.first().map_or(response.error_code, |one| one.error_code);
            assert_eq!(code, 0, "version {version}");
        }
    });
}

#[test]
fn a_group_of_any_name_can_be_read_and_reset_natively_but_new_subscriptions_need_valid_names() {
    const NAME: &str = "billing/eu:1 @home";
    on_a_node(false, |backend| async move {
        let native = NativeClient::connect(&backend, 0).await;
        let raft_group = native.create("orders", 1).await[0];
        let client = Client::connect(&backend, KAFKA).await;
        assert_eq!(client.commit(NAME, "", 1).await, [codes::NONE]);
        assert_eq!(native.call(&ListSubscriptionsRequest {}).await.unwrap().names, [NAME]);
        let position =
            OffsetCommit { group: raft_group, offset: Offset(0), leader_epoch: 0, metadata: String::new() };
        let reset = |name: &str| CommitOffsetsRequest {
            subscription: name.to_owned(),
            positions: vec![position.clone()],
        };
        // From both cores.
        for shard in [0, 1] {
            NativeClient::connect(&backend, shard).await.call(&reset(NAME)).await.unwrap();
        }
        let fetch = FetchOffsetsRequest { subscription: NAME.to_owned() };
        assert_eq!(native.call(&fetch).await.unwrap().positions[0].offset, Offset(0));
        for new in ["billing/us", "a b", "", ".."] {
            assert_eq!(native.call(&reset(new)).await.unwrap_err().code, Code::InvalidName, "{new:?}");
        }
        assert_eq!(native.call(&ListSubscriptionsRequest {}).await.unwrap().names, [NAME]);
    });
}

#[test]
fn consumer_protocol_groups_are_listed_and_described_with_their_type_and_assignment() {
    on_a_node(false, |backend| async move {
        NativeClient::connect(&backend, 0).await.create("orders", 3).await;
        let client = Client::connect(&backend, KAFKA).await;
        client.commit("classic", "", 1).await;
        let joins = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text("billing")))
            .with_member_id(text("me"))
            .with_rebalance_timeout_ms(10_000)
            .with_subscribed_topic_regex(Some(text("ord.*")))
            .with_topic_partitions(Some(vec![]));
        let api = Api::ConsumerGroupHeartbeat;
        let joined: ConsumerGroupHeartbeatResponse = client.0.call_version(api, 1, &joins).await;
        assert_eq!((joined.error_code, joined.member_epoch), (codes::NONE, 2), "{:?}", joined.error_message);
        assert_eq!(joined.assignment.unwrap().topic_partitions[0].partitions, [0, 1, 2]);
        let without_id = joins.clone().with_member_id(text("")).with_member_epoch(4);
        let refused: ConsumerGroupHeartbeatResponse = client.0.call_version(api, 1, &without_id).await;
        assert_eq!(refused.error_code, 42);

        let groups = vec![GroupId(text("billing")), GroupId(text("classic"))];
        let describe = ConsumerGroupDescribeRequest::default().with_group_ids(groups);
        let described: ConsumerGroupDescribeResponse =
            client.0.call_version(Api::ConsumerGroupDescribe, 1, &describe).await;
        let [billing, classic] = &described.groups[..] else { panic!("two were asked for") };
        let member = &billing.members[0];
        assert_eq!(
            (&*billing.group_state, &*billing.assignor_name, member.member_type),
            ("Stable", "uniform", 1)
        );
        assert_eq!(member.assignment.topic_partitions[0].topic_name, orders());
        assert_eq!(classic.error_code, 69, "clients ask DescribeGroups then");

        let list = ListGroupsRequest::default().with_types_filter(vec![text("Consumer")]);
        let listed: ListGroupsResponse = client.0.call_version(Api::ListGroups, 5, &list).await;
        let listed: Vec<_> =
            listed.groups.iter().map(|one| (&*one.group_id.0, &*one.group_state, &*one.group_type)).collect();
        assert_eq!(listed, [("billing", "Stable", "consumer")]);
    });
}

#[test]
fn a_rebalance_logs_one_line_at_info_and_heartbeats_log_nothing() {
    log::capture();
    on_a_node(false, |backend| async move {
        NativeClient::connect(&backend, 0).await.create("orders", 3).await;
        let client = Client::connect(&backend, KAFKA).await;
        let heartbeat = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text("billing")))
            .with_member_id(text("me"));
        let join = heartbeat
            .clone()
            .with_rebalance_timeout_ms(10_000)
            .with_subscribed_topic_names(Some(vec![orders()]))
            .with_topic_partitions(Some(vec![]));
        let heartbeats = [2, 2, 2, -1].map(|epoch| heartbeat.clone().with_member_epoch(epoch));
        for request in [join].into_iter().chain(heartbeats) {
            let response: ConsumerGroupHeartbeatResponse =
                client.0.call_version(Api::ConsumerGroupHeartbeat, 1, &request).await;
            assert_eq!(response.error_code, codes::NONE);
        }
    });
    let lines = log::take().into_iter().filter(|line| line.get("consumer_group") == "billing");
    let keys = ["message", "protocol", "reason", "member", "generation", "members"];
    let lines = lines.map(|line| format!("{} {}", line.level, keys.map(|key| line.get(key)).join("|")));
    assert_eq!(
        lines.collect::<Vec<_>>(),
        [
            "DEBUG rebalance started|consumer|member joined|me|2|1",
            "INFO rebalance completed|consumer|member joined|me|2|1",
            "DEBUG rebalance started|consumer|member left|me|3|0",
            "INFO rebalance completed|consumer|member left|me|3|0",
        ]
    );
}
