//! Tests of the rules that need more than one request: assigned topics, auto-creation, dead-letter topics,
//! the observe mode and the audit log.

use super::probe::{HIDDEN, call, probe};
use super::requests::*;
use crate::common::kafka::text;
use crate::common::log;
use crate::security::fixture::{ADMIN, on_node};
use flumen_io::IoBackend;
use flumen_kafka::messages::create_topics_request::CreatableTopicConfig;
use flumen_kafka::messages::{ConsumerGroupDescribeRequest, ShareGroupDescribeRequest};
use flumen_model::TopicId;
use flumen_model::security::Operation::{All, AlterConfigs, Create, Describe, Read, Write};
use flumen_model::security::ResourceType::{Group, Topic};
use flumen_model::security::SecurityMode;

#[test]
fn a_group_with_a_hidden_topic_is_not_described() {
    on_node(1, |nodes| async move {
        nodes.add_user("app").await;
        nodes.create_topic("orders", 1).await;
        nodes.allow("app", Describe, Group, "*").await;
        let admin = nodes.kafka(1, ADMIN).await;
        let app = nodes.kafka(1, "app").await;
        call(&admin, 1, &consumer_heartbeat("modern", "orders")).await;
        call(&admin, 1, &share_heartbeat("workers", "orders")).await;
        call(&admin, 0, &alter_share_offsets("idle", "orders")).await;
        let consumers =
            || probe(1, ConsumerGroupDescribeRequest::default().with_group_ids(vec![group("modern")]));
        let workers =
            || probe(1, ShareGroupDescribeRequest::default().with_group_ids(vec![group("workers")]));
        let offsets = probe(0, share_offsets("idle", None)).showing("orders");
        for describe in [consumers(), workers()] {
            assert_eq!(describe.outcome(&app).await, [29]);
            assert_eq!(describe.reading("none").showing("orders").outcome(&app).await, [HIDDEN]);
        }
        assert_eq!(offsets.outcome(&app).await, [HIDDEN]);
        nodes.allow("app", Describe, Topic, "orders").await;
        for describe in [consumers().showing("orders"), workers().showing("orders"), offsets] {
            assert_eq!(describe.outcome(&app).await, [0; 0]);
        }
    });
}

#[test]
fn a_denied_share_fetch_leaves_no_state_in_the_group() {
    on_node(2, |nodes| async move {
        nodes.add_user("app").await;
        nodes.create_topic("orders", 1).await;
        nodes.allow("app", Read, Group, "workers").await;
        let admin = nodes.kafka(1, ADMIN).await;
        let app = nodes.kafka(1, "app").await;
        let topic = TopicId(admin.topic("orders").await.topics[0].topic_id);
        assert_eq!(probe(1, share_fetch("workers", topic)).outcome(&app).await, [29]);
        assert_eq!(
            probe(0, share_offsets("workers", None)).showing("orders").outcome(&admin).await,
            [HIDDEN]
        );
    });
}

#[test]
fn auto_creation_needs_the_right_to_create() {
    on_node(3, |nodes| async move {
        nodes.add_user("app").await;
        nodes.allow("app", Write, Topic, "*").await;
        let admin = nodes.kafka(1, ADMIN).await;
        let app = nodes.kafka(1, "app").await;
        assert_eq!(app.topic("orders").await.topics[0].error_code, 29);
        assert_eq!(probe(12, metadata("orders")).outcome(&admin).await, [3]);
        nodes.allow("app", Create, Topic, "orders").await;
        assert_eq!(app.partitions("orders").await, 1);
    });
}

#[test]
fn making_a_queue_needs_the_right_to_write_its_dead_letters() {
    on_node(4, |nodes| async move {
        nodes.add_user("app").await;
        nodes.create_topic("mail", 1).await;
        nodes.allow("app", Create, Topic, "jobs").await;
        nodes.allow("app", AlterConfigs, Topic, "mail").await;
        let app = nodes.kafka(1, "app").await;
        let mut create = create_topic("jobs", 1);
        create.topics[0].configs =
            vec![CreatableTopicConfig::default().with_name(text("queue")).with_value(Some(text("true")))];
        let probes = [
            (probe(7, create), "dlq.jobs"),
            (probe(1, set_config(TOPIC, "mail", "queue", "true")), "dlq.mail"),
        ];
        for (probe, dead_letters) in probes {
            assert_eq!(probe.outcome(&app).await, [29]);
            nodes.allow("app", Write, Topic, dead_letters).await;
            assert_eq!(probe.outcome(&app).await, [0; 0]);
        }
    });
}

#[test]
fn observing_refuses_only_security_administration_and_lists_the_client() {
    on_node(5, |nodes| async move {
        nodes.add_user("app").await;
        nodes.set_mode(SecurityMode::Observe).await;
        let app = nodes.kafka(1, "app").await;
        let observed = || nodes.security(1).observed(&nodes.tables(1), nodes.backend.now()).len();
        assert_eq!(observed(), 0);
        // The right on the cluster is only an alternative, and must not hide the missing one on the topic.
        assert_eq!(probe(7, create_topic("orders", 1)).outcome(&app).await, [0; 0]);
        assert_eq!(observed(), 1);
        for allowed in [probe(12, produce("orders")), probe(0, topic_partitions(&[])).showing("orders")] {
            assert_eq!(allowed.outcome(&app).await, [0; 0]);
        }
        let anonymous = nodes.kafka_anonymous(1).await;
        for refused in [
            probe(0, upsert_user("other", 1, 4096)),
            probe(3, delete_acls("User:app")),
            probe(1, describe_quotas(&[])),
        ] {
            assert_eq!([refused.outcome(&app).await, refused.outcome(&anonymous).await], [[31], [31]]);
        }
    });
}

#[test]
fn changes_are_logged_with_their_principal_and_filtering_is_not_logged() {
    on_node(6, |nodes| async move {
        nodes.add_user("app").await;
        nodes.create_topic("hidden", 1).await;
        nodes.allow("app", All, Topic, "orders").await;
        let app = nodes.kafka(1, "app").await;
        log::capture();
        call(&app, 7, &create_topic("orders", 1)).await;
        call(&app, 0, &topic_partitions(&[])).await;
        call(&app, 2, &delete_records("orders")).await;
        let lines = log::take();
        let of_app: Vec<_> = lines.iter().filter(|line| line.get("principal") == "User:app").collect();
        assert_eq!(of_app.len(), 2, "{of_app:?}");
        assert_eq!((of_app[0].get("message"), of_app[0].get("topic")), ("created topic", "orders"));
        assert_eq!((of_app[1].get("action"), of_app[1].get("object")), ("delete records", "orders"));
    });
}
