//! The cases on which Flumen and Kafka must agree. They run in order, on a broker that has the topic
//! `orders`, the topics `old1` to `old3` to delete, and the group `billing` with a committed offset.

use super::probe::{HIDDEN, Probe, probe};
use super::requests::*;
use crate::common::kafka::text;
use crate::transactions::requests::Producer;
use flumen_kafka::messages::*;
use flumen_model::TopicId;
use flumen_model::security::Operation::*;
use flumen_model::security::{Acl, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType};

pub const APP: &str = "User:app";
const OK: i32 = 0;
const UNKNOWN_ID: TopicId = TopicId(uuid::Uuid::from_u128(0x1234));

/// The ids of the topics that requests name by id.
pub struct Ids {
    pub orders: TopicId,
    pub old3: TopicId,
}

/// A request with the rights that it needs. It is tried without them, with each one missing or denied, and
/// with exactly them.
pub struct Case {
    pub rights: Vec<Acl>,
    pub probe: Probe,
    /// The outcome with the rights.
    pub allowed: i32,
    /// The outcome without a right, if it is not the error for the right's resource type.
    pub denied: Option<i32>,
}

/// A request with given ACLs, and its outcome.
pub type Trial = (Vec<Acl>, Probe, i32);

fn case<const N: usize>(rights: [Acl; N], probe: Probe, allowed: i32) -> Case {
    Case { rights: rights.into(), probe, allowed, denied: None }
}

impl Case {
    fn or(self, denied: i32) -> Case {
        Case { denied: Some(denied), ..self }
    }
}

fn on_topic(operation: Operation, name: &str) -> Acl {
    Acl::allow(APP, operation, ResourceType::Topic, name)
}

fn on_orders(operation: Operation) -> Acl {
    on_topic(operation, "orders")
}

fn on_group(operation: Operation, name: &str) -> Acl {
    Acl::allow(APP, operation, ResourceType::Group, name)
}

fn on_cluster(operation: Operation) -> Acl {
    Acl::allow(APP, operation, ResourceType::Cluster, CLUSTER_NAME)
}

pub fn denying(acl: Acl) -> Acl {
    Acl { permission: Permission::Deny, ..acl }
}

fn prefixed(acl: Acl) -> Acl {
    Acl { pattern_type: PatternType::Prefixed, ..acl }
}

pub fn cases(ids: &Ids) -> Vec<Case> {
    [of_topics(ids), of_groups(), of_share_groups(ids), of_cluster(), of_transactions()]
        .into_iter()
        .flatten()
        .collect()
}

fn of_topics(ids: &Ids) -> Vec<Case> {
    let all_topics = MetadataRequest::default().with_topics(None);
    vec![
        case([on_orders(Write)], probe(12, produce("orders")), OK),
        case([on_orders(Write)], probe(13, produce_by_id(ids.orders)), OK),
        case([on_topic(Write, "absent")], probe(12, produce("absent")), 3),
        case([on_orders(Read)], probe(4, fetch(&["orders"], 0)), OK),
        case([on_orders(Read)], probe(17, fetch_by_id(ids.orders)), OK),
        case([on_topic(Read, "absent")], probe(12, fetch(&["absent"], 0)), 3),
        case([on_orders(Describe)], probe(7, list_offsets("orders")), OK),
        case([on_topic(Describe, "absent")], probe(7, list_offsets("absent")), 3),
        case([on_orders(Describe)], probe(4, epoch_end("orders")), OK),
        case([on_orders(Describe)], probe(12, metadata("orders")), OK),
        case([on_orders(Describe)], probe(12, metadata_by_id(ids.orders)), OK),
        case([on_topic(Describe, "absent")], probe(12, metadata("absent")), 3),
        case([on_topic(Describe, "in valid")], probe(12, metadata("in valid")), 17),
        case([on_orders(Describe)], probe(12, all_topics).showing("orders"), OK).or(HIDDEN),
        case([on_orders(Describe)], probe(0, topic_partitions(&["orders"])), OK),
        case([on_orders(Describe)], probe(0, topic_partitions(&[])).showing("orders"), OK).or(HIDDEN),
        case([on_topic(Create, "new1")], probe(7, create_topic("new1", 1)), OK),
        case([on_cluster(Create)], probe(7, create_topic("new2", 1)), OK).or(29),
        case([on_orders(Create)], probe(7, create_topic("orders", 1)), 36),
        case([on_topic(Delete, "old1")], probe(6, delete_topic("old1")), OK),
        case([on_cluster(Delete)], probe(6, delete_topic("old2")), OK).or(29),
        case([on_topic(Delete, "old3")], probe(6, delete_topic_by_id(ids.old3)), OK),
        case([on_orders(Delete)], probe(2, delete_records("orders")), OK),
        case([on_orders(Alter)], probe(3, create_partitions("orders")), OK),
        case([on_orders(Read)], probe(0, describe_producers("orders")), OK),
        case([on_orders(Write)], probe(4, init_producer()), OK).or(31),
        case([prefixed(on_topic(Write, "ord"))], probe(4, init_producer()), OK).or(31),
        case([on_cluster(IdempotentWrite)], probe(4, init_producer()), OK),
        case([on_orders(DescribeConfigs)], probe(4, describe_configs(TOPIC, "orders")), OK),
        case([on_topic(DescribeConfigs, "absent")], probe(4, describe_configs(TOPIC, "absent")), 3),
        case([on_orders(AlterConfigs)], probe(2, alter_configs(TOPIC, "orders")), OK),
        case([on_orders(AlterConfigs)], probe(1, set_config(TOPIC, "orders", "retention.ms", "-1")), OK),
    ]
}

fn of_groups() -> Vec<Case> {
    let billing = |operation| on_group(operation, "billing");
    let find = FindCoordinatorRequest::default;
    let absent = || vec![group("absent")];
    let list = || probe(5, ListGroupsRequest::default()).showing("billing");
    let session = set_config(GROUP, "billing", "consumer.session.timeout.ms", "50000");
    vec![
        case([billing(Describe)], probe(3, find().with_key(text("billing"))), OK),
        case([billing(Describe)], probe(6, find().with_coordinator_keys(vec![text("billing")])), OK),
        case([billing(Read), on_orders(Read)], probe(9, commit("billing", "orders")), OK),
        case([billing(Read), on_topic(Read, "absent")], probe(9, commit("billing", "absent")), 3),
        case([billing(Describe), on_orders(Describe)], probe(9, committed("billing", Some("orders"))), OK),
        case([billing(Describe), on_orders(Describe)], probe(1, committed_before_8("billing", "orders")), OK),
        case([billing(Delete), on_orders(Read)], probe(0, delete_offset("billing", "orders")), OK),
        case([on_group(Read, "classic")], probe(9, join("classic")), 79),
        case([billing(Read)], probe(4, heartbeat("billing")), 25),
        case([billing(Read)], probe(2, leave("billing")), 25),
        case([billing(Read)], probe(4, sync("billing")), 25),
        case([billing(Describe)], probe(6, describe_group("billing")), OK),
        case([billing(Describe)], list(), OK).or(HIDDEN),
        case([on_cluster(Describe)], list(), OK).or(HIDDEN),
        case(
            [on_group(Delete, "absent")],
            probe(2, DeleteGroupsRequest::default().with_groups_names(absent())),
            69,
        ),
        case(
            [on_group(Read, "modern"), on_orders(Describe)],
            probe(1, consumer_heartbeat("modern", "orders")),
            OK,
        ),
        case(
            [on_group(Describe, "absent")],
            probe(1, ConsumerGroupDescribeRequest::default().with_group_ids(absent())),
            69,
        ),
        case([billing(DescribeConfigs)], probe(4, describe_configs(GROUP, "billing")), OK),
        case([billing(AlterConfigs)], probe(1, session), OK),
    ]
}

fn of_share_groups(ids: &Ids) -> Vec<Case> {
    let workers = |operation| on_group(operation, "workers");
    let idle = |operation| on_group(operation, "idle");
    let open = || probe(1, share_fetch("workers", ids.orders));
    let describe = ShareGroupDescribeRequest::default().with_group_ids(vec![group("absent")]);
    vec![
        case([idle(Read), on_orders(Read)], probe(0, alter_share_offsets("idle", "orders")), OK),
        case([idle(Describe), on_orders(Describe)], probe(0, share_offsets("idle", Some("orders"))), OK),
        case([idle(Delete), on_orders(Read)], probe(0, delete_share_offsets("idle", "orders")), OK),
        case([workers(Read), on_orders(Describe)], probe(1, share_heartbeat("workers", "orders")), OK),
        case([on_group(Describe, "absent")], probe(1, describe), 69),
        case([workers(Read), on_orders(Read)], open(), OK),
        case(
            [workers(Read), on_orders(Read)],
            probe(1, share_acknowledge("workers", ids.orders)).after(open()),
            121,
        ),
    ]
}

/// The producer id is unknown, so an authorized request gets `INVALID_PRODUCER_ID_MAPPING`.
fn of_transactions() -> Vec<Case> {
    let on_id = |operation, id| Acl::allow(APP, operation, ResourceType::TransactionalId, id);
    let write = || on_id(Write, "absent");
    let billing = || on_group(Read, "billing");
    let known = Producer::named("payments");
    let absent = Producer { id: 1 << 40, epoch: 0, ..Producer::named("absent") };
    let find = FindCoordinatorRequest::default().with_key_type(1).with_key(text("payments"));
    vec![
        case([on_id(Describe, "payments")], probe(3, find), OK),
        case([on_id(Write, "payments")], probe(4, known.init()), OK),
        case([on_id(Describe, "payments")], probe(0, known.describe()), OK),
        case(
            [on_id(Describe, "payments")],
            probe(1, ListTransactionsRequest::default()).showing("payments"),
            OK,
        )
        .or(HIDDEN),
        case([write(), on_orders(Write)], probe(3, absent.add("orders")), 49),
        case([write(), on_orders(Write)], probe(12, absent.produce("orders", "k", "v")), 49),
        case([write(), billing()], probe(3, absent.add_group("billing")), 49),
        case(
            [write(), billing(), on_orders(Read)],
            probe(5, absent.commit_offset("billing", "orders", 0)),
            49,
        ),
        case([write()], probe(3, absent.end(true)), 49),
        case([on_cluster(Alter)], probe(1, absent.abort_as_operator("absent")), 3),
    ]
}

fn of_cluster() -> Vec<Case> {
    let other = Acl { principal: "User:other".to_owned(), ..on_orders(Read) };
    let quota = alter_quota(&[("user", Some("other"))], "producer_byte_rate", Some(1000.0));
    vec![
        case(
            [],
            probe(
                3,
                ApiVersionsRequest::default()
                    .with_client_software_name(text("a"))
                    .with_client_software_version(text("1")),
            ),
            OK,
        ),
        case([], probe(1, DescribeClusterRequest::default()), OK),
        case([on_cluster(Describe)], probe(4, DescribeLogDirsRequest::default().with_topics(None)), OK),
        case([on_cluster(Describe)], probe(0, ListPartitionReassignmentsRequest::default()), OK),
        case([on_cluster(Describe)], probe(2, describe_quorum()), OK),
        case([on_cluster(Alter)], probe(2, elect("orders")), 84),
        case([on_cluster(Alter)], probe(1, cancel_reassignment("orders")), 85),
        case([on_cluster(DescribeConfigs)], probe(4, describe_configs(BROKER, "1")), OK),
        case([on_cluster(AlterConfigs)], probe(2, alter_configs(BROKER, "1").with_validate_only(true)), OK),
        case([on_cluster(DescribeConfigs)], probe(1, ListConfigResourcesRequest::default()), OK),
        case([on_cluster(Alter)], probe(3, create_acls(&[other])), OK),
        case([on_cluster(Describe)], probe(3, describe_acls("User:other")), OK),
        case([on_cluster(Alter)], probe(3, delete_acls("User:other")), OK),
        case([on_cluster(AlterConfigs)], probe(1, quota), OK),
        case([on_cluster(DescribeConfigs)], probe(1, describe_quotas(&[])), OK),
        case([on_cluster(Alter)], probe(0, upsert_user("other", 1, 4096)), OK),
        case([on_cluster(Describe)], probe(0, describe_users(&[])), OK),
    ]
}

/// Rights that interact, and what responses reveal.
pub fn trials(ids: &Ids) -> Vec<Trial> {
    let topic_operations = || {
        probe(12, metadata("orders").with_include_topic_authorized_operations(true))
            .reading("topic_authorized_operations")
    };
    let cluster_operations = || {
        let request = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
        probe(1, request).reading("cluster_authorized_operations")
    };
    let group_operations = || probe(6, describe_group("billing")).reading("authorized_operations");
    let settings = |topic| probe(7, create_topic(topic, 1)).reading("topic_config_error_code");
    let all_committed = || probe(9, committed("billing", None)).showing("orders");
    let named_by_id = |request: Probe| request.reading("none").showing("orders");
    let billing = on_group(Describe, "billing");
    let write = || probe(12, produce("orders"));
    vec![
        (vec![], probe(13, produce_by_id(UNKNOWN_ID)), 100),
        (vec![], probe(17, fetch_by_id(UNKNOWN_ID)), 100),
        (vec![], probe(12, metadata_by_id(UNKNOWN_ID)), 100),
        (vec![], probe(6, delete_topic_by_id(UNKNOWN_ID)), 100),
        (vec![], named_by_id(probe(13, produce_by_id(ids.orders))), HIDDEN),
        (vec![], named_by_id(probe(12, metadata_by_id(ids.orders))), HIDDEN),
        (vec![], named_by_id(probe(6, delete_topic_by_id(ids.orders))), HIDDEN),
        (vec![on_orders(Describe)], named_by_id(probe(6, delete_topic_by_id(ids.orders))), OK),
        (vec![], probe(6, delete_topic("absent")), 29),
        (vec![on_topic(Describe, "absent")], probe(6, delete_topic("absent")), 3),
        (vec![on_orders(Delete), denying(on_orders(Describe))], probe(6, delete_topic("orders")), 29),
        (
            vec![on_topic(Write, "absent")],
            probe(12, metadata("absent").with_allow_auto_topic_creation(true)),
            29,
        ),
        (vec![on_topic(Create, "new3")], settings("new3"), 29),
        (vec![on_topic(Create, "new4"), on_topic(AlterConfigs, "new4")], settings("new4"), OK),
        (vec![billing.clone()], all_committed(), HIDDEN),
        (vec![billing, on_orders(Read)], all_committed(), OK),
        (vec![on_topic(Write, "*")], write(), OK),
        (vec![prefixed(on_topic(Write, "*"))], write(), 29),
        (vec![on_orders(Write), denying(prefixed(on_topic(All, "or")))], write(), 29),
        (vec![on_orders(Write), denying(on_orders(Describe))], write(), OK),
        (vec![Acl { host: "203.0.113.9".to_owned(), ..on_orders(Write) }], write(), 29),
        (vec![on_orders(Write), denying(on_topic(Write, "*"))], probe(4, init_producer()), 31),
        (vec![on_orders(Write)], topic_operations(), 0b1_0001_0000),
        (vec![on_orders(All)], topic_operations(), 0b1101_1111_1000),
        (vec![on_group(Read, "billing")], group_operations(), 0b1_0000_1000),
        (vec![on_group(All, "billing")], group_operations(), 0b1101_0100_1000),
        (vec![], group_operations(), i32::MIN),
        (vec![on_cluster(Create)], cluster_operations(), 0),
        (vec![on_cluster(All)], cluster_operations(), 0b1_1111_1010_0000),
    ]
}

/// Requests of an admin that are invalid, or only seem so.
pub fn validations() -> Vec<Trial> {
    let acl = |change: fn(&mut create_acls_request::AclCreation)| {
        let mut request = create_acls(&[Acl { principal: "User:other".to_owned(), ..on_orders(Read) }]);
        change(&mut request.creations[0]);
        probe(3, request)
    };
    let user = ("user", Some("other"));
    let rate = "producer_byte_rate";
    let twice = upsert_user("other", 2, 4096).with_deletions(delete_user("other", 1).deletions);
    let probes = [
        (acl(|_| {}), OK),
        (acl(|_| {}), OK),
        (acl(|acl| acl.resource_name = text("")), 42),
        (acl(|acl| acl.principal = text("other")), 42),
        (acl(|acl| acl.resource_type = 4), 42),
        (probe(1, alter_quota(&[], rate, Some(1.0))), 42),
        (probe(1, alter_quota(&[("topic", Some("a"))], rate, Some(1.0))), 42),
        (probe(1, alter_quota(&[("ip", Some("192.0.2.1"))], rate, Some(1.0))), 42),
        (probe(1, alter_quota(&[user], "speed", Some(1.0))), 42),
        (probe(1, alter_quota(&[user], rate, Some(0.0))), 42),
        (probe(1, alter_quota(&[user], rate, Some(-1.0))), 42),
        (probe(1, alter_quota(&[user], rate, Some(1.5))), 42),
        (probe(1, alter_quota(&[user], rate, Some(1e30))), 42),
        (probe(1, alter_quota(&[user], "request_percentage", None)), OK),
        (probe(1, alter_quota(&[user], "consumer_byte_rate", None)), OK),
        (probe(1, describe_quotas(&[("ip", 2, None)])), OK),
        (probe(1, describe_quotas(&[("topic", 2, None)])), 35),
        (probe(1, describe_quotas(&[("user", 0, None)])), 42),
        (probe(1, describe_quotas(&[("user", 1, Some("a"))])), 42),
        (probe(1, describe_quotas(&[("user", 3, None)])), 42),
        (probe(1, describe_quotas(&[("user", 2, None), ("user", 2, None)])), 42),
        (probe(1, describe_quotas(&[("user", 2, None), ("ip", 2, None)])), 42),
        (probe(0, upsert_user("", 1, 4096)), 93),
        (probe(0, upsert_user("other", 1, 4095)), 93),
        (probe(0, upsert_user("other", 1, 16_385)), 93),
        (probe(0, upsert_user("other", 1, -1)), 93),
        (probe(0, upsert_user("other", 0, 4096)), 33),
        (probe(0, twice), 92),
        (probe(0, delete_user("other", 2)), 91),
        (probe(0, delete_user("absent", 1)), 91),
        (probe(0, describe_users(&["absent"])), 91),
        (probe(0, describe_users(&["other", "other"])), 92),
        (probe(0, describe_users(&[])).showing("other"), OK),
    ];
    probes.into_iter().map(|(probe, outcome)| (vec![on_cluster(All)], probe, outcome)).collect()
}
