//! Tests of the security tables in running nodes: their size, a node that becomes a cluster, and pattern
//! subscriptions across coordinators.

use super::fixture::*;
use crate::common::kafka::text;
use flumen_io::IoBackend;
use flumen_kafka::messages::consumer_group_heartbeat_request::TopicPartitions;
use flumen_kafka::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, GroupId};
use flumen_kafka::{Api, codes};
use flumen_model::Code;
use flumen_model::node::limits::SECURITY_BYTES_MAX;
use flumen_model::security::{Acl, Operation, ResourceType};
use flumen_wire::node::CreateAclsRequest;
use std::time::Duration;

#[test]
fn full_security_tables_reach_a_new_node_and_survive_its_restart() {
    const ACLS_PER_REQUEST: usize = 200;
    on_cluster(1, |nodes| async move {
        let large = |number: usize| {
            acl(&format!("{number:01000}"), Operation::Read, ResourceType::Topic, &"x".repeat(1000))
        };
        let admin = nodes.native(1, 0, ADMIN).await;
        let mut count = 0;
        let error = loop {
            let acls: Vec<Acl> = (count..count + ACLS_PER_REQUEST).map(large).collect();
            match admin.call_node(&CreateAclsRequest { acls }).await {
                Ok(_) => count += ACLS_PER_REQUEST,
                Err(error) => break error,
            }
        };
        assert_eq!(error.code, Code::LimitReached, "{error}");
        assert!(count * 2000 > SECURITY_BYTES_MAX * 9 / 10, "{count}");
        for _ in 0..2 {
            nodes.start(4);
            nodes.wait_ready().await;
            nodes
                .wait("node 4 has all ACLs", async || (nodes.tables(4).acl_count() == count).then_some(()))
                .await;
            nodes.backend.sleep(Duration::from_secs(1)).await;
            nodes.kill(4);
        }
    });
}

#[test]
fn a_standalone_node_keeps_its_users_and_acls_when_it_grows_into_a_cluster() {
    run(1, Setup { nodes: 3, is_started: false, ..Setup::default() }, |nodes| async move {
        nodes.start_with(1, |config| config.cluster = None);
        nodes.wait_ready().await;
        nodes.add_user("app").await;
        nodes.allow("app", Operation::Read, ResourceType::Topic, "orders").await;
        nodes.kill(1);
        nodes.start_with(1, |config| config.cluster.as_mut().unwrap().members.clear());
        nodes.wait_ready().await;
        nodes.start(4);
        nodes.wait_ready().await;
        nodes.native(4, 0, "app").await;
        assert_eq!(nodes.tables(4).acl_count(), 1);
    });
}

/// A member that subscribes to all topics by pattern, and accepts every assignment.
struct PatternMember {
    epoch: i32,
    owned: Vec<TopicPartitions>,
}

impl PatternMember {
    /// Sends heartbeats to a node for some seconds. Returns the number of partitions of each assigned topic.
    async fn converge(&mut self, nodes: &Secured, id: u32) -> Vec<usize> {
        let client = nodes.kafka(id, "app").await;
        let mut successes = 0;
        for _ in 0..40 {
            let request = ConsumerGroupHeartbeatRequest::default()
                .with_group_id(GroupId(text("readers")))
                .with_member_id(text("member"))
                .with_member_epoch(self.epoch)
                .with_rebalance_timeout_ms(60_000)
                .with_subscribed_topic_regex((self.epoch == 0).then(|| text(".*")))
                .with_topic_partitions(Some(self.owned.clone()));
            let response: ConsumerGroupHeartbeatResponse =
                client.call(Api::ConsumerGroupHeartbeat, &request).await;
            if response.error_code == codes::NONE {
                self.epoch = response.member_epoch;
                successes += 1;
            }
            if let Some(assignment) = response.assignment {
                let topics = assignment.topic_partitions.into_iter();
                let topics = topics.map(|one| {
                    TopicPartitions::default().with_topic_id(one.topic_id).with_partitions(one.partitions)
                });
                self.owned = topics.collect();
            }
            if successes == 5 {
                return self.owned.iter().map(|topic| topic.partitions.len()).collect();
            }
            nodes.backend.sleep(Duration::from_millis(500)).await;
        }
        panic!("node {id} refuses the heartbeats");
    }
}

#[test]
fn a_pattern_follows_its_members_rights_whichever_node_coordinates() {
    on_cluster(1, |nodes| async move {
        // The partition count identifies the topic.
        let topics = [("one", 1), ("two", 2), ("three", 3)];
        for (name, partitions) in topics {
            nodes.create_topic(name, partitions).await;
        }
        nodes.add_user("app").await;
        let mut member = PatternMember { epoch: 0, owned: Vec::new() };
        for (id, (name, partitions)) in (1..).zip(topics) {
            nodes.revoke("app").await;
            nodes.allow("app", Operation::Read, ResourceType::Group, "readers").await;
            nodes.allow("app", Operation::Read, ResourceType::Topic, name).await;
            assert_eq!(member.converge(&nodes, id).await, [partitions as usize]);
            nodes.kill(id);
            assert_eq!(member.converge(&nodes, id % 3 + 1).await, [partitions as usize]);
            nodes.start(id);
            nodes.wait_ready().await;
        }
    });
}
